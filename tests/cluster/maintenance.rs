//! Maintenance of machines by an operator, and its visible effects.

use std::fs::File;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, kill, wait_until};
use serde_json::Value;

use super::leader;

#[test]
fn refused_node_exits_with_status_3_and_logs_reason_as_text_or_json() {
    let cluster = TestCluster::founded(1);
    let used = cluster.token("worker");
    cluster.start_worker_with("w1", &used);
    wait_until("the worker is there", || cluster.workers() == 1);
    for format in ["text", "json"] {
        let mut command = cluster.worker_command("w2", Some(&used));
        command.args(["--log-format", format]);
        let ran = Ran::of(command.output().unwrap());
        assert_eq!(ran.status, 3, "{}", ran.errors);
        let last = ran.errors.lines().last().unwrap();
        assert!(last.contains("refused to admit this node"), "{last}");
        assert_eq!(serde_json::from_str::<Value>(last).is_ok(), format == "json", "{last}");
    }
}

#[test]
fn node_without_reachable_server_retries_until_admitted() {
    let cluster = TestCluster::founded(1);
    let token = cluster.token("worker");
    cluster.kill_9("s1");
    cluster.start_worker_with("w1", &token);
    wait_until("it says so", || cluster.said("w1").contains("no server has admitted this node yet"));
    cluster.start_server("s1");
    wait_until("the worker is there", || cluster.workers() == 1);
}

#[test]
fn node_without_its_certificates_rejoins_with_same_token() {
    let cluster = TestCluster::founded(1);
    let token = cluster.token("worker");
    cluster.start_worker_with("w1", &token);
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.kill_9("w1");
    // The worker has lost its certificates, as when the answer is lost. It still has its keys.
    std::fs::remove_file(cluster.path("w1/node.json")).unwrap();
    // The server that admitted it is not the leader any more.
    cluster.kill_9("s1");
    cluster.start_server("s1");
    cluster.start_worker_with("w1", &token);
    let ran = cluster.grey(&["run", "--", "true"]);
    assert_eq!(ran.status, 0, "{}{}", ran.errors, cluster.said("w1"));
    // No other worker can join with the token.
    let other = Ran::of(cluster.worker_command("w2", Some(&token)).output().unwrap());
    assert_eq!(other.status, 3, "{}", other.errors);
}

#[test]
fn removed_worker_is_forgotten_and_its_tasks_stay_provable() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.ok(&["run", "--", "true"]);
    cluster.ok(&["node", "remove", "w1"]);
    wait_until("it is forgotten", || cluster.node("w1").is_none() && cluster.workers() == 0);
    assert!(cluster.json(&["cluster", "status"])["workers"].as_array().unwrap().is_empty());
    // Newest first: the cluster forgot the node after its removal.
    let records = cluster.json(&["audit", "list", "--action", "node"])["records"].clone();
    assert_eq!(
        (&records[0]["action"], &records[1]["action"]),
        (&"node.forget".into(), &"node.remove".into())
    );
    assert!(records[0]["time"].as_str() >= records[1]["time"].as_str(), "{records}");
    // The worker learns of its removal, and ends.
    assert_eq!(cluster.status_of("w1"), Some(3));
    assert!(cluster.said("w1").contains("removed from the cluster"), "{}", cluster.said("w1"));
    // Its name is free for another one.
    std::fs::remove_dir_all(cluster.path("w1")).unwrap();
    cluster.start_worker("w1");
    wait_until("the other one is there", || cluster.workers() == 1 && cluster.node("w1").is_some());
    let file = cluster.path("proof.json");
    let proved = cluster.grey(&["task", "proof", "t1", "--out", file.to_str().unwrap()]);
    assert_eq!(proved.status, 0, "{}", proved.errors);
    cluster.ok(&["run", "--", "true"]);
}

#[test]
fn worker_that_drains_on_sigterm_lets_tasks_end_and_returns_the_others() {
    let cluster = TestCluster::founded(1);
    let mut command = cluster.worker_command("w1", Some(&cluster.token("worker")));
    command.args(["--drain-on-term", "5s"]);
    cluster.spawn("w1", command);
    wait_until("the worker is there", || cluster.workers() == 1);
    // Given: a task that ends when it is told to, and one that would end only on another worker. Neither may be lost.
    let (go, seen) = (cluster.path("go"), cluster.path("seen"));
    let scripts = [
        format!("until test -e '{}'; do sleep 0.02; done", go.display()),
        format!("test -e '{0}' || {{ touch '{0}'; sleep 600; }}", seen.display()),
    ];
    let none = serde_json::json!({ "infrastructure": 0 });
    let task =
        |script| serde_json::json!({ "command": ["sh", "-c", script], "cpu": "100m", "retries": none });
    let job = serde_json::json!({ "version": 1, "task": scripts.map(task) });
    let file = cluster.path("job.json");
    std::fs::write(&file, job.to_string()).unwrap();
    cluster.ok(&["submit", file.to_str().unwrap()]);
    let counts = |name: &str| cluster.json(&["job", "status", "j1"])["counts"][name].as_u64().unwrap();
    wait_until("both run", || counts("running") == 2);
    // When: the worker is told to end.
    kill(cluster.process_id("w1"), "TERM");
    wait_until("it drains", || cluster.said("w1").contains("draining before exiting"));
    std::fs::write(&go, "").unwrap();
    wait_until("the list says so", || cluster.grey(&["node", "list"]).text.contains(", stopping"));
    assert_eq!(cluster.status_of("w1"), Some(0));
    assert_eq!(
        (counts("completed"), counts("failed"), counts("pending")),
        (1, 0, 1),
        "{}",
        cluster.said("w1")
    );
    // Then: the other task succeeds on another worker.
    cluster.start_worker("w2");
    wait_until("the other task has succeeded", || counts("completed") == 2);
}

#[test]
fn leader_log_names_operator_of_each_change() {
    // Given: an operator whose token has a name.
    let cluster = TestCluster::founded(1);
    let token = cluster.json(&["token", "create", "carol", "--role", "operator"]);
    let as_carol = |arguments: &[&str]| {
        let mut command = cluster.command(arguments);
        let ran = command.env("GREY_TOKEN", token["token"].as_str().unwrap()).output().unwrap();
        ran.status.success()
    };
    // When: she changes something, and something that does not exist, and then only reads.
    assert!(as_carol(&["tenant", "create", "acme"]));
    assert!(!as_carol(&["node", "block", "nobody"]));
    assert!(as_carol(&["node", "list"]));
    // Then: the log has her changes with their results, and no secret.
    let told = |path: &str, status: &str| {
        cluster.said("s1").lines().any(|line| {
            let words = [path, status, "by=\"carol\"", "role=\"operator\""];
            words.iter().all(|word| line.contains(word))
        })
    };
    assert!(told("/v1/tenants", "status=200"), "{}", cluster.said("s1"));
    assert!(told("/v1/nodes/nobody/block", "status=404"), "{}", cluster.said("s1"));
    let log = cluster.said("s1");
    assert_eq!(log.matches("by=\"carol\"").count(), 2, "{log}");
    assert!(!log.contains(token["token"].as_str().unwrap()));
}

#[test]
fn leadership_transfers_to_named_server_and_refuses_unfit_targets() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let first = leader(&cluster).unwrap();
    let others: Vec<&str> = ["s1", "s2", "s3"].into_iter().filter(|name| **name != first).collect();
    let transfer = |to: &str| {
        let ran = cluster.grey(&["cluster", "transfer", to, "--json"]);
        assert_eq!(ran.status, 0, "it is not handed on to {to}: {}", ran.errors);
        serde_json::from_slice::<Value>(&ran.stdout).unwrap()
    };
    // When: a server is named, by its name or its number.
    let now = transfer(others[0]);
    assert_eq!((now["name"].as_str(), leader(&cluster).as_deref()), (Some(others[0]), Some(others[0])));
    let number = cluster.node(others[1]).unwrap()["server"].to_string();
    assert_eq!(transfer(&number)["name"], others[1]);
    let again = cluster.grey(&["cluster", "transfer", others[1]]);
    assert!(again.status == 0 && again.errors.contains("already leads"), "{}", again.errors);
    // When: none is named.
    let any = cluster.try_json(&["cluster", "transfer"]).expect("it is handed on");
    assert_ne!(any["name"], others[1]);
    assert_eq!(leader(&cluster).as_deref(), any["name"].as_str());
    // Then: a server that cannot lead is refused, with the reason.
    let leads = any["name"].as_str().unwrap();
    let gone = ["s1", "s2", "s3"].into_iter().find(|name| *name != leads).unwrap();
    cluster.kill_9(gone);
    for (to, status, why) in [("w1", 3, "only servers lead"), ("s9", 1, "s9"), (gone, 3, "cannot be reached")]
    {
        wait_until(&format!("{to} is refused because of `{why}`"), || {
            let refused = cluster.grey(&["cluster", "transfer", to]);
            refused.status == status && refused.errors.contains(why)
        });
    }
    assert_eq!(leader(&cluster).as_deref(), Some(leads));
}

/// Numbers of a job's tasks: waiting, assigned, running, completed.
fn counts(cluster: &TestCluster, job: &str) -> [u64; 4] {
    let status = cluster.try_json(&["job", "status", job]).unwrap_or_default();
    ["pending", "assigned", "running", "completed"].map(|name| status["counts"][name].as_u64().unwrap_or(0))
}

#[test]
fn drained_worker_finishes_tasks_and_stays_cordoned_after_restart() {
    // Given: a worker that runs some of many tasks, and has prefetched others.
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let go = cluster.path("go");
    let script = format!("until test -e '{}'; do sleep 0.05; done", go.display());
    let task = serde_json::json!({ "name": "t", "command": ["sh", "-c", script], "count": 200 });
    let job = serde_json::json!({ "version": 1, "name": "many", "task": [task] });
    std::fs::write(cluster.path("many.json"), job.to_string()).unwrap();
    let submitted = cluster.json(&["submit", cluster.path("many.json").to_str().unwrap()]);
    let job = submitted["job"].as_str().unwrap().to_owned();
    wait_until("some run and others are held", || {
        let [_, assigned, running, _] = counts(&cluster, &job);
        assigned > 0 && running > 0
    });
    // Tasks that wait on the worker count as waiting tasks of their tenant.
    wait_until("the tenant shows all tasks", || {
        let running = counts(&cluster, &job)[2];
        let work = format!("{} task(s) wait, {running} run", 200 - running);
        cluster.grey(&["tenant", "show", "default"]).text.contains(&work)
    });
    // When: it is drained and they do not end.
    let drained = cluster.grey(&["node", "drain", "w1", "--wait", "1s"]);
    assert_eq!(drained.status, 1, "{}", drained.errors);
    assert!(drained.errors.contains("attempt(s) remain"), "{}", drained.errors);
    // Then: it keeps the running tasks, and the prefetched ones wait again.
    let mut running = 0;
    wait_until("it has given back what it had not started", || {
        let [pending, assigned, runs, _] = counts(&cluster, &job);
        running = runs;
        assigned == 0 && runs > 0 && pending + runs == 200
    });
    let node = cluster.node("w1").unwrap();
    assert_eq!((node["cordoned"].as_bool(), node["held"].as_u64()), (Some(true), Some(running)));
    std::fs::write(&go, "").unwrap();
    let drained = cluster.grey(&["node", "drain", "w1", "--wait", "1m"]);
    assert_eq!(drained.status, 0, "{}", drained.errors);
    assert!(drained.text.contains("cordoned"), "{}", drained.text);
    assert_eq!(counts(&cluster, &job), [200 - running, 0, 0, running]);
    // When: all nodes restart. Then: it is still cordoned.
    cluster.kill_9("w1");
    cluster.kill_9("s1");
    cluster.start_server("s1");
    cluster.restart_worker("w1");
    wait_until("the worker has announced itself again", || {
        cluster.node("w1").is_some_and(|node| node["presence"] == "present" && node["cordoned"] == true)
    });
    assert_eq!(counts(&cluster, &job)[3], running);
    let explained = cluster.grey(&["task", "explain", "t200"]);
    assert!(explained.text.contains("cordoned"), "{}", explained.text);
    cluster.ok(&["node", "uncordon", "w1"]);
    let waited = cluster.grey(&["job", "wait", &job]);
    assert_eq!(waited.status, 0, "{}", waited.errors);
    // A server runs no tasks, so it cannot be cordoned.
    let refused = cluster.grey(&["node", "cordon", "s1"]);
    assert_eq!(refused.status, 3, "{}", refused.errors);
    assert!(refused.errors.contains("grey cluster transfer"), "{}", refused.errors);
}

#[test]
fn event_stream_continues_after_its_server_is_lost() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let (told, noted) = (cluster.path("told"), cluster.path("noted"));
    let mut command = cluster.command(&["events", "--json"]);
    command.stdout(File::create(&told).unwrap()).stderr(File::create(&noted).unwrap());
    let mut listener = command.spawn().unwrap();
    let notes = || std::fs::read_to_string(&noted).unwrap();
    let ended = || {
        let text = std::fs::read_to_string(&told).unwrap();
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let events = whole.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let ended = events.filter(|event| event["kind"] == "job_ended");
        ended.map(|event| event["job"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    wait_until("it listens", || notes().contains("listening"));
    cluster.ok(&["run", "--", "true"]);
    wait_until("the end of the first job is told", || ended() == ["j1"]);
    // When: the server from which the events come is killed.
    cluster.kill_9(&leader(&cluster).unwrap());
    wait_until("it listens to another", || notes().contains("listening again"));
    cluster.ok(&["run", "--", "true"]);
    wait_until("the end of the second job is told", || ended() == ["j1", "j2"]);
    kill(i32::try_from(listener.id()).unwrap(), "INT");
    assert_eq!(listener.wait().unwrap().code(), Some(0));
}

/// 3 servers, and the names of the leader, of a follower, and of a follower that the leader has lost.
fn with_a_lost_server() -> (TestCluster, [&'static str; 3]) {
    let cluster = TestCluster::of_three();
    let (leading, mut names) = (leader(&cluster).unwrap(), ["s1", "s2", "s3"]);
    names.sort_by_key(|name| *name != leading);
    cluster.kill_9(names[2]);
    wait_until("the server is lost", || {
        cluster.node(names[2]).is_some_and(|node| node["replication"]["state"] == "lost")
    });
    (cluster, names)
}

#[test]
fn server_is_blocked_only_while_a_majority_is_left() {
    let (cluster, [first, follower, lost]) = with_a_lost_server();
    let refused = cluster.grey(&["node", "block", follower]);
    assert!(refused.status != 0 && refused.errors.contains("1 of 3 voters"), "{}", refused.errors);
    // A new leader counts the lost voter, too.
    wait_until("the other server leads", || cluster.grey(&["cluster", "transfer", follower]).status == 0);
    let refused = cluster.grey(&["node", "block", first]);
    assert!(refused.status != 0 && refused.errors.contains("1 of 3 voters"), "{}", refused.errors);
    let blocked = cluster.grey(&["node", "block", lost]);
    assert_eq!(blocked.status, 0, "{}", blocked.errors);
    cluster.ok(&["tenant", "create", "later"]);
}

#[test]
fn last_server_that_answers_is_not_removed() {
    let (cluster, [leading, follower, lost]) = with_a_lost_server();
    let removed = cluster.grey(&["node", "remove", follower]);
    let waits = format!("{follower} leaves once {lost} is back or removed");
    assert!(removed.status == 0 && removed.errors.contains(&waits), "{}", removed.errors);
    for command in [&["doctor"][..], &["cluster", "status"]] {
        let shown = cluster.grey(command).text;
        assert!(shown.contains(&waits), "{shown}");
    }
    let refused = cluster.grey(&["node", "remove", leading]);
    assert!(refused.status != 0 && refused.errors.contains("only lost servers"), "{}", refused.errors);
    cluster.ok(&["node", "remove", lost]);
    wait_until("one server is left", || cluster.voters() == 1);
}

#[test]
fn drain_fails_when_somebody_uncordons_the_worker() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    cluster.ok(&["submit", cluster.task_file("long", "sleep 600").to_str().unwrap()]);
    wait_until("the task runs", || counts(&cluster, "j1")[2] == 1);
    let drained = std::thread::scope(|scope| {
        let draining = scope.spawn(|| cluster.grey(&["node", "drain", "w1", "--wait", "50s"]));
        wait_until("it is cordoned", || cluster.node("w1").is_some_and(|node| node["cordoned"] == true));
        cluster.ok(&["node", "uncordon", "w1"]);
        draining.join().unwrap()
    });
    assert!(drained.status == 1 && drained.errors.contains("has uncordoned"), "{}", drained.errors);
}

#[test]
fn drain_names_the_loss_of_the_worker_and_its_tasks_are_first_in_the_queue() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let task = "version = 1\n[[task]]\ncount = 1000\ncpu = 1\ncommand = ['sleep', '600']\n";
    std::fs::write(cluster.path("job.toml"), task).unwrap();
    cluster.ok(&["submit", "job.toml"]);
    wait_until("tasks run", || counts(&cluster, "j1")[2] > 0);
    let drained = std::thread::scope(|scope| {
        let draining = scope.spawn(|| cluster.grey(&["node", "drain", "w1", "--wait", "50s"]));
        wait_until("it is cordoned", || cluster.node("w1").is_some_and(|node| node["cordoned"] == true));
        cluster.kill_9("w1");
        draining.join().unwrap()
    });
    assert!(drained.errors.contains("the worker is lost"), "{}", drained.errors);
    assert!(!cluster.grey(&["node", "drain", "w1"]).errors.contains("the worker is lost"));
    let ahead = |task| cluster.json(&["task", "explain", task])["ahead"].as_u64();
    assert_eq!([ahead("t1"), ahead("t1000")], [Some(0), Some(999)]);
}

#[test]
fn end_of_a_drain_gives_a_task_its_signal_and_returns_it() {
    let cluster = TestCluster::founded(1);
    let mut command = cluster.worker_command("w1", Some(&cluster.token("worker")));
    command.args(["--drain-on-term", "1s"]);
    cluster.spawn("w1", command);
    let script = r#"trap 'touch "$0/saved"; exit 0' TERM; touch "$0/ready"; sleep 600 & wait"#;
    let task = serde_json::json!({
        "command": ["sh", "-c", script, cluster.path("")],
        "stop_grace": "20s",
        "retries": { "infrastructure": 0 },
    });
    let file = cluster.path("job.json");
    std::fs::write(&file, serde_json::json!({ "version": 1, "task": [task] }).to_string()).unwrap();
    cluster.ok(&["submit", file.to_str().unwrap()]);
    wait_until("the task has its handler", || cluster.path("ready").exists());
    kill(cluster.process_id("w1"), "TERM");
    assert_eq!(cluster.status_of("w1"), Some(0));
    assert!(cluster.path("saved").exists(), "{}", cluster.said("w1"));
    assert_eq!(counts(&cluster, "j1")[0], 1, "its status 0 is no result");
}

#[test]
fn idle_worker_that_drains_on_sigterm_ends_without_a_server_and_keeps_its_name() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.terminate("w1");
    let mut command =
        cluster.command(&["worker", "--name", "other", "--label", "again=yes", "--drain-on-term", "1h"]);
    command.env("GREY_DATA", cluster.path("w1"));
    cluster.spawn("w1", command);
    let worker = || cluster.json(&["cluster", "status"])["workers"][0].clone();
    wait_until("it is back", || worker()["labels"]["again"] == "yes");
    assert_eq!(worker()["name"], "w1");
    cluster.kill_9("s1");
    kill(cluster.process_id("w1"), "TERM");
    assert_eq!(cluster.status_of("w1"), Some(0));
}

#[test]
fn removal_does_not_lift_the_block_of_a_worker() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    cluster.ok(&["submit", cluster.task_file("long", "sleep 600").to_str().unwrap()]);
    wait_until("the task runs", || counts(&cluster, "j1")[2] == 1);
    for order in ["block", "remove"] {
        assert_eq!(cluster.grey(&["node", order, "w1"]).status, 0, "{order}");
    }
    assert_eq!(counts(&cluster, "j1")[0], 1, "the task waits for another worker");
}

#[test]
fn doctor_names_a_leaving_worker_and_drain_gives_up_at_a_server_that_hangs() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    cluster.ok(&["submit", cluster.task_file("long", "sleep 600").to_str().unwrap()]);
    wait_until("the task runs", || counts(&cluster, "j1")[2] == 1);
    let removed = cluster.grey(&["node", "remove", "w1"]);
    assert!(removed.status == 0 && removed.errors.contains("leaves once its attempts"), "{}", removed.errors);
    let doctor = cluster.grey(&["doctor"]).text;
    assert!(doctor.contains("w1 takes no tasks: leaving"), "{doctor}");
    kill(cluster.process_id("s1"), "STOP");
    let drained = cluster.grey(&["node", "drain", "w1", "--wait", "1s"]);
    kill(cluster.process_id("s1"), "CONT");
    assert_eq!(drained.status, 4, "{}", drained.errors);
}

#[test]
fn node_takes_empty_variables_as_unset_and_names_its_error_despite_a_filter() {
    let cluster = TestCluster::founded(1);
    let mut command = cluster.command(&["server", "--log-format", "json", "--log-level", "grey_node=debug"]);
    command
        .envs(["GREY_JOIN", "GREY_CONFIG", "GREY_BACKUP_TO"].map(|name| (name, "")))
        .env("GREY_SPARE", "0");
    let listen = cluster.address(1).trim_start_matches("https://").to_owned();
    let ran = Ran::of(
        command.env("GREY_DATA", cluster.path("second")).env("GREY_LISTEN", listen).output().unwrap(),
    );
    assert!(ran.status == 1 && ran.errors.contains("in use"), "{ran:?}");
}

#[test]
fn node_warns_of_the_token_of_another_cluster() {
    let (cluster, other) = (TestCluster::founded(1), TestCluster::founded(1));
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster.terminate("w1");
    cluster.start_worker_with("w1", &other.token("worker"));
    wait_until("it warns", || cluster.said("w1").contains("the join token belongs to another cluster"));
}

#[test]
fn number_of_a_worker_selects_no_node_and_names_its_name() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w7");
    wait_until("the worker is there", || cluster.workers() == 1);
    let refused = cluster.grey(&["node", "cordon", "w1"]);
    assert!(
        refused.status != 0 && refused.errors.contains("number of the worker `w7`"),
        "{}",
        refused.errors
    );
}
