//! Tasks that use all that they can get: processes, memory and disk. Their worker stays in touch with the servers, and its
//! other tasks go on.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{missing, wait_until};

/// Tasks that each exceed a limit, with the limit. The first one stays until its timeout.
const BOMBS: [(&str, &str); 3] = [
    ("processes = 64", "spawn() { while :; do sleep 30 & done; }; (spawn); while :; do :; done"),
    ("memory = '64MiB'", "x=0123456789abcdef; while :; do x=$x$x; done"),
    ("disk = '32MiB'", "while :; do head -c 1048576 /dev/zero >> full || exit 3; done"),
];

#[test]
fn bombs_delay_neither_heartbeats_of_their_worker_nor_other_tasks() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let worker = || cluster.json(&["cluster", "status"])["workers"][0].clone();
    if worker()["sandbox"] != "limits" && worker()["sandbox"] != "full" {
        return missing("control-groups", &format!("the worker offers {}", worker()["sandbox"]));
    }
    cluster.ok(&["cluster", "isolation", "limits"]);
    let tasks = BOMBS.map(|(limit, script)| {
        format!("[[task]]\ncommand = ['sh', '-c', '{script}']\ncpu = '100m'\ntimeout = '10m'\n{limit}\n")
    });
    let file = cluster.path("bombs.toml");
    std::fs::write(&file, format!("version = 1\n{}", tasks.concat())).unwrap();
    let ran = cluster.grey(&["submit", "-q", "-o", "name", file.to_str().unwrap()]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let bombs = ran.text.trim().to_owned();
    // While they run, the servers hear from the worker, and short tasks end.
    let counts = || cluster.json(&["job", "status", &bombs])["counts"].take();
    let mut others = 0;
    wait_until("2 bombs have failed, and 2 other tasks have ended beside the third", || {
        let status = worker();
        assert_eq!(status["presence"], "present", "{status}");
        let before = counts();
        let ran = cluster.grey(&["run", "-q", "--cpu", "100m", "--", "echo", "other"]);
        assert_eq!((ran.status, ran.text.as_str()), (0, "other\n"), "{}", ran.errors);
        others += u32::from(before["running"] != 0);
        others >= 2 && before["failed"] == 2 && counts()["running"] == 1
    });
    cluster.ok(&["job", "timeout", &bombs, "1ms"]);
    assert_eq!(cluster.grey(&["job", "wait", &bombs]).status, 1);
    // No attempt was repeated, as it would be after a loss of the worker.
    for task in cluster.rows(&["task", "list", "--job", &bombs]) {
        assert_eq!((&task["state"], &task["attempt"]), (&"failed".into(), &1.into()), "{task}");
    }
}
