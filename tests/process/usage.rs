//! Reports on usage and fair shares, through the real binary, and the check of a bill without the cluster.

use std::fs;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, kill, processes_with, wait_until};
use serde_json::Value;

use super::tenants::Site;

const BURN: &str = "i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done; echo done";

fn submit(home: &Home, file: &Value) {
    let path = home.path("job.json");
    fs::write(&path, file.to_string()).unwrap();
    let ran = home.grey(&["submit", "--wait", path.to_str().unwrap()]);
    assert!([0, 1].contains(&ran.status), "{}", ran.errors);
}

fn rows(home: &Home, arguments: &[&str]) -> Vec<Value> {
    let arguments = [&["tenant", "usage"][..], arguments].concat();
    home.json(&arguments)["rows"].as_array().unwrap().clone()
}

#[test]
fn usage_is_summed_by_tenant_day_label_and_submitter() {
    let home = Home::new();
    home.ok(&["tenant", "create", "red"]);
    let job = |tenant: &str, project: &str, task: Value| serde_json::json!({ "version": 1, "tenant": tenant, "labels": { "project": project }, "task": [task] });
    let burn =
        serde_json::json!({ "command": ["sh", "-c", BURN], "count": 3, "cpu": "500m", "memory": "32MiB" });
    submit(&home, &job("red", "=a,b", burn));
    submit(&home, &job("red", "y", serde_json::json!({ "command": ["false"] })));
    submit(&home, &job("default", "y", serde_json::json!({ "executor": "noop", "count": 5 })));

    let endless = serde_json::json!({ "command": ["sh", "-c", "echo begun; sleep 600"] });
    fs::write(home.path("endless.json"), job("red", "y", endless).to_string()).unwrap();
    let endless = home.grey(&["submit", "-q", home.path("endless.json").to_str().unwrap()]);
    let endless = endless.text.trim();
    wait_until("it runs", || home.grey(&["task", "logs", "t10"]).text == "begun\n");
    home.grey(&["job", "cancel", endless]);
    wait_until("its worker reports the end", || rows(&home, &["-t", "red"])[0]["cancelled"] == 1);

    let all = rows(&home, &[]);
    let (default, red) = (&all[0], &all[1]);
    assert_eq!(
        (&default["tenant"], &default["completed"], &default["cpu_ms"]),
        (&"default".into(), &5.into(), &0.into())
    );
    assert_eq!((&red["completed"], &red["failed"], &red["output_bytes"]), (&3.into(), &1.into(), &21.into()));
    assert!(red["cpu_ms"].as_u64().unwrap() > 0, "{red}");
    assert_eq!(red["started"], 4);
    assert!(red["cost_micros"].is_null(), "the cluster has no prices");

    let of = |by: &str| -> Vec<(String, u64)> {
        let found = rows(&home, &["--tenant", "red", "--by", by]);
        let of =
            |row: &Value| (row["group"].as_str().unwrap().to_owned(), row["completed"].as_u64().unwrap());
        found.iter().map(of).collect()
    };
    assert_eq!(of("label:project"), [("=a,b".to_owned(), 3), ("y".to_owned(), 0)]);
    assert_eq!(of("label"), [("project==a,b".to_owned(), 3), ("project=y".to_owned(), 0)]);
    assert_eq!(of("submitter"), [("owner".to_owned(), 3)]);
    let days = of("day");
    assert_eq!(days.iter().map(|(_, tasks)| tasks).sum::<u64>(), 3);
    assert!(days.iter().all(|(day, _)| day.len() == 10 && day.starts_with("20")), "{days:?}");

    let csv = home.grey(&["tenant", "usage", "--tenant", "red", "--by", "label:project", "--csv"]);
    assert!(csv.text.lines().nth(1).unwrap().starts_with("red,\"'=a,b\",3,0,0,"), "{}", csv.text);
    assert_eq!(rows(&home, &["--to", "2020-01-01"]), Vec::<Value>::new());
    let wrong = home.grey(&["tenant", "usage", "--by", "week"]);
    assert!(wrong.errors.contains("tenant, day, submitter, label or label:NAME"), "{}", wrong.errors);
}

#[test]
fn tenant_sees_only_its_own_usage_and_proofs() {
    let site = Site::new();
    let red = site.token("red-ci", "viewer", Some("red"));
    let shown = site.as_bearer(&red, &["tenant", "usage", "--json"]);
    let shown: Value = serde_json::from_str(&shown.text).unwrap();
    let tenants: Vec<&Value> = shown["rows"].as_array().unwrap().iter().map(|row| &row["tenant"]).collect();
    assert_eq!(tenants, ["red"]);
    let file = site.home.path("red.jsonl");
    assert_eq!(site.as_bearer(&red, &["tenant", "usage", "--proofs", file.to_str().unwrap()]).status, 0);
    let proofs = fs::read_to_string(&file).unwrap();
    assert_eq!((proofs.lines().count(), proofs.contains("blue")), (1, false));
    let (foreign, missing) = (
        site.as_bearer(&red, &["tenant", "usage", "-t", "blue"]),
        site.as_bearer(&red, &["tenant", "usage", "-t", "none"]),
    );
    assert_eq!((foreign.status, foreign.errors.replace("blue", "none")), (missing.status, missing.errors));
    let shares = site.as_bearer(&red, &["tenant", "fairness", "--json"]);
    let shares: Value = serde_json::from_str(&shares.text).unwrap();
    let tenants: Vec<&Value> = shares["tenants"].as_array().unwrap().iter().map(|row| &row["name"]).collect();
    assert_eq!(tenants, ["red"]);
    assert_eq!(shares["fairness_index"], Value::Null);
    site.end();
}

#[test]
fn bill_is_recomputed_from_signed_proofs_without_the_cluster() {
    let home = Home::new();
    let task = serde_json::json!({ "command": ["sh", "-c", BURN], "count": 4 });
    submit(&home, &serde_json::json!({ "version": 1, "task": [task] }));
    let (bill, root) = (home.path("bill.jsonl"), home.path("root.json"));
    let (bill, root) = (bill.to_str().unwrap(), root.to_str().unwrap());
    fs::write(root, home.grey(&["cluster", "root"]).text).unwrap();
    let usage = home.json(&["tenant", "usage", "--proofs", bill]);
    home.grey(&["down"]);

    let verified = home.grey(&["verify", "--root", root, bill, "--json"]);
    assert_eq!(verified.status, 0, "{}", verified.errors);
    let verified: Value = serde_json::from_str(&verified.text).unwrap();
    assert_eq!((&verified["holds"], &verified["proofs"]), (&true.into(), &4.into()));
    for field in ["tenant", "completed", "failed", "cpu_ms", "memory_mib_s", "output_bytes"] {
        assert_eq!(verified["usage"][0][field], usage["rows"][0][field], "{field}");
    }
    assert_eq!(verified["usage"][0].get("reserved_cpu_ms"), None, "no proof has it");

    let lines = fs::read_to_string(bill).unwrap();
    let first = lines.lines().next().unwrap();
    fs::write(bill, format!("{lines}{first}\n")).unwrap();
    let repeated = home.grey(&["verify", "--root", root, bill]);
    assert_eq!(repeated.status, 1);
    assert!(repeated.text.contains("line 5") && repeated.text.contains("twice"), "{}", repeated.text);

    let proof: Value = serde_json::from_str(first).unwrap();
    let cpu = proof["statement"]["predicate"]["attempt"]["cpu_time_us"].as_u64().unwrap();
    let altered =
        lines.replacen(&format!("\"cpu_time_us\":{cpu}"), &format!("\"cpu_time_us\":{}", cpu + 1), 1);
    assert_ne!(altered, lines);
    fs::write(bill, altered).unwrap();
    assert_eq!(home.grey(&["verify", "--root", root, bill]).status, 1);
}

#[test]
fn fairness_shows_what_each_tenant_was_owed_and_got() {
    let home = Home::new();
    home.ok(&["tenant", "create", "red", "--weight", "2000"]);
    let status = home.json(&["cluster", "status"]);
    let cpu = format!("{}m", status["workers"][0]["cpu_millicores"]);
    // The tasks that wait have items, and no dependencies.
    for (tenant, key, array) in
        [("default", "count", 3.into()), ("red", "each", serde_json::json!([1, 2, 3]))]
    {
        let task = serde_json::json!({ "command": ["sleep", "600"], key: array, "cpu": cpu });
        let path = home.path("long.json");
        fs::write(&path, serde_json::json!({ "version": 1, "tenant": tenant, "task": [task] }).to_string())
            .unwrap();
        home.ok(&["submit", "-q", path.to_str().unwrap()]);
    }
    // Both ask for the whole machine, and one of them has it.
    wait_until("more than a second of the machine was used", || {
        let report = home.json(&["tenant", "fairness", "--over", "1m"]);
        let tenants = report["tenants"].as_array().unwrap();
        let sum = |field: &str| -> u64 { tenants.iter().filter_map(|tenant| tenant[field].as_u64()).sum() };
        tenants.len() == 2 && sum("got_cpu_ms") > 1_000 && sum("owed_cpu_ms") > 1_000
    });
    let report = home.json(&["tenant", "fairness", "--over", "1m"]);
    let shares: Vec<u64> = report["tenants"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["share_cpu_millicores"].as_u64().unwrap())
        .collect();
    let total = report["cpu_millicores"].as_u64().unwrap();
    assert_eq!(shares, [total / 3, total * 2 / 3]);
    let index = report["fairness_index"].as_f64().unwrap();
    assert!((0.4..0.8).contains(&index), "only one of two tenants runs: {index}");
    assert!(home.grey(&["tenant", "fairness"]).text.contains("Jain's index"));
    // A cancel takes nothing back. The job that waits goes first, so that it never runs.
    for job in ["j2", "j1"] {
        home.ok(&["job", "cancel", job]);
        assert_eq!(home.grey(&["job", "wait", job]).status, 1);
    }
    let later = home.json(&["tenant", "fairness", "--over", "10m"]);
    for (tenant, field) in [(0, "got_cpu_ms"), (1, "owed_cpu_ms")] {
        let [before, after] =
            [&report, &later].map(|report| report["tenants"][tenant][field].as_u64().unwrap());
        assert!(after > before / 2, "{field}: {report} {later}");
    }
}

#[test]
fn cancelled_task_counts_as_running_until_it_has_stopped() {
    let home = Home::new();
    let task = "command = ['sh', '-c', 'trap \"\" TERM; echo ready; sleep 600']\nstop_grace = '5m'";
    fs::write(home.path("job.toml"), format!("version = 1\n[[task]]\n{task}\n")).unwrap();
    home.ok(&["submit", "job.toml"]);
    let running = || home.json(&["cluster", "status"])["workers"][0]["running"].clone();
    wait_until("it ignores signals", || {
        running() == 1 && home.grey(&["task", "logs", "t1"]).text == "ready\n"
    });
    home.ok(&["job", "cancel", "j1"]);
    assert_eq!(running(), 1);
    assert!(home.grey(&["task", "explain", "t1"]).text.contains("still stopping"));
    for command in [&["job", "list"][..], &["job", "status", "j1"], &["top"]] {
        let ran = home.grey(command);
        assert!((ran.text + &ran.errors).contains("cancelled tasks are still stopping"), "{command:?}");
    }
    assert!(home.grey(&["job", "delete", "j1"]).errors.contains("until its cancelled tasks have stopped"));
    wait_until("it has got something", || {
        home.json(&["tenant", "fairness"])["tenants"][0]["got_cpu_ms"].as_u64() > Some(0)
    });
}

#[test]
fn fairness_counts_a_loss_that_the_worker_reports_once() {
    let home = Home::new();
    let marker = format!("61.{}", std::process::id());
    let task = format!("command = ['sh', '-c', 'sleep 2; exec sleep {marker}']\ncpu = 0.1");
    let job = format!("version = 1\n[[task]]\n{task}\nretries = {{ infrastructure = 0 }}\n");
    fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "job.toml"]);
    let sleepers = || processes_with(&format!("sleep\0{marker}"));
    wait_until("the task has run for 2 s", || sleepers().len() == 1);
    let status = fs::read_to_string(format!("/proc/{}/status", sleepers()[0])).unwrap();
    let guard = status.lines().find_map(|line| line.strip_prefix("PPid:")).unwrap();
    kill(guard.trim().parse().unwrap(), "KILL");
    assert_eq!(home.grey(&["job", "wait", "j1"]).status, 1);
    assert_eq!(home.json(&["task", "result", "t1"])["outcome"], "infrastructure");
    let job = home.json(&["job", "status", "j1"]);
    let took_ms = job["ended_at_ms"].as_u64().unwrap() - job["created_at_ms"].as_u64().unwrap();
    let owed_ms = home.json(&["tenant", "fairness"])["tenants"][0]["owed_cpu_ms"].as_u64().unwrap();
    assert!((1..took_ms * 15 / 100).contains(&owed_ms), "{owed_ms} ms of {took_ms} ms");
}

#[test]
fn fairness_says_that_nobody_got_what_was_owed() {
    let home = Home::queueing();
    let job = "version = 1\n[[task]]\ncommand = ['true']\nconstraints = { labels = { zone = 'x' } }\n";
    fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "job.toml"]);
    wait_until("the report says so", || {
        home.grey(&["tenant", "fairness"]).text.contains("no tenant got any")
    });
}

#[test]
fn fairness_owes_nothing_to_a_job_that_waits_for_another_job() {
    let home = Home::new();
    let submit = |job: Value| {
        fs::write(home.path("job.json"), job.to_string()).unwrap();
        let submitted = home.grey(&["submit", "-q", home.path("job.json").to_str().unwrap()]);
        assert_eq!(submitted.status, 0, "{}", submitted.errors);
    };
    let task = serde_json::json!({ "command": ["sleep", "600"], "cpu": "100m" });
    submit(serde_json::json!({ "version": 1, "task": [task] }));
    submit(serde_json::json!({ "version": 1, "after": ["j1"], "task": [task] }));
    let times_ms = || {
        let report = home.json(&["tenant", "fairness", "--over", "1m"]);
        ["owed_cpu_ms", "got_cpu_ms"].map(|field| report["tenants"][0][field].as_u64().unwrap_or(0))
    };
    wait_until("the first job has run for 3 s", || times_ms()[1] > 300);
    let [owed_ms, got_ms] = times_ms();
    assert!(owed_ms < got_ms * 2, "owed {owed_ms} ms, got {got_ms} ms");
}

#[test]
fn fairness_counts_the_failed_attempt_of_a_running_task_once() {
    let home = Home::new();
    let script = "[ $GREY_ATTEMPT = 1 ] || sleep 600; sleep 3; false";
    let task = serde_json::json!({ "command": ["sh", "-c", script], "cpu": "100m", "retries": 1 });
    fs::write(home.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    home.ok(&["submit", "job.json"]);
    wait_until("the second attempt runs", || {
        let status = home.json(&["task", "status", "t1"]);
        status["attempt"] == 2 && status["running_ms"].is_u64()
    });
    let created_ms = home.json(&["job", "status", "j1"])["created_at_ms"].as_u64().unwrap();
    let report = home.json(&["tenant", "fairness"]);
    let asked_ms = (report["until_ms"].as_u64().unwrap() - created_ms) / 10;
    assert!(report["tenants"][0]["owed_cpu_ms"].as_u64().unwrap() < asked_ms + 100, "{asked_ms}: {report}");
}

#[test]
fn report_of_a_period_that_has_not_ended_ends_now() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let report: Value = home.get("/v1/usage?from_ms=0&until_ms=9000000000000").unwrap();
    assert!(
        report["until_ms"].as_u64() < Some(9_000_000_000_000) && report["rows"][0].is_object(),
        "{report}"
    );
}

#[test]
fn whatif_shows_what_another_weight_and_more_workers_change() {
    let home = Home::new();
    home.ok(&["tenant", "create", "red"]);
    let status = home.json(&["cluster", "status"]);
    let (cpu, worker) =
        (status["workers"][0]["cpu_millicores"].clone(), status["workers"][0]["name"].clone());
    let worker = worker.as_str().unwrap();
    let idle = home.grey(&["whatif", "--weight", "red=3000"]);
    assert!(idle.errors.contains("no task waits"), "{}", idle.errors);
    for tenant in ["default", "red"] {
        let task =
            serde_json::json!({ "command": ["sleep", "600"], "count": 2000, "cpu": format!("{cpu}m") });
        let path = home.path("long.json");
        fs::write(&path, serde_json::json!({ "version": 1, "tenant": tenant, "task": [task] }).to_string())
            .unwrap();
        home.ok(&["submit", "-q", path.to_str().unwrap()]);
    }
    let started = |arguments: &[&str]| -> Vec<[u64; 2]> {
        let result = home.json(&[&["whatif", "--over", "20m"][..], arguments].concat());
        let of = |tenant: &Value| ["now", "then"].map(|when| tenant[when]["started"].as_u64().unwrap());
        result["tenants"].as_array().unwrap().iter().map(of).collect()
    };
    // The assumed duration grows while the first task runs, so that only the figures of 1 call are comparable.
    let weighed = started(&["--weight", "red=3000"]);
    assert!(weighed[1][1] > weighed[1][0] && weighed[0][1] < weighed[0][0], "{weighed:?}");
    let more = started(&["--more", &format!("{worker}=1")]);
    assert!(more[0][1] + more[1][1] > (more[0][0] + more[1][0]) * 3 / 2, "{more:?}");
    let twice = started(&["--more", &format!("{worker}=1"), "--more", &format!("{worker}=1")]);
    assert!(twice[0][1] + twice[1][1] > (twice[0][0] + twice[1][0]) * 5 / 2, "{twice:?}");
    let without = started(&["--without", worker]);
    assert!(without[0][1] + without[1][1] <= 1, "{without:?}");
    let wrong = home.grey(&["whatif", "--weight", "rde=5"]);
    assert!(wrong.errors.contains("did you mean `red`?"), "{}", wrong.errors);
    assert_eq!(home.json(&["tenant", "show", "red"])["weight_milli"], 1000);
}

#[test]
fn cancelled_tasks_that_waited_on_their_worker_do_not_count() {
    let home = Home::new();
    let job = serde_json::json!({ "version": 1, "task": [{ "command": ["sleep", "600"], "count": 1000 }] });
    fs::write(home.path("job.json"), job.to_string()).unwrap();
    home.ok(&["submit", "job.json"]);
    let mut running = Value::Null;
    wait_until("a task waits on its worker for the room of those that run", || {
        let counts = home.json(&["job", "status", "j1"])["counts"].clone();
        running = counts["running"].clone();
        let next = format!("t{}", running.as_u64().unwrap() + 1);
        running != 0 && home.grey(&["task", "status", &next]).text.contains("it is next on worker")
    });
    home.grey(&["job", "cancel", "j1"]);
    home.grey(&["job", "wait", "j1"]);
    wait_until("the report has the attempts", || !rows(&home, &[]).is_empty());
    assert_eq!(rows(&home, &[])[0]["cancelled"], running);
}

#[test]
fn proofs_verify_under_any_name_and_with_blank_lines() {
    let home = Home::new();
    let proof = |task: &str| {
        home.ok(&["run", "--", "true"]);
        home.grey(&["task", "proof", task]).text
    };
    let proofs = [proof("t1"), proof("t2")];
    let lines = proofs.each_ref().map(|proof| serde_json::from_str::<Value>(proof).unwrap().to_string());
    for (name, text) in [("one.jsonl", proofs[0].clone()), ("two.txt", lines.join("\n\n"))] {
        fs::write(home.path(name), text).unwrap();
        let ran = home.grey(&["verify", name]);
        assert_eq!(ran.status, 0, "{name}: {ran:?}");
    }
}
