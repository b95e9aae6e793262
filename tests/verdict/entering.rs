//! Attempts that somebody has entered, and the settings that keep everybody out.

use grey_testkit::cluster::TestCluster;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, wait_until};
use serde_json::json;

/// Submits a task that runs `first`, and prints its file `input` once the user has a file `go`.
fn submit(user: &impl User, keys: &str, first: &str) {
    let go = user.file("go");
    let script = format!("{first}\nuntil [ -e {} ]; do sleep 0.05; done; cat input", go.display());
    user.writes("input", "true\n");
    user.writes_job(&format!(
        "[[task]]\ninputs = ['input']\ncpu = '10m'\n{keys}\ncommand = ['sh', '-c', {script:?}]"
    ));
    user.runs("grey submit job.toml");
}

fn await_start(user: &impl User, task: &str) {
    wait_until("the task runs", || {
        user.reads(&format!("grey task status {task} --json"))["state"] == "running"
    });
}

/// The flags of a task's proof, which must hold.
fn flags(user: &impl User, task: &str) -> String {
    let proof = user.runs(&format!("grey task proof {task} | tee p.json"));
    user.runs("grey cluster root > root.json; grey verify --root root.json p.json");
    let flags = proof.split('"').find_map(|text| text.strip_prefix("process+"));
    flags.unwrap_or_default().to_owned()
}

#[test]
fn entered_result_is_signed_as_such_and_no_equal_task_takes_it() {
    let home = Home::new();
    submit(&home, "cache = 'always'", "");
    await_start(&home, "t1");
    let said =
        home.runs("grey submit job.toml; grey task exec t1 -- sh -c 'rm input; echo false >input' 2>&1");
    assert_has(&said, &["entering t1: its result is not cached"]);
    home.runs("touch go; grey job wait j2; grey submit job.toml --wait");
    assert_eq!(home.runs("for task in t1 t2 t3; do grey task logs $task; done"), "false\ntrue\ntrue\n");
    assert_eq!(["t1", "t3"].map(|task| flags(&home, task)), ["entered", "not-entered"]);
    let [entered, hit] = ["t1", "t3"].map(|task| home.reads(&format!("grey task result {task} --json")));
    assert_eq!(json!([entered["entered"], hit["entered"], hit["cached_from"]]), json!([true, false, "t2"]));
    let shown = home.runs("grey task result t1; grey task explain t2");
    assert_has(&shown, &["entered   yes", "not cached: somebody entered", "somebody entered that run"]);
}

#[test]
fn task_tenant_and_cluster_forbid_entering_by_name() {
    let home = Home::new();
    submit(&home, "enter = false\nwarn_before = '1s'", "");
    await_start(&home, "t1");
    for (setting, by) in [
        ("true", "the task itself forbids"),
        ("grey tenant entering default forbid", "its tenant forbids"),
        ("grey cluster entering forbid", "the cluster forbids"),
        ("grey cluster entering allow; grey tenant entering default allow", "the task itself forbids"),
    ] {
        assert_has(&home.fails(&format!("{setting}; grey task exec t1 -- true")), &[by]);
    }
    assert_has(
        &home.runs("touch go; grey job wait j1; grey audit list"),
        &["tenant.entering", "cluster.entering"],
    );
    assert_eq!(flags(&home, "t1"), "not-entered+warning");
    home.writes_job("[[task]]\ncommand = ['true']\nchannel = true");
    assert_has(&home.fails("grey submit job.toml"), &["`channel`"]);
}

#[test]
fn mark_reaches_the_whole_gang_and_the_next_attempt_and_outlives_the_worker() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    submit(&cluster, "gang = 2\ndisconnect = '10m'", "");
    let saves = "[ -e $GREY_STATE/last ] || touch $GREY_STATE/1.done $GREY_REQUEUE";
    submit(&cluster, "resume = true\nrequeue = true\ndisconnect = '10m'", saves);
    ["t1", "t2", "t3"].into_iter().for_each(|task| await_start(&cluster, task));
    cluster.runs("grey task exec t2 -- true; grey task exec t3 -- true");
    cluster.kill_9("w1");
    cluster.restart_worker("w1");
    cluster.runs("touch go; grey job wait j1; grey job wait j2");
    for (task, attempt) in [("t1", 1), ("t2", 1), ("t3", 2)] {
        assert_eq!(cluster.reads(&format!("grey task result {task} --json"))["attempt"], attempt);
        assert_eq!(flags(&cluster, task), "entered", "{task}");
    }
}
