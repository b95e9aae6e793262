//! Two tenants on one machine, through the real binary: the next task to start, and the reason that the others
//! wait for.

use grey_testkit::RunsGrey;
use grey_testkit::{Home, wait_until};

/// Submits tasks that take the whole machine each; returns their job.
fn submit_whole_machine_tasks(home: &Home, tenant: &str, script: &str, count: u32) -> String {
    let status = home.json(&["cluster", "status"]);
    let cpu = format!("{}m", status["workers"][0]["cpu_millicores"]);
    let task = serde_json::json!({ "command": ["sh", "-c", script], "cpu": cpu, "count": count });
    let path = home.path("tasks.json");
    std::fs::write(&path, serde_json::json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    let ran = home.grey(&["submit", "-q", "-t", tenant, path.to_str().unwrap()]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    ran.text.trim().to_owned()
}

#[test]
fn prefetched_task_is_not_running_and_explain_names_its_worker() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let job = submit_whole_machine_tasks(&home, "default", "sleep 600", 5);
    wait_until("one task runs", || home.json(&["job", "status", &job])["counts"]["running"] == 1);
    wait_until("one is prefetched", || home.json(&["job", "status", &job])["counts"]["assigned"] == 1);
    let tenants = home.json(&["tenant", "list"]);
    let default = tenants.as_array().unwrap().iter().find(|one| one["name"] == "default").unwrap();
    assert_eq!((&default["running_tasks"], &default["held_tasks"]), (&1.into(), &2.into()));
    assert_eq!(home.json(&["cluster", "status"])["workers"][0]["running"], 1);
    let explained = home.json(&["task", "explain", "t3"]);
    let reason = explained["reason"].as_str().unwrap_or_default();
    assert_eq!(explained["state"], "assigned");
    let name = home.json(&["cluster", "status"])["workers"][0]["name"].as_str().unwrap().to_owned();
    assert!(reason.contains(&format!("it is next on worker {name},")), "{reason}");
}

#[test]
fn first_task_of_tenant_starts_before_backlog_of_another() {
    let home = Home::new();
    home.ok(&["tenant", "create", "newcomer"]);
    let go = home.path("go");
    // Each task notes that it began, then ends once it may.
    let begun = home.path("begun");
    let script = format!(
        "echo $GREY_TASK >>'{}'; until test -e '{}'; do sleep 0.02; done",
        begun.display(),
        go.display()
    );
    let job = submit_whole_machine_tasks(&home, "default", &script, 50);
    wait_until("one task runs", || home.json(&["job", "status", &job])["counts"]["running"] == 1);
    let note = format!("echo newcomer >>'{}'", begun.display());
    let path = home.path("newcomer.json");
    let task = serde_json::json!({ "command": ["sh", "-c", note], "cpu": "10m" });
    std::fs::write(&path, serde_json::json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    let ran = home.grey(&["submit", "-q", "-t", "newcomer", path.to_str().unwrap()]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let newcomer = ran.text.trim().to_owned();
    // The leader revokes what the worker has prefetched for the backlog.
    wait_until("the newcomer is next", || {
        home.json(&["job", "status", &newcomer])["counts"]["assigned"] == 1
    });
    std::fs::write(&go, "").unwrap();
    home.ok(&["job", "wait", &newcomer]);
    let begun = std::fs::read_to_string(begun).unwrap();
    assert_eq!(begun.lines().nth(1), Some("newcomer"), "{begun}");
}

#[test]
fn wait_estimate_uses_tenant_share_when_tenants_compete() {
    let home = Home::new();
    home.ok(&["tenant", "create", "other"]);
    let jobs =
        ["default", "other"].map(|tenant| submit_whole_machine_tasks(&home, tenant, "sleep 0.2", 1_000));
    for job in &jobs {
        wait_until("one of its tasks has ended", || {
            home.json(&["job", "status", job])["counts"]["completed"].as_u64().unwrap() > 0
        });
    }
    let explained = home.json(&["task", "explain", "t900"]);
    assert_eq!(explained["estimated_from"], "share", "{explained}");
    let (ahead, wait_ms) =
        (explained["ahead"].as_u64().unwrap(), explained["estimated_wait_ms"].as_u64().unwrap());
    // The other tenant's tasks take as long, and go in between.
    assert!(wait_ms >= 2 * 190 * ahead, "{explained}");
    let text = home.grey(&["task", "explain", "t900"]).text;
    assert!(text.contains("as its tenant shares the workers with others"), "{text}");
    for job in &jobs {
        home.ok(&["job", "cancel", job]);
    }
}

#[test]
fn wait_estimate_leaves_out_tasks_that_cannot_start() {
    let home = Home::queueing();
    home.ok(&["run", "--", "true"]);
    let job = "version = 1\n[[task]]\ncount = 98\ncommand = ['true']\ndevices = { absent = 1 }\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "job.toml"]);
    submit_whole_machine_tasks(&home, "default", "sleep 600", 10);
    let explained = || home.json(&["task", "explain", "t109"]);
    wait_until("there is an estimate", || explained()["estimated_wait_ms"].is_u64());
    assert!(explained()["ahead"].as_u64().unwrap() < 10, "{}", explained());
    home.ok(&["tenant", "quota", "default", "--max-cpu", "500m"]);
    assert_eq!(explained()["estimated_wait_ms"], serde_json::Value::Null);
}
