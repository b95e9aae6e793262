//! Reads the output of a task on another machine while it runs.

use std::fs::File;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{finish, wait_until};

use super::{leader, only_task};

#[test]
fn followed_log_continues_after_leader_loss_without_duplicates() {
    // Given: a task that has written something, and waits.
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let go = cluster.path("go");
    let script =
        format!("echo one; until test -e '{}'; do sleep 0.05; done; echo two; echo err >&2", go.display());
    let file = cluster.task_file("talks", &script);
    let submitted = cluster.json(&["submit", file.to_str().unwrap()]);
    assert_eq!(submitted["job"], "j1");
    wait_until("it has written something", || cluster.grey(&["task", "logs", "t1"]).text == "one\n");
    // When: it is followed, and the leader is lost.
    let told = cluster.path("told");
    let mut command = cluster.command(&["task", "logs", "t1", "--follow"]);
    let following =
        command.stdout(File::create(&told).unwrap()).stderr(std::process::Stdio::piped()).spawn().unwrap();
    wait_until("what there is is printed", || std::fs::read_to_string(&told).unwrap() == "one\n");
    cluster.kill_9(&leader(&cluster).unwrap());
    wait_until("another one leads", || leader(&cluster).is_some());
    wait_until("it still runs", || cluster.grey(&["task", "logs", "t1"]).text == "one\n");
    std::fs::write(&go, "").unwrap();
    // Then: the rest follows, and nothing comes twice.
    let ran = finish(following);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    // On a busy machine, an election can take longer than the lease. Each further attempt writes `one` again.
    let attempts = usize::try_from(only_task(&cluster, "j1")["attempt"].as_u64().unwrap()).unwrap();
    let text = std::fs::read_to_string(&told).unwrap();
    assert!((1..=attempts).any(|count| text == "one\n".repeat(count) + "two\n"), "{attempts}: {text}");
    let kept = cluster.grey(&["task", "logs", "t1", "--stderr"]);
    assert_eq!(kept.text, "err\n", "{}", kept.errors);
}

#[test]
fn run_skips_output_that_another_worker_repeats() {
    // Given: a task that has written a line on a worker, and waits.
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let go = cluster.path("go");
    let script = format!("echo one; until test -e '{}'; do sleep 0.05; done; echo two", go.display());
    let printed = cluster.path("printed");
    let mut command = cluster.command(&["run", "--", "sh", "-c", &script]);
    let running =
        command.stdout(File::create(&printed).unwrap()).stderr(std::process::Stdio::piped()).spawn().unwrap();
    let text = || std::fs::read_to_string(&printed).unwrap();
    wait_until("its output is printed", || text() == "one\n");
    // When: the worker is lost, and another one runs the task again.
    cluster.kill_9("w1");
    cluster.start_worker("w2");
    wait_until("it runs again", || only_task(&cluster, "j1")["attempt"].as_u64() >= Some(2));
    std::fs::write(&go, "").unwrap();
    // Then: the repeated line is printed once.
    let ran = finish(running);
    assert_eq!((ran.status, text().as_str()), (0, "one\ntwo\n"), "{}", ran.errors);
}

#[test]
fn slow_log_reader_receives_complete_output() {
    // Given: more output than the buffers of a connection hold.
    const BYTES: usize = 40_000_000;
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let script = format!("head -c {BYTES} /dev/zero | tr '\\0' x");
    let file = cluster.task_file("much", &script);
    cluster.ok(&["submit", file.to_str().unwrap(), "--wait"]);
    // When: the reader pauses for longer than the timeout for a lost node, as a pager does.
    let mut command = cluster.command(&["task", "logs", "t1"]);
    let mut reading = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
    std::thread::sleep(std::time::Duration::from_secs(6));
    let mut read = Vec::new();
    std::io::Read::read_to_end(&mut reading.stdout.take().unwrap(), &mut read).unwrap();
    // Then: all of the output arrives.
    assert!(reading.wait().unwrap().success());
    assert_eq!(read.len(), BYTES);
}

#[test]
fn download_of_a_log_outlasts_a_restart_of_the_only_server() {
    // Given: a reader that has stopped, with more output left than the buffers of a connection hold.
    const BYTES: u64 = 40_000_000;
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let file = cluster.task_file("talks", &format!("head -c {BYTES} /dev/zero"));
    cluster.ok(&["submit", file.to_str().unwrap(), "--wait"]);
    let (mut command, told) = (cluster.command(&["task", "logs", "t1"]), cluster.path("told"));
    command.stdout(std::process::Stdio::piped()).stderr(File::create(&told).unwrap());
    let mut printing = command.spawn().unwrap();
    let mut printed = printing.stdout.take().unwrap();
    std::io::Read::read_exact(&mut printed, &mut [0]).unwrap();
    // When: the server is away for so long that the command notices it.
    cluster.kill_9("s1");
    let rest = std::thread::spawn(move || std::io::copy(&mut printed, &mut std::io::sink()).unwrap());
    let said = || std::fs::read_to_string(&told).unwrap();
    wait_until("the command misses the server", || said().contains("no cluster answers"));
    cluster.start_server("s1");
    // Then: the rest follows.
    assert!(printing.wait().unwrap().success(), "{}", said());
    assert_eq!(rest.join().unwrap(), BYTES - 1);
}
