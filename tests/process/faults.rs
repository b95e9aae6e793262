//! Kill -9, damage, full disks: acknowledged jobs stay.

use std::process::{Command, Stdio};

use grey_api::{JobCreated, JobStatus, TaskList};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, NDJSON, Ran, batch, finish, processes_with, require, wait_until};

#[test]
fn killed_node_resumes_and_every_acknowledged_task_ends_once() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let created: JobCreated = home.post("/v1/tasks", NDJSON, batch(200, "echo $GREY_TASK"), None).unwrap();
    assert_eq!((created.job.as_str(), created.first_task.as_str(), created.tasks), ("j2", "t2", 200));
    // When: the process is killed again and again while the batch runs.
    for round in 0..3 {
        let status: JobStatus = home.get("/v1/jobs/j2").unwrap();
        let before = status.counts.completed;
        wait_until("some tasks have completed", || {
            let status: JobStatus = home.get("/v1/jobs/j2").unwrap();
            status.ended || status.counts.completed > before
        });
        home.kill_9();
        let ran = home.grey(&["run", "-q", "--", "echo", "again"]);
        assert_eq!((ran.status, ran.text.as_str()), (0, "again\n"), "round {round}: {}", ran.errors);
    }
    // Then: everything acknowledged completes, each task with one accepted result, and ids continue.
    home.ok(&["job", "wait", "j2"]);
    let job: JobStatus = home.get("/v1/jobs/j2").unwrap();
    assert_eq!((job.counts.completed, job.tasks, job.ended), (200, 200, true));
    let tasks: TaskList = home.get("/v1/jobs/j2/tasks?limit=1000").unwrap();
    assert_eq!(tasks.tasks.len(), 200);
    for task in &tasks.tasks {
        let result = task.result.as_ref().unwrap();
        assert_eq!((task.state.as_str(), result.attempt), ("completed", task.attempt));
        assert_eq!(result.stdout.size_bytes as usize, task.id.len() + 1);
    }
    let proof = home.path("p.json");
    let last = &tasks.tasks[199];
    home.ok(&["task", "proof", &last.id, "--out", proof.to_str().unwrap()]);
    home.ok(&["verify", proof.to_str().unwrap()]);
    let job: JobCreated = home.post("/v1/tasks", NDJSON, batch(1, "true"), None).unwrap();
    assert_eq!(job.job, "j6");
}

#[test]
fn tasks_of_killed_node_end_with_it_and_are_retried() {
    let home = Home::new();
    let marker = format!("600.{}", std::process::id());
    let mut child = home
        .command(&[
            "run",
            "-q",
            "--",
            "sh",
            "-c",
            &format!("test $GREY_ATTEMPT -gt 1 && echo second || sleep {marker}"),
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait_until("the task runs", || processes_with(&format!("sleep\0{marker}")).len() == 1);
    home.kill_9();
    wait_until("its processes are gone", || processes_with(&format!("sleep\0{marker}")).is_empty());
    assert!(child.try_wait().unwrap().is_none(), "the one who waits does not give up");
    home.ok(&["run", "--", "true"]);
    let ran = finish(child);
    assert_eq!((ran.status, ran.text.as_str()), (0, "second\n"), "{}", ran.errors);
}

#[test]
fn followed_log_ends_without_an_error_after_the_last_attempt_was_lost() {
    let home = Home::new();
    let job = "version = 1\n[[task]]\ncommand = ['sh', '-c', 'echo one; sleep 600']\n\
               retries = { infrastructure = 0 }\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "job.toml"]);
    wait_until("the task runs", || home.grey(&["task", "logs", "t1"]).text == "one\n");
    home.kill_9();
    assert_eq!(home.grey(&["job", "wait", "j1"]).status, 1);
    let followed = home.grey(&["task", "logs", "t1", "--follow"]);
    assert_eq!(followed.status, 0, "{}", followed.errors);
    let errors = |attempt| home.grey(&["task", "logs", "t1", "--attempt", attempt]).errors;
    assert!(errors("1").contains("its worker was lost"), "{}", errors("1"));
    assert!(errors("2").contains("there is no attempt 2"), "{}", errors("2"));
}

#[test]
fn node_stops_while_a_client_does_not_read_its_download() {
    use std::io::{Read, Write};
    let home = Home::new();
    home.ok(&["run", "--", "head", "-c", "8000000", "/dev/zero"]);
    let mut socket = std::os::unix::net::UnixStream::connect(home.data().join("grey.sock")).unwrap();
    socket.write_all(b"GET /v1/tasks/t1/logs HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    socket.read_exact(&mut [0; 1]).unwrap();
    let down = home.grey(&["down"]);
    assert_eq!(down.status, 0, "{}", down.errors);
}

/// A copy of a data directory, without the files that only a running process has.
fn copied(from: &Home) -> Home {
    let to = Home::new();
    let copy = Command::new("cp").arg("-r").arg(from.data()).arg(to.data()).status().unwrap();
    assert!(copy.success());
    to
}

#[test]
fn damaged_file_is_named_and_never_returns_wrong_content() {
    let home = Home::new();
    let script = "head -c 20000 /dev/zero | tr '\\0' x";
    for _ in 0..3 {
        home.ok(&["run", "-q", "--", "sh", "-c", script]);
    }
    let expected = vec![b'x'; 20_000];
    home.ok(&["down"]);
    let mut files: Vec<String> = [
        "log.redb",
        "state.redb",
        "history-00000000.seg",
        "tree.hashes",
        "node.key",
        "root.key",
        "certificates.json",
    ]
    .map(str::to_owned)
    .to_vec();
    let blob = walk(&home.data().join("blobs"));
    files.push(blob[0].strip_prefix(home.data()).unwrap().to_string_lossy().into_owned());
    for file in files {
        let damaged = copied(&home);
        let path = damaged.data().join(&file);
        let mut bytes = std::fs::read(&path).unwrap();
        let length = bytes.len().min(4_096);
        for position in [length / 3, length / 2, length - 2] {
            bytes[position] ^= 0x11;
        }
        std::fs::write(&path, bytes).unwrap();
        for arguments in [&["task", "logs", "t2"][..], &["task", "proof", "t2", "--out", "p.json"]] {
            let ran = damaged.grey(arguments);
            let is_logs = arguments[1] == "logs";
            if ran.status == 0 {
                assert!(!is_logs || ran.stdout == expected, "{file}: other content");
                if !is_logs {
                    let root = home.data().join("root.json");
                    let verified = damaged.grey(&["verify", "--root", root.to_str().unwrap(), "p.json"]);
                    assert_eq!(verified.status, 0, "{file}: {}", verified.text);
                }
                continue;
            }
            let base = file.rsplit('/').next().unwrap();
            let said = format!("{}{}", ran.errors, damaged.log());
            assert!(said.contains(base), "{file}: {said}");
            assert!(!ran.errors.contains("panicked"), "{file}: {}", ran.errors);
        }
    }
}

fn walk(directory: &std::path::Path) -> Vec<std::path::PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap().flatten() {
        if entry.path().is_dir() { found.extend(walk(&entry.path())) } else { found.push(entry.path()) }
    }
    found.sort();
    found
}

#[test]
fn a_full_disk_refuses_new_work_and_loses_nothing() {
    let home = Home::new();
    let binary = env!("CARGO_BIN_EXE_grey");
    let disk = home.path("disk");
    std::fs::create_dir(&disk).unwrap();
    // A small disk of its own, in a mount namespace that ends with the script.
    let script = format!(
        "set -u
         mount -t tmpfs -o size=24m none '{disk}' || exit 77
         export GREY_DATA='{disk}/data'
         '{binary}' -q run --proof '{disk}/p.json' -- echo before || exit 10
         '{binary}' -q run -- sh -c \"echo held; until test -e '{go}'; do sleep 0.05; done\" > '{held}' 2>&1 &
         held=$!
         tries=0
         until '{binary}' -q task status t2 2>/dev/null | grep -q running; do
             tries=$((tries + 1)); [ $tries -lt 200 ] || exit 20; sleep 0.05
         done
         [ -e '{disk}/data/reserve' ] || exit 21
         head -c 30m /dev/zero > '{disk}/fill' 2>/dev/null
         tries=0
         while [ -e '{disk}/data/reserve' ]; do
             tries=$((tries + 1)); [ $tries -lt 200 ] || exit 22; sleep 0.05
         done
         tries=0
         while '{binary}' -q run -- true 2> '{disk}/refused'; do
             tries=$((tries + 1)); [ $tries -lt 200 ] || exit 11
         done
         '{binary}' -q run -- true 2>&1 | grep -q disk_full || exit 12
         : > '{go}'; wait $held || {{ cat '{held}'; exit 23; }}
         grep -q '^held$' '{held}' || exit 24
         '{binary}' -q task logs t1 | grep -q before || exit 13
         '{binary}' -q verify '{disk}/p.json' > /dev/null || exit 14
         rm '{disk}/fill'
         tries=0
         until [ -e '{disk}/data/reserve' ]; do
             tries=$((tries + 1)); [ $tries -lt 200 ] || exit 25; sleep 0.05
         done
         tries=0
         until '{binary}' -q run -- echo after 2> /dev/null | grep -q after; do
             tries=$((tries + 1)); [ $tries -lt 200 ] || exit 15; sleep 0.05
         done
         '{binary}' -q run --output-limit 1GiB -- head -c 100m /dev/zero > /dev/null 2>&1 && exit 16
         '{binary}' -q run -- true || exit 17
         '{binary}' -q task logs t1 | grep -q before || exit 18
         '{binary}' -q down; grep -q panicked '{disk}/data/grey.log' && exit 19
         exit 0",
        disk = disk.display(),
        go = home.path("go").display(),
        held = home.path("held").display(),
    );
    succeeds_in_own_mounts(&script);
}

#[test]
fn a_full_disk_is_named_and_destroys_nothing_and_lets_a_job_be_cancelled() {
    let home = Home::new();
    let disk = home.path("disk");
    std::fs::create_dir(&disk).unwrap();
    let script = format!(
        "mount -t tmpfs -o size=48m none '{disk}' || exit 77
         cd '{disk}'; export GREY_DATA=$PWD/data
         grey() {{ timeout 60 '{binary}' -q \"$@\"; }}
         trap 'rm -f fill; grey down' EXIT
         fill() {{ head -c $(($(df -k --output=avail . | tail -1) - $1))k /dev/zero >> fill; }}
         grey run true && grey tenant usage --proofs bill && cp bill '{kept}' || exit 10
         # The output fits on the disk once, and its blob does not.
         fill 14000
         grey run -- head -c 9m /dev/zero > /dev/null 2>&1 &
         timeout 60 sh -c 'until grep -q \"wait for space\" data/grey.log; do sleep 0.05; done' || exit 11
         grey task explain t2 | grep -q 'wait for space' || exit 24
         grey job cancel j2; grey job wait j2; [ $? = 1 ] || exit 12
         timeout 60 sh -c 'while find data/attempts -size +8M 2> /dev/null | grep -q .; do sleep 0.05; done' || exit 25
         # Large output leaves room to the server.
         grey run -- sh -c 'until [ -e {go} ]; do sleep 0.05; done; seq 900000' > /dev/null 2>&1 &
         held=$!
         until grey task status t3 2> /dev/null | grep -q running; do kill -0 $held || exit 13; done
         fill 3000; : > '{go}'
         until [ $(df -k --output=avail . | tail -1) -lt 2048 ] && [ ! -e data/reserve ]; do
             kill -0 $held || exit 14
         done
         grey task status t3 > /dev/null; [ $(df -k --output=avail . | tail -1) -gt 1000 ] || exit 21
         grey job cancel j3; grey job wait j3; [ $? = 1 ] || exit 15
         grey task status t1 > /dev/null && ! grep -q 'cluster ended' data/grey.log || exit 16
         # Commands that need room say so, and leave what was there.
         mkdir small; mount -t tmpfs -o size=$(wc -c < bill) none small; cp bill small
         grey tenant usage --proofs small/bill && exit 17
         cmp small/bill '{kept}' || exit 18
         mkdir new; mount -t tmpfs -o size=64k none new
         tar xzf '{released}' -C .. kept.snapshot s1/root.key
         grey cluster restore ../kept.snapshot --root-key ../s1/root.key --data-dir new --listen 127.0.0.1:1 2>&1 |
             grep -qi 'no room\\|no space' && [ $(ls new) = lock ] && umount new || exit 23
         grey down; cat /dev/zero >> fill; export GREY_DATA=$PWD/new
         grey run true 2>&1 | grep -qi 'no room\\|no space' || exit 19
         grey doctor | grep -q '^BAD  data' || exit 20",
        disk = disk.display(),
        binary = env!("CARGO_BIN_EXE_grey"),
        go = home.path("go").display(),
        kept = home.path("kept").display(),
        released = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/4d711f0/cluster.tar.gz"),
    );
    succeeds_in_own_mounts(&script);
}

#[test]
fn mount_without_programs_or_inodes_is_named() {
    let home = Home::new();
    let disk = home.path("disk");
    std::fs::create_dir(&disk).unwrap();
    let script = format!(
        "mount -t tmpfs -o size=48m,nr_inodes=300,noexec none '{disk}' || exit 77
         cd '{disk}'; export GREY_DATA=$PWD/data
         grey() {{ timeout 60 '{binary}' -q \"$@\"; }}
         trap 'grey down' EXIT
         echo true > script; chmod +x script
         grey run --in script ./script 2>&1 | grep -q noexec || exit 10
         seq 300 | xargs touch 2> /dev/null
         grey doctor | grep -q '^BAD  data.*inodes' || exit 11
         grey doctor | grep -q 'accepts no new work.*inodes' || exit 12
         GREY_DATA=script grey run true 2>&1 | grep -q 'is a file' || exit 13",
        disk = disk.display(),
        binary = env!("CARGO_BIN_EXE_grey"),
    );
    succeeds_in_own_mounts(&script);
}

#[test]
fn node_ends_when_its_data_directory_is_moved() {
    let home = Home::new();
    let (data, moved) = (home.path("own"), home.path("moved"));
    let mut node =
        start(home.command(&["dev", "--listen", "127.0.0.1:0", "--data-dir", data.to_str().unwrap()]));
    // The node prints its address when it is ready.
    std::io::Read::read_exact(node.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    std::fs::rename(&data, moved).unwrap();
    let ran = finish(node);
    assert!(ran.status != 0 && ran.errors.contains("was removed or moved"), "{}", ran.errors);
}

#[test]
fn new_data_directory_keeps_the_files_of_its_owner() {
    let home = Home::new();
    for (number, file) in
        ["trees/2026/oak", "reserve", "tree.hashes", "lock", "notes"].into_iter().enumerate()
    {
        let data = home.path(&number.to_string());
        std::fs::create_dir_all(data.join(file).parent().unwrap()).unwrap();
        std::fs::write(data.join(file), "mine").unwrap();
        let grey =
            |arguments: &[&str]| home.grey(&[arguments, &["--data-dir", data.to_str().unwrap()]].concat());
        let listed = grey(&["job", "list"]);
        assert_eq!(grey(&["down"]).status, 0);
        assert_eq!(listed.errors.contains("Grey would overwrite"), file != "notes", "{}", listed.errors);
        assert_eq!(listed.status == 0, file == "notes", "{}", listed.errors);
        if number < 3 {
            let founded = grey(&["cluster", "init", "--name", "a", "--listen", "127.0.0.1:1"]);
            assert!(founded.errors.contains("Grey would overwrite"), "{}", founded.errors);
        }
        assert_eq!(std::fs::read(data.join(file)).unwrap(), b"mine", "{file}");
    }
}

#[test]
fn directory_of_a_local_cluster_becomes_no_server() {
    let home = Home::new();
    home.ok(&["run", "true"]);
    home.ok(&["down"]);
    let ran = home.grey(&["cluster", "init", "--name", "a", "--listen", "127.0.0.1:1"]);
    assert!(ran.status != 0 && ran.errors.contains("data directory of a local cluster"), "{}", ran.errors);
    assert!(home.grey(&["cluster", "root"]).text.contains("local"));
}

/// Runs a script that mounts a disk of its own.
fn succeeds_in_own_mounts(script: &str) {
    if !require("user-namespaces") {
        return;
    }
    let mut unshare = Command::new("unshare");
    unshare.args(["--mount", "--map-root-user", "sh", "-c", script]).stdin(Stdio::null());
    let ran = Ran::of(unshare.output().unwrap());
    assert_eq!(ran.status, 0, "{}{}", ran.text, ran.errors);
}

/// Starts the binary, and does not wait for it.
fn start(mut command: Command) -> std::process::Child {
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
fn run_ends_when_cluster_stops_and_its_task_is_cancelled_at_the_next_start() {
    // Given: a run whose task waits for a file.
    let home = Home::new();
    let gate = home.path("gate");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; echo done", gate.display());
    let run = home.command(&["run", "--", "sh", "-c", &script]);
    let run = start(run);
    wait_until("the task runs", || {
        home.get::<grey_api::TaskStatus>("/v1/tasks/t1").is_ok_and(|task| task.state == "running")
    });
    // When: the cluster is stopped. Then: the run ends, and says what becomes of its task.
    home.ok(&["down"]);
    let ran = finish(run);
    assert_eq!(ran.status, 125, "{}", ran.errors);
    assert!(ran.errors.contains("the local cluster stopped"), "{}", ran.errors);
    assert!(ran.errors.contains("t1 will not start again"), "{}", ran.errors);
    std::fs::write(&gate, "").unwrap();
    assert_eq!(home.json(&["task", "status", "t1"])["state"], "cancelled");
}

#[test]
fn concurrent_run_and_down_lose_no_job_and_do_not_hang() {
    let home = Home::new();
    let rounds: Vec<_> = (0..6)
        .map(|_| (start(home.command(&["run", "--", "true"])), start(home.command(&["down"]))))
        .collect();
    let mut accepted = 0;
    for (run, down) in rounds {
        let ran = finish(run);
        assert!(ran.status == 0 || ran.status == 125, "{}", ran.errors);
        accepted += u64::from(ran.errors.contains("(job j"));
        let ended = finish(down);
        assert_eq!(ended.status, 0, "{}", ended.errors);
    }
    // The next cluster completes every accepted job.
    let status = home.json(&["cluster", "status"]);
    let submitted = status["jobs_submitted"].as_u64().unwrap();
    assert!(submitted >= accepted, "{submitted} jobs are known, {accepted} were acknowledged");
    for number in 1..=submitted {
        home.ok(&["job", "wait", &format!("j{number}")]);
    }
}
