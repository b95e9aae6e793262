//! Webhooks: their URLs, their rows from the end of a job to the outcome, and the formats.

use grey_core::{
    Answer, Cancel, Command, Entry, JobId, JobWebhook, RecordWebhooks, Rejection, SetSecret, State, Target,
    TaskOptions, TaskSpec, TenantId, WebhookOutcome, WebhookResult, WebhookState, WebhookUrl, limits,
};

use crate::support::{TENANT, applied, founded_at_newest, sealed, spec, submit};

const URL: &str = "https://ci.example/hook";

fn notifying(url: &str, secret: &str) -> TaskSpec {
    let webhook = JobWebhook { url: url.to_owned(), secret: secret.to_owned() };
    TaskSpec { options: TaskOptions { webhook: Some(webhook), ..TaskOptions::default() }.into(), ..spec("a") }
}

fn with_secret() -> State {
    let (mut state, _) = founded_at_newest();
    let body =
        SetSecret { tenant: TENANT, name: "HOOK".to_owned(), secret: sealed(&state, TENANT, "HOOK", 7) };
    applied(&mut state, Command::SetSecret(Box::new(body))).answer.unwrap();
    state
}

/// Submits a job with a webhook and cancels it. No worker is needed for its end.
fn ended(state: &mut State, url: &str) -> JobId {
    let answer = applied(state, Command::Submit(submit(vec![(notifying(url, "HOOK"), 1)]))).answer.unwrap();
    let Answer::Submitted { job, .. } = answer else { panic!("{answer:?}") };
    assert_eq!(state.webhook(job), None, "nothing is due before the end");
    let cancel = Cancel { tenant: TENANT, target: Target::Job(job), wall_ms: 3_000 };
    applied(state, Command::Cancel(cancel)).answer.unwrap();
    job
}

fn record(state: &mut State, results: Vec<(JobId, WebhookOutcome)>) -> Result<Answer, Rejection> {
    let result = |(job, outcome)| WebhookResult { job, wall_ms: 5_000, outcome };
    let body = RecordWebhooks { results: results.into_iter().map(result).collect() };
    applied(state, Command::RecordWebhooks(body)).answer
}

fn failed(next_wall_ms: Option<u64>) -> WebhookOutcome {
    WebhookOutcome::Failed { error: "it is silent".to_owned(), next_wall_ms }
}

fn due(state: &State, wall_ms: u64) -> Vec<u64> {
    state.due_webhooks(TenantId(0), wall_ms, 10).map(|(job, _)| job.0).collect()
}

#[test]
fn url_is_split_as_it_is_requested() {
    let parts = |url: &str| {
        let WebhookUrl { is_https, host, port, path } = WebhookUrl::parse(url)?;
        Ok::<_, &str>((is_https, host, port, path))
    };
    let is = |is_https, host: &str, port, path: &str| Ok((is_https, host.to_owned(), port, path.to_owned()));
    assert_eq!(parts("https://CI.example"), is(true, "ci.example", 443, "/"));
    assert_eq!(parts("HTTP://a_b.example:8080?x=/@"), is(false, "a_b.example", 8080, "/?x=/@"));
    assert_eq!(parts("https://[::1]:8443/a?b"), is(true, "::1", 8443, "/a?b"));
    for wrong in [
        "",
        "ci.example",
        "ftp://ci.example",
        "https://",
        "https:///hook",
        "https://user@ci.example",
        "https://ci.example@127.0.0.1/",
        "https://ci.example\\@127.0.0.1/",
        "https://ci.example#@127.0.0.1/",
        "https://ci.example:0",
        "https://ci.example:+80",
        "https://ci.example:65536",
        "https://ci.example:80:80",
        "https://::1/",
        "https://[::1/",
        "https://[::1]x/",
        "https://[ci.example]/",
        "https://ci%2eexample/",
        "https://ci.example/a b",
        "https://ci.example/ä",
        "https://ci.example/\r\nHost:x",
    ] {
        assert!(parts(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn submission_with_a_wrong_webhook_is_refused() {
    let mut state = with_secret();
    let mut ask = |specs: Vec<TaskSpec>| {
        let groups = specs.into_iter().map(|spec| (spec, 1)).collect();
        applied(&mut state, Command::Submit(submit(groups))).answer
    };
    let field = |answer: Result<Answer, Rejection>| match answer {
        Err(Rejection::OutOfBounds { field, .. } | Rejection::UnknownSecret { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    let long = format!("{URL}{}", "x".repeat(limits::WEBHOOK_URL_BYTES));
    assert_eq!(field(ask(vec![notifying("ci.example", "HOOK")])), "notify");
    assert_eq!(field(ask(vec![notifying(&long, "HOOK")])), "notify");
    assert_eq!(field(ask(vec![spec("a"), notifying(URL, "HOOK")])), "notify");
    assert_eq!(field(ask(vec![notifying(URL, "a b")])), "notify_secret");
    assert_eq!(field(ask(vec![notifying(URL, "OTHER")])), "notify_secret");
    ask(vec![notifying(URL, "HOOK"), spec("b")]).unwrap();
}

#[test]
fn webhook_is_due_from_the_end_of_its_job_until_an_outcome() {
    let mut state = with_secret();
    let (first, second) = (ended(&mut state, URL), ended(&mut state, "https://other.example"));
    assert_eq!(due(&state, 0), [first.0, second.0]);
    record(&mut state, vec![(first, failed(Some(9_000))), (second, WebhookOutcome::Delivered)]).unwrap();
    let row = state.webhook(first).unwrap();
    assert_eq!((row.failures, row.tried_wall_ms, row.error.as_str()), (1, 5_000, "it is silent"));
    assert_eq!((due(&state, 8_999), due(&state, 9_000)), (vec![], vec![first.0]));
    assert_eq!(state.webhook(second).unwrap().state, WebhookState::Delivered);
    // A late result of an earlier leader changes no outcome, and a result for a job without a webhook nothing.
    record(&mut state, vec![(second, failed(None)), (JobId(99), failed(None)), (first, failed(None))])
        .unwrap();
    assert_eq!(state.webhook(second).unwrap().state, WebhookState::Delivered);
    assert_eq!(state.webhook(first).unwrap().state, WebhookState::GivenUp);
    assert!(due(&state, u64::MAX).is_empty());
}

#[test]
fn many_deliveries_to_one_host_leave_room_for_others() {
    let mut state = with_secret();
    for _ in 0..limits::HOST_WEBHOOKS {
        ended(&mut state, URL);
    }
    let (dropped, other) = (ended(&mut state, URL), ended(&mut state, "https://other.example"));
    assert!(state.webhook(dropped).is_none() && state.webhook(other).is_some());
    let most = state.due_webhooks(TenantId(0), 0, 3).map(|(job, _)| job.0).collect::<Vec<_>>();
    assert_eq!(most, [1, 2, 3, other.0]);
    assert_eq!(state.due_webhooks(TENANT, 0, 3).count(), 0);
}

#[test]
fn latest_outcomes_of_a_tenant_are_stored() {
    let mut state = with_secret();
    let jobs: Vec<JobId> =
        (0..limits::TENANT_WEBHOOK_OUTCOMES + 10).map(|_| ended(&mut state, URL)).collect();
    for part in jobs.chunks(limits::WEBHOOK_RESULTS) {
        record(&mut state, part.iter().map(|job| (*job, WebhookOutcome::Delivered)).collect()).unwrap();
    }
    assert!(state.webhook(jobs[9]).is_none() && state.webhook(jobs[10]).is_some());
    let many = vec![(jobs[0], WebhookOutcome::Delivered); limits::WEBHOOK_RESULTS + 1];
    assert!(matches!(record(&mut state, many), Err(Rejection::OutOfBounds { .. })));
}

#[test]
fn outcome_of_a_long_job_outlasts_earlier_outcomes_of_later_jobs() {
    let mut state = with_secret();
    let jobs: Vec<JobId> = (0..limits::TENANT_WEBHOOK_OUTCOMES + 1).map(|_| ended(&mut state, URL)).collect();
    for part in jobs[2..].chunks(limits::WEBHOOK_RESULTS) {
        record(&mut state, part.iter().map(|job| (*job, WebhookOutcome::Delivered)).collect()).unwrap();
    }
    for job in &jobs[..2] {
        let results = vec![WebhookResult { job: *job, wall_ms: 9_000, outcome: WebhookOutcome::Delivered }];
        applied(&mut state, Command::RecordWebhooks(RecordWebhooks { results })).answer.unwrap();
    }
    assert!(state.webhook(jobs[0]).is_some() && state.webhook(jobs[2]).is_none());
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Published bytes of the entry, the rows and the option.
#[test]
fn published_bytes_stay_the_same() {
    let mut state = with_secret();
    let (first, second) = (ended(&mut state, "http://a"), ended(&mut state, "http://a"));
    let results = vec![
        WebhookResult { job: first, wall_ms: 3, outcome: WebhookOutcome::Delivered },
        WebhookResult {
            job: second,
            wall_ms: 3,
            outcome: WebhookOutcome::Failed { error: "b".to_owned(), next_wall_ms: Some(4) },
        },
    ];
    let command = Command::RecordWebhooks(RecordWebhooks { results });
    assert_eq!(command.feature_level(), 19);
    let bytes = Entry { time_ms: 0x01020304, command: command.clone() }.encode().unwrap();
    assert_eq!(hex(&bytes), "130046000403020100000000020103000203010162".to_owned() + "0104");
    applied(&mut state, command).answer.unwrap();
    let rows: std::collections::BTreeMap<_, _> = state.all_rows().into_iter().collect();
    let row = |job: u8| hex(&rows[&vec![56, 0, 0, 0, 0, 0, 0, 0, job]]);
    assert_eq!(row(1), "02016100030001");
    assert_eq!(row(2), format!("0201610103016200{}04{}04", "08687474703a2f2f61", "484f4f4b"));
    let options = postcard::to_vec(&notifying("http://a", "HOOK").options).unwrap();
    assert_eq!(hex(&options), format!("01120e08{}04484f4f4b", hex(b"http://a")));
    let read = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert!(read == state);
    let changed: std::collections::BTreeMap<_, _> = state.take_dirty_rows().into_iter().collect();
    assert!(rows.iter().all(|(key, value)| changed[key].as_ref() == Some(value)));
}
