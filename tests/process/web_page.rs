//! The web page without a browser, and the endpoints that it needs. `tests/web` has the tests with a browser.

use std::io::{Read, Write};
use std::net::TcpStream;

use grey_api::{Identity, JobList, JobStages, TaskList, TaskStatus};
use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, wait_until};
use serde_json::json;

/// One request as plain text; the response with its head.
pub(super) fn answered(address: &str, request: &str, headers: &str, body: &str) -> String {
    let host = address.strip_prefix("http://").unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    stream.set_read_timeout(Some(std::time::Duration::from_secs(30))).unwrap();
    let length = body.len();
    let head =
        format!("{request} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: {length}\r\n");
    write!(stream, "{head}{headers}\r\n{body}").unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    String::from_utf8_lossy(&answer).into_owned()
}

const FORM: &str = "Content-Type: application/x-www-form-urlencoded\r\nSec-Fetch-Site: same-origin\r\n";

/// The address of the web page, and the header with a session's cookie.
pub(super) fn logged_in(home: &Home) -> (String, String) {
    let page = home.json(&["ui"]);
    let address = page["address"].as_str().unwrap();
    let token = page["link"].as_str().unwrap().split_once('#').unwrap().1;
    let entered = answered(address, "POST /ui/login", FORM, &format!("token={token}"));
    let cookie = entered.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    (address.to_owned(), format!("Cookie: {}\r\n", cookie.split(';').next().unwrap()))
}

#[test]
fn local_cluster_serves_page_after_ui_and_keeps_its_address() {
    let home = Home::new();
    let page = home.json(&["ui"]);
    assert_eq!(home.json(&["ui"]), page, "the second call finds the same address");
    let address = page["address"].as_str().unwrap();
    let (login, token) = page["link"].as_str().unwrap().split_once('#').unwrap();
    assert_eq!(login, format!("{address}/ui/login"));
    // Without a session, a page leads to the login and names itself.
    let refused = answered(address, "GET /ui/jobs/j1", "", "");
    assert!(refused.starts_with("HTTP/1.1 303"), "{refused}");
    assert!(refused.contains("location: /ui/login?next=%2Fui%2Fjobs%2Fj1\r\n"), "{refused}");
    for policy in ["content-security-policy: default-src 'none';", "x-content-type-options: nosniff"] {
        assert!(refused.contains(policy), "{refused}");
    }
    let entered = answered(address, "POST /ui/login", FORM, &format!("token={token}"));
    assert!(entered.starts_with("HTTP/1.1 303") && entered.contains("location: /ui\r\n"), "{entered}");
    let cookie = entered.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    assert!(cookie.ends_with("; Path=/ui; HttpOnly; SameSite=Strict"), "{cookie}");
    let cookie = format!("Cookie: {}\r\n", cookie.split(';').next().unwrap());
    let jobs = answered(address, "GET /ui", &cookie, "");
    assert!(jobs.starts_with("HTTP/1.1 200") && jobs.contains("No jobs yet"), "{jobs}");
    // The cookie opens no other path, and no other site can use it.
    assert!(answered(address, "GET /v1/jobs", &cookie, "").starts_with("HTTP/1.1 401"));
    let foreign = format!("{cookie}Origin: http://example.com\r\n");
    assert!(answered(address, "POST /ui/jobs/j1/cancel", &foreign, "").starts_with("HTTP/1.1 403"));
    // A cluster that ends closes the port.
    home.grey(&["down"]);
    assert!(TcpStream::connect(address.strip_prefix("http://").unwrap()).is_err());
}

#[test]
fn job_page_lists_files_without_directory_marks_and_the_command_for_all_of_them() {
    let home = Home::new();
    let script = r#"mkdir -p "$GREY_OUT/kept/empty"; date > "$GREY_OUT/kept/now.txt""#;
    home.ok(&["run", "--out", "kept", "--", "sh", "-c", script]);
    let result = home.json(&["task", "result", "t1"]).to_string();
    assert!(result.contains(grey_proof::DIRECTORY_MARK), "{result}");
    let (address, cookie) = logged_in(&home);
    let [job, task] = ["GET /ui/jobs/j1", "GET /ui/tasks/t1"].map(|get| answered(&address, get, &cookie, ""));
    for page in [&job, &task] {
        assert!(page.contains(">kept/now.txt<") && !page.contains(grey_proof::DIRECTORY_MARK), "{page}");
    }
    assert!(job.contains("grey job result j1 --results results"), "{job}");
}

/// The completed, failed and cancelled tasks of each stage.
fn counts_of(stages: &JobStages) -> Vec<[u64; 3]> {
    stages
        .stages
        .iter()
        .map(|stage| [stage.completed, stage.failed, stage.cancelled].map(Option::unwrap))
        .collect()
}

#[test]
fn api_has_stages_resources_identity_and_search() {
    let home = Home::new();
    let job = json!({ "version": 1, "name": "Nightly", "labels": { "team": "film" }, "task": [
        { "name": "first", "count": 2, "command": ["true"], "memory": "32MiB" },
        { "name": "second", "after": ["first"], "command": ["false"] },
        { "name": "third", "after": ["second"], "command": ["true"] },
    ]});
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    home.json(&["submit", "job.json"]);
    home.grey(&["run", "--quiet", "--", "true"]);
    wait_until("the job has ended", || home.json(&["job", "status", "j1"])["ended"] == true);
    let stages: JobStages = home.get("/v1/jobs/j1/stages").unwrap();
    let states: Vec<&str> = stages.stages.iter().map(|stage| stage.state.as_str()).collect();
    assert_eq!(states, ["completed", "failed", "cancelled"]);
    assert_eq!(counts_of(&stages), [[2, 0, 0], [0, 1, 0], [0, 0, 1]]);
    assert_eq!(stages.stages[2].after, [1]);
    let task: TaskStatus = home.get("/v1/tasks/t1").unwrap();
    assert_eq!(task.resources.unwrap().memory_bytes, 32 << 20);
    let identity: Identity = home.get("/v1/identity").unwrap();
    assert_eq!((identity.role.as_str(), identity.tenant), ("owner", None));
    for (search, expected) in [
        ("nightly", vec!["j1"]),
        ("TEAM%3Dfilm", vec!["j1"]),
        ("j2", vec!["j2"]),
        ("owner", vec!["j2", "j1"]),
        ("x%3Dy", vec![]),
    ] {
        let list: JobList = home.get(&format!("/v1/jobs?search={search}")).unwrap();
        let found: Vec<&str> = list.jobs.iter().map(|job| job.id.as_str()).collect();
        assert_eq!(found, expected, "{search}");
    }
    let listed = home.grey(&["job", "list", "--search", "night", "--state", "failed", "--output", "name"]);
    assert_eq!(listed.text, "j1\n", "{}", listed.errors);
    assert_eq!(home.grey(&["job", "list", "--search", " "]).status, 3);
}

/// The page of a job.
fn job_page(home: &Home, job: &str) -> String {
    let (address, cookie) = logged_in(home);
    answered(&address, &format!("GET /ui/jobs/{job}"), &cookie, "")
}

fn submit_and_wait(home: &Home, job: &serde_json::Value) {
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    home.grey(&["submit", "job.json", "--wait"]);
}

#[test]
fn failure_behind_many_cancelled_tasks_is_found_and_blamed_on_its_own_stage() {
    let home = Home::new();
    submit_and_wait(
        &home,
        &json!({ "version": 1, "max_failures": 1, "task": [
            { "name": "work", "count": 250, "after": ["prepare"], "command": ["true"] },
            { "name": "beside", "cpu": "10m", "command": ["sleep", "600"] },
            { "name": "prepare", "count": 2, "command": ["sh", "-c", "echo no $((6 * 7)) >&2; exit 1"] },
        ]}),
    );
    let failed: TaskList = home.get("/v1/jobs/j1/tasks?state=failed&limit=1").unwrap();
    assert_eq!(failed.tasks.len(), 1);
    assert!(job_page(&home, "j1").contains("no 42"));
    let stages: JobStages = home.get("/v1/jobs/j1/stages").unwrap();
    let states: Vec<&str> = stages.stages.iter().map(|stage| stage.state.as_str()).collect();
    assert_eq!(states, ["cancelled", "cancelled", "failed"]);
    let failed = home.json(&["job", "status", "j1"])["counts"]["failed"].as_u64().unwrap();
    assert_eq!(counts_of(&stages), [[0, 0, 250], [0, 0, 1], [0, failed, 2 - failed]]);
}

#[test]
fn list_of_tasks_with_many_files_ends_at_a_size_and_their_page_is_shown() {
    let home = Home::new();
    let directory = vec!["d".repeat(200); 12].join("/");
    let script =
        format!("cd $GREY_OUT; mkdir -p {directory}; cd {directory}; seq 1000 | xargs touch; exit 1");
    let task = json!({ "count": 8, "outputs": ["**"], "command": ["sh", "-c", script] });
    submit_and_wait(&home, &json!({ "version": 1, "task": [task] }));
    let list: TaskList = home.get("/v1/jobs/j1/tasks").unwrap();
    assert_eq!((list.tasks.len(), list.next.as_deref()), (4, Some("t5")));
    assert!(job_page(&home, "j1").starts_with("HTTP/1.1 200"));
    assert_eq!(home.grey(&["task", "list", "--job", "j1", "-o", "name"]).text.lines().count(), 8);
}

#[test]
fn resources_of_a_task_have_its_whole_sandbox_level() {
    let home = Home::queueing();
    home.ok(&["run", "--", "true"]);
    let task = json!({ "command": ["true"], "constraints": { "sandbox": "full" } });
    home.post::<serde_json::Value>("/v1/tasks", "application/json", task.to_string(), None).unwrap();
    assert_eq!(home.get::<TaskStatus>("/v1/tasks/t2").unwrap().resources.unwrap().sandbox, "full");
}

#[test]
fn pages_chart_the_use_of_a_task_the_progress_of_a_job_and_the_load_of_the_cluster() {
    let home = Home::new();
    let task =
        json!({ "command": ["sh", "-c", "exec sleep $((GREY_INDEX * 600 + 1))"], "count": 2, "cpu": "100m" });
    std::fs::write(home.path("job.json"), json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    home.ok(&["submit", "job.json"]);
    let (address, cookie) = logged_in(&home);
    for (page, charts) in [("tasks/t2", 3), ("jobs/j1", 1), ("cluster", 2)] {
        grey_testkit::wait_until(&format!("{page} has its charts"), || {
            let text = answered(&address, &format!("GET /ui/{page}"), &cookie, "");
            text.matches("<path class=\"curve\" d=\"M").count() == charts
        });
    }
}

#[test]
fn pages_show_items_cache_hits_and_the_sources_of_inputs() {
    let home = Home::new();
    let make = json!({
        "name": "make", "each": { "grid": { "size": ["<b>"] } }, "outputs": ["made"], "command": ["touch", "made"],
    });
    let take = json!({ "inputs": [{ "from": "make", "to": "in" }], "command": ["true"] });
    std::fs::write(home.path("job.json"), json!({ "version": 1, "task": [make, take] }).to_string()).unwrap();
    for _ in 0..2 {
        home.ok(&["submit", "job.json", "--cache", "--wait"]);
    }
    let (address, session) = logged_in(&home);
    for (page, parts) in [
        ("jobs/j2", &["2 tasks from the cache"][..]),
        ("jobs/j2?stage=0", &["size", "&#60;b&#62;"]),
        ("tasks/t4", &["t2 of j1", "in/made", "href=\"/ui/tasks/t3\""]),
    ] {
        let page = answered(&address, &format!("GET /ui/{page}"), &session, "");
        parts.iter().for_each(|part| assert!(page.contains(part), "{part} is not in {page}"));
    }
}

#[test]
fn jobs_with_one_name_and_group_share_a_row_that_leads_to_each() {
    let home = Home::new();
    for (name, group, program) in
        [("fit", "a", "false"), ("fit", "b", "true"), ("plot", "a", "true"), ("fit", "a", "true")]
    {
        let job = json!({ "version": 1, "name": name, "labels": { "group": group }, "task": [{ "command": [program] }] });
        std::fs::write(home.path("job.json"), job.to_string()).unwrap();
        assert!(home.grey(&["submit", "job.json", "--wait"]).status <= 1);
    }
    let (address, session) = logged_in(&home);
    let page = |path: &str| answered(&address, &format!("GET {path}"), &session, "");
    let (all, group) = (page("/ui"), page("/ui?search=fit&label=group%3Da"));
    assert_eq!([&all, &group].map(|page| page.matches("class=\"job\"").count()), [3, 2]);
    assert!(all.contains("<span>2 jobs</span>") && all.contains("1 of 2 tasks, 1 failed"), "{all}");
    assert!(group.contains("/ui/jobs/j1") && group.contains("/ui/jobs/j4"), "{group}");
}

#[test]
fn lists_show_and_find_the_command_of_a_job_without_a_name() {
    let home = Home::new();
    home.ok(&["run", "--", "echo", "two\nlines", &"ä".repeat(300)]);
    let task = json!({ "command": ["sleep", "{}"], "first_item": 600, "placeholders": true });
    home.post::<serde_json::Value>("/v1/tasks", "application/json", task.to_string(), None).unwrap();
    let jobs = home.get::<JobList>("/v1/jobs").unwrap().jobs;
    assert_eq!(jobs[1].command.as_ref().unwrap().chars().count(), 201);
    let (list, day) = (home.grey(&["job", "list"]).text, grey_proof::utc(jobs[0].created_at_ms).unwrap());
    for text in ["sleep '{}'", "echo 'two lines' 'ää", &day[..10]] {
        assert!(list.contains(text), "{text}: {list}");
    }
    assert_eq!(home.grey(&["job", "list", "--search", "Two l", "-o", "name"]).text, "j1\n");
    let (address, cookie) = logged_in(&home);
    assert!(answered(&address, "GET /ui", &cookie, "").contains("two lines"));
    assert!(answered(&address, "GET /ui/tasks/t2", &cookie, "").contains("<code>sleep 600</code>"));
    home.grey(&["job", "cancel", "j2"]);
}

#[test]
fn tally_outlives_its_job_and_only_tasks_with_a_channel_can_be_spare() {
    let home = Home::queueing();
    let (address, cookie) = logged_in(&home);
    let post = |path: &str, body: serde_json::Value| {
        let answer = home.post::<serde_json::Value>(path, "application/json", body.to_string(), None);
        answer.map(drop).map_err(|error| error.to_string())
    };
    let part = json!({ "name": "train", "completed": 119, "failed": 1 });
    let tally = |parts: usize| json!({ "unit": "call", "parts": vec![&part; parts], "spare_tasks": 1 });
    for (channel, count) in [(true, 1), (true, 2), (false, 1)] {
        let nowhere = json!({ "labels": { "zone": "moon" } });
        let task = json!({ "command": ["cat"], "channel": channel, "count": count, "constraints": nowhere });
        post("/v1/jobs", json!({ "name": "fit", "labels": { "group": "g" }, "tasks": [task] })).unwrap();
    }
    post("/v1/jobs/j1/tally", tally(1)).unwrap();
    post("/v1/jobs/j2/tally", tally(1)).unwrap();
    assert!(post("/v1/jobs/j2/tally", tally(17)).unwrap_err().contains("too many"));
    assert!(post("/v1/jobs/j3/tally", tally(1)).unwrap_err().contains("`channel`"));
    home.grey(&["job", "cancel", "j1", "j2", "j3"]);
    assert!(post("/v1/jobs/j1/tally", tally(1)).unwrap_err().contains("has ended"));
    assert!(answered(&address, "GET /ui", &cookie, "").contains("240 calls, 2 failed"));
    assert!(answered(&address, "GET /ui/jobs/j1", &cookie, "").contains("119 completed"));
    home.grey(&["down"]);
    assert_eq!(home.grey(&["job", "list", "--state", "cancelled", "-o", "name"]).text, "j3\nj2\n");
    let status = home.grey(&["job", "status", "j1"]).text;
    for text in
        ["j1   completed", "fit: 120 calls, 1 failed", "train: 119 call(s) completed", "1 spare task(s)"]
    {
        assert!(status.contains(text), "{text}: {status}");
    }
    assert_eq!(["j1", "j2"].map(|job| home.grey(&["job", "wait", job]).status), [0, 1]);
}

#[test]
fn timeline_has_the_attempts_of_its_job_only_and_counts_cache_hits() {
    let home = Home::new();
    let job = json!({ "version": 1, "defaults": { "cpu": "100m" }, "task": [
        { "name": "fetch", "count": 2, "command": ["true"], "cache": "always" },
        { "name": "check", "after": ["fetch"], "command": ["false"] },
        { "name": "train", "after": ["fetch"], "command": ["sleep", "600"] },
    ]});
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    let timeline =
        |job: &str| home.get::<grey_api::JobTimeline>(&format!("/v1/jobs/{job}/timeline")).unwrap();
    let spans = |job: &str| {
        let mut spans = timeline(job).spans;
        assert!(spans.iter().all(|span| span.node == spans[0].node), "{spans:?}");
        spans.sort_by_key(|span| span.task.clone());
        Vec::from_iter(spans.iter().map(|span| format!("{} {}", span.name, span.state))).join(", ")
    };
    for job in ["j1", "j2"] {
        home.json(&["submit", "job.json"]);
        wait_until("the last task runs", || spans(job).ends_with("check failed, train running"));
        home.grey(&["job", "cancel", job]);
        home.grey(&["job", "wait", job]);
    }
    assert_eq!(spans("j1"), "fetch completed, fetch completed, check failed, train cancelled");
    assert_eq!(spans("j2"), "check failed, train cancelled");
    assert_eq!(["j1", "j2"].map(|job| timeline(job).cached[0]), [0, 2]);
    let (first, task) = (timeline("j1"), home.get::<TaskStatus>("/v1/tasks/t3").unwrap().result.unwrap());
    let span = first.spans.iter().find(|span| span.task == "t3").unwrap();
    assert_eq!((span.started_at_ms, span.duration_ms), (task.started_at_ms, task.duration_us / 1_000));
}

#[test]
fn pages_show_a_short_commit_and_the_table_of_a_sweep() {
    let home = Home::new();
    home.writes(
        "p/job.toml",
        "version = 2\nlabels = { team = 'vision' }\n[[task]]\nproject = '.'\neach = { grid = { rate = ['<low>', 'high'] } }\n\
         command = ['sh', '-c', 'echo 0.25']\n",
    );
    let commit = home.runs(
        "cd p; git init -q; git add .; git -c user.name=a -c user.email=a@example.org commit -qm first
         touch new; grey submit job.toml --wait >&2; git rev-parse --short=7 HEAD",
    );
    let (address, cookie) = logged_in(&home);
    let [list, job] = ["GET /ui", "GET /ui/jobs/j1"].map(|get| answered(&address, get, &cookie, ""));
    assert_has(&list, &[&format!(">{}, modified<", commit.trim()), ">team=vision<"]);
    assert!(!list.contains(">grey."), "{list}");
    assert_has(&job, &[">rate</a></th>", "<span>high</span></td>", "<span>0.25</span></td>"]);
    assert!(!job.contains("<low>"), "{job}");
}

#[test]
fn pages_offer_to_cancel_only_what_the_user_may_cancel() {
    let home = Home::new();
    let (address, _) = logged_in(&home);
    let create =
        |name, role| home.grey(&["token", "create", name, "--role", role, "--tenant", "default"]).text;
    let [ada, cyd, boss] =
        [create("ada", "submitter"), create("cyd", "submitter"), create("boss", "tenant-admin")];
    let mut run = home.command(&["run", "--detach", "--", "sleep", "600"]);
    run.env("GREY_ADDR", &address).env("GREY_TOKEN", ada.trim()).env_remove("GREY_DATA");
    assert!(run.output().unwrap().status.success());
    for (token, is_offered) in [(ada, true), (cyd, false), (boss, true)] {
        let entered = answered(&address, "POST /ui/login", FORM, &format!("token={}", token.trim()));
        let cookie = entered.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
        let cookie = format!("Cookie: {}\r\n", cookie.split(';').next().unwrap());
        for path in ["/ui/jobs/j1", "/ui/tasks/t1"] {
            let page = answered(&address, &format!("GET {path}"), &cookie, "");
            assert!(page.starts_with("HTTP/1.1 200"), "{page}");
            assert_eq!(page.contains(&format!("{path}/cancel")), is_offered, "{path}");
        }
    }
}
