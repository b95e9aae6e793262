//! Checks by sample: finding a worker whose results are wrong, and checking its earlier results again.

use std::collections::BTreeSet;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::metrics::scrape;
use grey_testkit::user::User;
use grey_testkit::{Home, wait_until};
use serde_json::{Value, json};

use super::verification::verification;

/// Workers with their owners.
const HONEST: [(&str, &str); 3] = [("w1", "ada"), ("w2", "bob"), ("w3", "cy")];
const FAULTY: (&str, &str) = ("faulty", "dan");
/// A program with wrong output on 1 worker, whose data directory has the worker's name.
const ANSWER: &str = "sh -c 'case $PWD in */faulty/*) echo 41;; *) echo 42;; esac'";
/// The beginning of a script of the tenant `lab`.
const LAB: &str = "export GREY_TOKEN=$(cat lab.token);";

fn add_workers(cluster: &TestCluster, workers: &[(&str, &str)]) {
    let wanted = cluster.workers() + workers.len();
    for (name, owner) in workers {
        let token = cluster.runs(&format!("grey cluster token --role worker --owner {owner}"));
        cluster.start_worker_with(name, token.trim());
    }
    wait_until("the workers are there", || cluster.workers() == wanted);
}

/// Runs a script, and expects its exit status and some parts of its output.
#[track_caller]
fn says(user: &impl User, script: &str, status: i32, parts: &[&str]) {
    let ran = user.tries(script);
    let all = ran.text + &ran.errors;
    assert_eq!(ran.status, status, "{script}\n{all}");
    for part in parts {
        assert!(all.contains(part), "{script} does not say `{part}`:\n{all}");
    }
}

fn curl(cluster: &TestCluster, options: &str, path: &str) -> String {
    format!("curl -sS --noproxy '*' --cacert ca.pem {options} '{}{path}'", cluster.address(1))
}

fn api_of_lab(cluster: &TestCluster, options: &str, path: &str) -> Value {
    let options =
        format!("-H \"Authorization: Bearer $(cat lab.token)\" -H Content-Type:application/json {options}");
    cluster.reads(&curl(cluster, &options, path))
}

fn suspects(cluster: &TestCluster) -> Vec<Value> {
    let workers = cluster.reads("grey node checks --json");
    let suspected = workers.as_array().unwrap().iter().filter(|worker| worker["suspected"] == true);
    suspected.map(|worker| worker["name"].clone()).collect()
}

/// Runs t6 on the faulty worker, while the others can check it. Returns its command and its result.
fn wrong_result(cluster: &TestCluster) -> (String, Value) {
    // The task can only begin there, and cannot finish before the checkers are back.
    cluster.runs("grey node cordon w1 w2 w3");
    let gate = cluster.path("gate");
    let waits = format!("sh -c 'until [ -e {} ]; do sleep 0.05; done; exec \"$@\"' sh", gate.display());
    let command = format!("{LAB} grey run --cache=always --reproducible -- {waits} {ANSWER}");
    std::thread::scope(|scope| {
        let run = scope.spawn(|| cluster.runs(&command));
        wait_until("it runs", || {
            cluster.try_json(&["task", "status", "t6"]).is_some_and(|task| task["state"] == "running")
        });
        cluster.runs("grey node uncordon w1 w2 w3; touch gate");
        assert_eq!(run.join().unwrap(), "41\n");
    });
    (command, cluster.reads("grey task result t6 --json"))
}

#[test]
fn worker_with_wrong_output_is_found_and_blocked_and_its_results_are_checked_again() {
    let cluster = TestCluster::founded_behind_a_switch(1);
    add_workers(&cluster, &[FAULTY]);
    cluster.runs("grey tenant create lab; grey token create lab --role submitter --tenant lab > lab.token");
    says(&cluster, "grey cluster sampling on --floor 5%", 0, &["at least 5 %", "nothing is checked"]);
    // Nobody can check these: a wrong result, a hit on it, a right one, an undeclared one, and another tenant's.
    let cached = format!("grey run --cache=always --reproducible -- {ANSWER}");
    cluster.runs(&format!("{LAB} {cached}; {cached}; grey run --reproducible -- true; grey run -- true"));
    cluster.runs("grey run --reproducible -- true");
    add_workers(&cluster, &HONEST);

    let (command, result) = wrong_result(&cluster);
    wait_until("the worker is outvoted", || verification(&cluster, "t6")["outvoted"] == result["worker"]);
    let vote = ["w1 (owner ada)", "w2 (owner bob)", "w3 (owner cy)", "faulty (owner dan) was outvoted"];
    for command in ["task status t6", "task result t6", "job show j6", "job result j6"] {
        says(&cluster, &format!("{LAB} grey {command} --quiet"), (command == "job result j6").into(), &vote);
    }
    says(&cluster, "grey task status t6", 0, &["drawn as a sample", "  outvoted\n"]);
    says(&cluster, "grey job verdicts j6", 1, &["1 not reproducible", vote[3]]);
    operator_sees_the_evidence(&cluster);

    // The worker is not blocked yet, so only the contradiction keeps its result out of the cache.
    cluster.runs("grey node cordon faulty");
    assert_eq!(cluster.runs(&command), "42\n");
    says(&cluster, &format!("{LAB} grey task signed"), 0, &["no worker is blocked"]);
    cluster.runs("grey node block faulty");
    // A scrape may repeat the answer of one shortly before it.
    wait_until("no worker counts as outvoted", || {
        scrape(cluster.metrics_port("s1")).contains("grey_outvoted_workers 0\n")
    });
    tenant_lists_and_rechecks(&cluster);

    says(&cluster, "grey node clear w1", 3, &["no evidence"]);
    wait_until("the last vote is over", || verification(&cluster, "t1")["outvoted"] == result["worker"]);
    says(&cluster, "grey node clear faulty", 0, &["stays blocked"]);
    assert!(suspects(&cluster).is_empty());
    says(&cluster, "grey audit list", 0, &["cluster.sampling", "node.clear"]);
}

fn operator_sees_the_evidence(cluster: &TestCluster) {
    assert_eq!(suspects(cluster), ["faulty"]);
    let worker = &cluster.reads("grey node checks faulty --json")[0];
    assert_eq!(worker["evidence"], json!([{ "tenant": "lab", "job": "j6", "task": "t6", "count": 1 }]));
    says(cluster, "grey node checks", 0, &["dan", "100 %", "from 1 tenant", "grey node block faulty"]);
    says(cluster, "grey cluster status", 0, &["1 worker(s) were outvoted"]);
    says(cluster, "grey doctor", 1, &["BAD  sampling"]);
    assert!(scrape(cluster.metrics_port("s1")).contains("grey_outvoted_workers 1\n"));
    let login = "-c cookies -H Sec-Fetch-Site:same-origin -d token=$GREY_TOKEN";
    cluster.runs(&curl(cluster, login, "/ui/login"));
    for (path, expected) in [
        ("/ui/cluster", "t6 of lab"),
        ("/ui/tasks/t6", "faulty (owner dan) was outvoted"),
        ("/ui/jobs/j6", "faulty (owner dan) was outvoted"),
    ] {
        says(cluster, &curl(cluster, "-b cookies", path), 0, &[expected]);
    }
}

fn tenant_lists_and_rechecks(cluster: &TestCluster) {
    let as_lab = |command: &str| format!("{LAB} grey {command}");
    says(cluster, &as_lab("task signed"), 0, &["blocked workers: faulty", "unchecked"]);
    assert_eq!(cluster.runs(&as_lab("task signed -o name")), "t1\nt3\nt4\nt6\nt2\n");
    assert_eq!(cluster.runs("grey task signed faulty --tenant default -o name"), "t5\n");
    assert!(cluster.fails(&as_lab("task signed --tenant default")).contains("is unknown"));
    says(cluster, &as_lab("task recheck nobody"), 3, &["there is no worker nobody"]);
    assert_eq!(api_of_lab(cluster, "", "/v1/results?cursor=x")["code"], "invalid_request");
    let verify = |tasks: &[&str]| {
        api_of_lab(cluster, &format!("-d '{}'", json!({ "tasks": tasks })), "/v1/verifications")
    };
    assert_eq!(verify(&["t1"; 1_001])["code"], "out_of_bounds");
    let (foreign, missing) = (verify(&["t5"]), verify(&["t999"]));
    assert_eq!(foreign["requested"], 0);
    assert_eq!(foreign.to_string().replace("t5", "t999"), missing.to_string());

    let counts = "1 reproduced, 3 not reproducible, 0 inconclusive, 1 unchecked";
    says(cluster, &as_lab("task recheck"), 1, &["2 requested", counts, "--all runs them"]);
    says(cluster, &as_lab("task recheck --all"), 1, &["1 requested", "2 reproduced", "0 unchecked"]);
    says(cluster, &as_lab("job show j2"), 0, &["t2: it was a cache hit of t1, and the result of faulty"]);
    assert!(verification(cluster, "t5").is_null());
}

#[test]
fn task_that_prints_random_bytes_accuses_nobody() {
    let cluster = TestCluster::founded(1);
    add_workers(&cluster, &[&HONEST[..], &[FAULTY]].concat());
    assert!(cluster.reads("grey cluster sampling on --json")["warning"].is_null());
    cluster
        .writes_job("[[task]]\ncommand = ['head', '-c16', '/dev/urandom']\ncount = 5\nreproducible = true");
    cluster.runs("grey submit job.toml");
    // Its status is 1 if a result is contradicted before it returns.
    cluster.tries("grey job wait j1");
    // A third result that differs from both ends its vote, and no further one begins in the array.
    let mut runs = [0; 5];
    wait_until("the votes are over", || {
        let all = ["t1", "t2", "t3", "t4", "t5"].map(|task| verification(&cluster, task));
        runs = all.each_ref().map(|found| found["results"].as_array().map_or(0, Vec::len));
        all.iter().zip(runs).all(|(found, runs)| runs > 1 && found["workers"] == runs - 1)
    });
    assert_eq!(runs.into_iter().max(), Some(3));
    assert!(suspects(&cluster).is_empty());
    says(
        &cluster,
        "grey job show j1",
        0,
        &["5 not reproducible", "nobody was outvoted\n", "grey job verdicts j1"],
    );
    assert_eq!(cluster.tries("grey job verdicts j1 --limit 4 -o name").text, "t1\nt2\nt3\nt4\n");
}

#[test]
fn checks_avoid_the_same_owner_and_obey_the_list_of_the_tenant() {
    let cluster = TestCluster::founded(1);
    add_workers(&cluster, &[&HONEST[..], &[("w4", "ada")]].concat());
    says(&cluster, "grey cluster sampling on --floor 100%", 0, &["no worker can be outvoted", "has 3"]);
    cluster.runs("grey tenant owners default ada bob");
    cluster.writes_job("[[task]]\ncommand = ['true']\ncount = 12\nreproducible = true");
    cluster.submits("");
    for task in (1..=12).map(|number| format!("t{number}")) {
        let mut found = Value::Null;
        wait_until("the sample is reproduced", || {
            found = verification(&cluster, &task);
            found["verdict"] == "reproduced"
        });
        let owners =
            found["results"].as_array().unwrap().iter().map(|result| result["owner"].as_str().unwrap());
        assert_eq!(owners.collect::<BTreeSet<_>>(), ["ada", "bob"].into(), "{found}");
    }
    says(&cluster, "grey task verify t1 --workers 2 --no-wait", 3, &["owner"]);
}

#[test]
fn check_inherits_the_labels_of_its_job_except_for_the_client_timeout() {
    let cluster = TestCluster::founded(1);
    add_workers(&cluster, &HONEST[..2]);
    cluster.writes_job("labels = { 'grey.client-timeout' = '1h', team = 'a' }\n[[task]]\ncommand = ['true']");
    cluster.submits("");
    cluster.runs("grey task verify t1 --workers 1 --wait");
    assert_eq!(
        cluster.reads("grey job status j2 --json")["labels"],
        json!({ "team": "a", "verifies": "t1" })
    );
}

#[test]
fn results_of_several_pages_are_listed_once_and_checked_again() {
    let cluster = TestCluster::founded(1);
    add_workers(&cluster, &[FAULTY]);
    // Checks cost more than listing, so only the tasks around the end of the first page have them.
    for keys in ["count = 960", "count = 50\nreproducible = true"] {
        cluster.writes_job(&format!("[[task]]\nexecutor = 'noop'\n{keys}"));
        cluster.submits("");
    }
    let listed = cluster.runs("grey task signed faulty --limit 0 -o name");
    assert_eq!((listed.lines().count(), listed.lines().collect::<BTreeSet<_>>().len()), (1_010, 1_010));
    add_workers(&cluster, &HONEST[..1]);
    says(&cluster, "grey task recheck faulty", 3, &["50 requested", "50 reproduced", "960 unchecked"]);
}

#[test]
fn floor_stays_until_sampling_is_off_and_a_task_with_a_network_is_not_reproducible() {
    let home = Home::new();
    let floor =
        |setting: &str| home.reads(&format!("grey cluster sampling {setting} --json"))["floor_ppm"].as_u64();
    let floors = ["", "on", "on --floor 0.5%", "on", "off"].map(floor);
    assert_eq!(floors, [None, Some(20_000), Some(5_000), Some(5_000), None]);
    says(&home, "grey cluster sampling off --floor 1%", 2, &["--floor needs `on`"]);
    says(&home, "grey run --reproducible --network host -- true", 125, &["reproducible", "a network"]);
}

#[test]
fn deletion_of_a_job_stops_its_running_check_and_deletes_that_too() {
    let cluster = TestCluster::founded_behind_a_switch(1);
    add_workers(&cluster, &HONEST[..2]);
    let once = cluster.path("once");
    let script = format!("echo password; mkdir {} || sleep 600", once.display());
    cluster.runs(&format!("grey cluster sampling on; grey run --reproducible -- sh -c '{script}'"));
    wait_until("the check prints", || cluster.tries("grey task logs t2").text.contains("password"));
    cluster.runs("grey job delete j1");
    assert_eq!(verification(&cluster, "t1")["verdict"], "inconclusive");
    assert!(!cluster.tries("grey task logs t1; grey task logs t2").text.contains("password"));
}
