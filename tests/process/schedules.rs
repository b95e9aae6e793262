//! Schedules, and jobs that start after others, with the real binary.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use grey_api::{JobList, ScheduleStatus, TaskExplanation, TaskStatus};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, wait_until};

use super::tenants::Site;

fn shown(home: &Home, name: &str) -> ScheduleStatus {
    home.get(&format!("/v1/schedules/{name}")).unwrap()
}

/// The jobs of a schedule that have ended, oldest first, with their output.
fn outputs(home: &Home, name: &str) -> Vec<String> {
    let jobs: JobList = home.get(&format!("/v1/jobs?state=completed&label=schedule%3D{name}")).unwrap();
    let jobs = jobs.jobs.iter().rev();
    jobs.map(|job| home.grey(&["task", "logs", &job.first_task]).text.trim().to_owned()).collect()
}

#[test]
fn creation_says_that_inputs_stay_and_that_a_long_step_is_no_interval() {
    let home = Home::new();
    std::fs::write(home.path("job.yaml"), "version: 1\ntask: { command: [x], each: { files: '*.yaml' } }")
        .unwrap();
    let said = home.grey(&["schedule", "create", "a", "job.yaml", "--cron", "*/90 * * * *"]).errors;
    assert!(said.contains("as they are now") && said.contains("`*/90` is due once each hour"), "{said}");
    let said = home.grey(&["schedule", "create", "b", "--cron", "*/30 */24 * * *", "--", "true"]).errors;
    assert!(!said.contains("as they are now") && !said.contains("due once"), "{said}");
}

#[test]
fn missed_runs_take_place_once_each_also_after_a_crash() {
    let home = Home::new();
    let created = home.grey(&[
        "schedule",
        "create",
        "report",
        "--cron",
        "@hourly",
        "--since",
        "6h",
        "--missed",
        "all",
        "--",
        "sh",
        "-c",
        "echo $GREY_DUE",
    ]);
    assert_eq!((created.status, created.text.as_str()), (0, "report\n"), "{}", created.errors);
    home.kill_9();
    home.ok(&["schedule", "list"]);
    wait_until("the missed runs have ended", || outputs(&home, "report").len() >= 6);
    home.kill_9();
    home.ok(&["run", "--", "true"]);
    let due = outputs(&home, "report");
    assert!(due.is_sorted() && due.iter().collect::<BTreeSet<_>>().len() == due.len(), "{due:?}");
    assert!(due.iter().all(|due| due.ends_with(":00:00.000Z")), "{due:?}");
    // 1 run stands for all of them.
    let once = ["schedule", "create", "once", "--cron", "@hourly", "--since", "6h", "--", "true"];
    home.ok(&once);
    wait_until("a run has ended", || !outputs(&home, "once").is_empty());
    assert_eq!(shown(&home, "once").runs.len(), 1);
    let skipped = [&once[..3], &["--missed", "skip", "--replace"], &once[3..]].concat();
    home.ok(&skipped);
    let early = home.grey(&[
        "schedule",
        "create",
        "early",
        "--cron",
        "@daily",
        "--since",
        "2199-01-01",
        "--",
        "true",
    ]);
    assert!(early.errors.contains("--since is in the future"), "{}", early.errors);
    let refused = home.grey(&["schedule", "create", "bare", "--cron", "@daily", "true"]);
    assert!(refused.status == 2 && refused.errors.contains("as in `-- true`"), "{}", refused.errors);
}

/// Creates or replaces the schedule `s`, whose runs print their due times. Returns the notes.
fn set(home: &Home, options: &str) -> String {
    let line = format!("schedule create s --replace --missed all {options} -- printenv GREY_DUE");
    let ran = home.grey(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(ran.status, 0, "{}", ran.errors);
    ran.errors
}

#[test]
fn replaced_schedule_keeps_its_missed_runs() {
    let home = Home::new();
    set(&home, "--cron @yearly");
    home.ok(&["schedule", "pause", "s"]);
    set(&home, "--cron @hourly --since 6h");
    set(&home, "--cron @hourly");
    home.ok(&["schedule", "resume", "s"]);
    wait_until("the missed runs have ended", || {
        set(&home, "--cron @hourly");
        outputs(&home, "s").len() >= 6
    });
    let due = outputs(&home, "s");
    assert!(due.is_sorted_by(|left, right| left < right), "{due:?}");
    assert!(set(&home, "--cron @hourly --since 9h").contains("--since has no effect on due times up to"));
}

#[test]
fn manual_run_uses_no_due_time_and_a_paused_schedule_is_not_late() {
    let home = Home::new();
    let set = |options: &[&str]| {
        let create = ["schedule", "create", "s", "--replace", "--cron", "@daily", "--missed", "all"];
        home.grey(&[&create[..], options, &["--", "sleep", "600"]].concat()).errors
    };
    set(&[]);
    home.ok(&["schedule", "run", "s"]);
    home.ok(&["tenant", "quota", "default", "--queued", "1"]);
    wait_until("the manual run has started", || {
        home.grey(&["task", "status", "t1"]).text.contains("running")
    });
    let notes = set(&["--since", "5d"]);
    assert!(notes.contains("next run: now, for ") && !notes.contains("no effect"), "{notes}");
    wait_until("the quota delays a run", || shown(&home, "s").delayed_by.is_some());
    home.ok(&["schedule", "pause", "s"]);
    assert_eq!(shown(&home, "s").delayed_by, None);
}

#[test]
fn date_of_since_is_in_the_zone_of_the_schedule() {
    let home = Home::new();
    set(&home, "--cron @yearly --zone Europe/Berlin --since 2024-01-01");
    wait_until("a run has ended", || !outputs(&home, "s").is_empty());
    assert_eq!(outputs(&home, "s")[0], "2023-12-31T23:00:00.000Z");
}

#[test]
fn run_on_time_does_not_replace_missed_runs() {
    let home = Home::new();
    let options = ["--cron", "* * * * *", "--missed", "all", "--overlap", "replace", "--since", "3m"];
    let created = home.grey(&[&["schedule", "create", "s"][..], &options, &["--", "sleep", "600"]].concat());
    assert_eq!(created.status, 0, "{}", created.errors);
    wait_until("all due times have runs", || shown(&home, "s").runs.len() >= 3);
    let jobs: JobList = home.get("/v1/jobs").unwrap();
    assert!(jobs.jobs.iter().all(|job| job.state == "active"), "{jobs:?}");
}

#[test]
fn run_that_fills_the_queue_is_replaced_or_lets_the_next_one_be_skipped() {
    let home = Home::queueing();
    home.ok(&["tenant", "quota", "default", "--queued", "3"]);
    let job = "version = 1\n[[task]]\ncommand = ['true']\ncount = 3\ndevices = { missing = 1 }\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    let create = |overlap| {
        let options = ["--cron", "@yearly", "--overlap", overlap, "--replace"];
        home.ok(&[&["schedule", "create", "s", "job.toml"][..], &options].concat());
    };
    create("replace");
    for job in ["j1\n", "j2\n"] {
        let ran = home.grey(&["schedule", "run", "s"]);
        assert_eq!(ran.text, job, "{}", ran.errors);
    }
    create("skip");
    let refused = home.grey(&["schedule", "run", "s"]);
    assert!(refused.status != 0 && refused.errors.contains("j2"), "{refused:?}");
    home.ok(&["job", "cancel", "j2"]);
}

#[test]
fn schedule_is_shown_run_paused_and_removed() {
    let home = Home::new();
    std::fs::write(
        home.path("job.toml"),
        "version = 1\nschedule = { cron = \"30 2 * * *\", zone = \"europe/berlin\", overlap = \"skip\" }\n\
         [[task]]\ncommand = [\"sleep\", \"60\"]\n",
    )
    .unwrap();
    let submitted = home.grey(&["submit", "job.toml"]);
    assert!(submitted.errors.contains("grey schedule create NAME FILE"), "{}", submitted.errors);
    home.ok(&["job", "cancel", "j1"]);
    home.ok(&["schedule", "create", "nightly", "job.toml", "--missed", "skip"]);
    let status = shown(&home, "nightly");
    assert_eq!(
        (status.zone.as_str(), status.missed.as_str(), status.next.len()),
        ("Europe/Berlin", "skip", 5)
    );
    assert!(
        status.next.iter().all(|next| next.local.contains(" 02:30 +0") || next.local.contains(" 03:00 +02"))
    );
    let again = home.grey(&["schedule", "create", "nightly", "job.toml"]);
    assert!(again.status == 3 && again.errors.contains("--replace"), "{}", again.errors);
    // A run on demand obeys the same rule as the others.
    assert_eq!(home.grey(&["schedule", "run", "nightly"]).text, "j2\n");
    let refused = home.grey(&["schedule", "run", "nightly"]);
    assert!(refused.status == 3 && refused.errors.contains("j2 has not ended"), "{}", refused.errors);
    assert_eq!(home.grey(&["job", "list", "--schedule", "nightly", "-q"]).text.lines().count(), 2);
    home.ok(&["schedule", "pause", "nightly"]);
    assert!(home.grey(&["schedule", "list"]).text.contains("paused"));
    assert!(home.grey(&["schedule", "show", "nightly"]).text.contains("sleep 60"));
    home.ok(&["schedule", "resume", "nightly"]);
    home.ok(&["schedule", "remove", "nightly"]);
    let gone = home.grey(&["schedule", "show", "nightly"]);
    assert!(gone.status != 0 && gone.errors.contains("grey schedule list"), "{}", gone.errors);
    let audited = home.json(&["audit", "list", "--action", "schedule"]);
    let records = audited["records"].as_array().unwrap();
    assert_eq!(records[0]["action"], "schedule.remove");
    assert!(records.iter().all(|record| record["actor"] == "owner"), "{audited}");
    for (arguments, told) in [
        (&["--cron", "61 * * * *"][..], "5 fields"),
        (&["--cron", "* * * * * *"], "5 fields"),
        (&["--cron", "0 0 30 2 *"], "never comes"),
        (&["--cron", "@daily", "--zone", "Europe/Berlim"], "Europe/Berlin"),
        (&["--cron", "@daily", "--overlap", "maybe"], "replace"),
        (&[], "--cron"),
    ] {
        let refused = home.grey(&[&["schedule", "create", "x"], arguments, &["--", "true"]].concat());
        assert!(refused.status != 0 && refused.errors.contains(told), "{arguments:?}: {}", refused.errors);
    }
    assert!(home.grey(&["schedule", "create", "a/b", "--cron", "@daily", "--", "true"]).status != 0);
}

#[test]
fn job_is_submitted_at_its_minute() {
    let home = Home::new();
    home.ok(&["schedule", "create", "tick", "--cron", "* * * * *", "--", "true"]);
    let due_ms = shown(&home, "tick").next[0].at_ms;
    let begun = Instant::now();
    while shown(&home, "tick").runs.is_empty() {
        assert!(begun.elapsed() < Duration::from_secs(120), "no run came");
        std::thread::sleep(Duration::from_millis(300));
    }
    let run = shown(&home, "tick").runs.remove(0);
    assert!(run.job.is_some() && run.due_at_ms == due_ms && run.at_ms >= due_ms, "{run:?}");
}

#[test]
fn job_waits_for_the_success_or_the_end_of_others() {
    let home = Home::new();
    let gate = home.path("gate");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; exit 1", gate.display());
    let body = |script: &str| format!("{{\"command\":[\"sh\",\"-c\",\"{script}\"]}}");
    std::fs::write(home.path("tasks.ndjson"), body(&script)).unwrap();
    home.ok(&["submit", "tasks.ndjson"]);
    for (name, key) in [("ok.toml", "after"), ("any.toml", "after_any")] {
        let file = format!("version = 1\n{key} = \"j1\"\ntask = {{ command = [\"echo\", \"done\"] }}\n");
        std::fs::write(home.path(name), file).unwrap();
        home.ok(&["submit", name]);
    }
    let explained: TaskExplanation = home.get("/v1/tasks/t2/explain").unwrap();
    assert!(explained.reason.as_deref().unwrap().contains("the success of job j1"), "{explained:?}");
    home.kill_9();
    std::fs::write(&gate, "").unwrap();
    home.ok(&["job", "wait", "j3"]);
    assert_eq!(home.grey(&["job", "wait", "j2"]).status, 1);
    let cancelled: TaskStatus = home.get("/v1/tasks/t2").unwrap();
    assert_eq!(cancelled.state, "cancelled");
    assert!(cancelled.reason.as_deref().unwrap().contains("not every task of j1 succeeded"), "{cancelled:?}");
    // The results of ended jobs count at once.
    assert_eq!(home.grey(&["run", "--after", "j3", "--after-any", "j1", "--", "echo", "yes"]).text, "yes\n");
    let refused = home.grey(&["run", "--after", "j1", "--", "echo", "no"]);
    assert!(refused.status == 130 && refused.errors.contains("j1"), "{}", refused.errors);
    home.ok(&["job", "rerun", "j2", "-q"]);
    home.ok(&["job", "wait", "j6"]);
    let missing = home.grey(&["run", "--after", "j99", "--", "true"]);
    assert!(missing.status == 125 && missing.errors.contains("no job j99"), "{}", missing.errors);
}

#[test]
fn schedule_belongs_to_its_tenant_and_outlives_the_token_of_its_author() {
    let site = Site::new();
    let (red, blue) = (site.token("r", "submitter", Some("red")), site.token("b", "submitter", Some("blue")));
    let create =
        ["schedule", "create", "mine", "--cron", "@hourly", "--since", "3h", "--missed", "all", "--", "true"];
    let created = site.as_bearer(&red, &create);
    assert_eq!(created.status, 0, "{}", created.errors);
    let (foreign, missing) = (
        site.as_bearer(&blue, &["schedule", "show", "mine"]),
        site.as_bearer(&blue, &["schedule", "show", "none"]),
    );
    assert_eq!(foreign.errors.replace("mine", "none"), missing.errors);
    assert!(!site.as_bearer(&blue, &["schedule", "list"]).text.contains("mine"));
    let viewer = site.token("v", "viewer", Some("red"));
    assert!(site.as_bearer(&viewer, &["schedule", "list"]).text.contains("mine"));
    assert_eq!(site.as_bearer(&viewer, &["schedule", "pause", "mine"]).status, 3);
    let tokens = site.home.json(&["token", "list"]);
    let own = tokens.as_array().unwrap().iter().find(|token| token["name"] == "r").unwrap();
    site.home.ok(&["token", "revoke", own["id"].as_str().unwrap()]);
    let run = site.home.grey(&["schedule", "run", "mine", "-t", "red"]);
    assert!(run.status == 0 || run.errors.contains("has not ended"), "{}", run.errors);
    site.home.ok(&["tenant", "suspend", "red"]);
    let suspended = site.home.grey(&["schedule", "run", "mine", "-t", "red"]);
    assert!(suspended.errors.contains("suspended") || suspended.errors.contains("has not ended"));
    // A job of another tenant is refused like one that does not exist.
    let after = |job: &str| site.as_bearer(&blue, &["run", "--after", job, "--", "true"]).errors;
    assert_eq!(after("j1").replace("j1", "j999"), after("j999"));
    site.end();
}
