//! Tests the units of deploy/systemd as the manual describes them, under a systemd in namespaces of its
//! own. They need root, systemd and the tools that `tests/systemd/boot.sh` looks for.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use grey_testkit::{Ran, grey_binary, missing, require, wait_until};

/// Held by the running test. A crashed worker has to restart within its lease of a few seconds.
static TURN: Mutex<()> = Mutex::new(());

/// Exit status of `boot.sh` on a machine that lacks something.
const CANNOT: i32 = 77;

const CONFIG: &str = r#"
[server]
name = "grey1"
data_dir = "/var/lib/grey/server"
listen = "127.0.0.1:7654"
[worker]
name = "worker1"
data_dir = "/var/lib/grey/worker"
servers = ["127.0.0.1:7654"]
token_file = "/etc/grey/join.token"
"#;

/// A systemd with the units, and everything that it has started.
struct Machine {
    boot: Child,
    systemd: u32,
    environment: Vec<(&'static str, String)>,
    _place: tempfile::TempDir,
}

impl Machine {
    /// Boots a machine; `None` if this one does not allow it.
    fn boot() -> Option<Machine> {
        (require("root") && require("systemd")).then_some(())?;
        let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
        let place = tempfile::tempdir().unwrap();
        let mut boot = Command::new("unshare")
            .arg("--mount")
            .arg(here.join("tests/systemd/boot.sh"))
            .args([place.path(), grey_binary().as_ref(), &here.join("deploy/systemd")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // In a process group of its own, it can clean up even after a signal to the tests' group.
            .process_group(0)
            .spawn()
            .unwrap();
        let mut said = String::new();
        BufReader::new(boot.stdout.take().unwrap()).read_line(&mut said).unwrap();
        let Ok(systemd) = said.trim().parse() else {
            let mut why = String::new();
            boot.stderr.take().unwrap().read_to_string(&mut why).unwrap();
            assert_eq!(boot.wait().unwrap().code(), Some(CANNOT), "{why}");
            missing("systemd", &why);
            return None;
        };
        let machine = Machine { boot, systemd, environment: Vec::new(), _place: place };
        wait_until("it has booted", || machine.run("systemctl is-active multi-user.target").status == 0);
        Some(machine)
    }

    /// A machine with a cluster of a server and a worker, set up like an operator's.
    fn with_cluster() -> Option<(MutexGuard<'static, ()>, Machine)> {
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let mut machine = Machine::boot()?;
        std::fs::write(machine.file("/etc/grey/grey.toml"), CONFIG).unwrap();
        machine.done("install -d -o grey -g grey -m 700 /var/lib/grey");
        machine.done("runuser -u grey -- grey cluster init --config /etc/grey/grey.toml");
        machine.done("systemctl start grey-server");
        let token = std::fs::read_to_string(machine.file("/var/lib/grey/server/operator.token")).unwrap();
        machine.environment = vec![
            ("GREY_ADDR", "https://127.0.0.1:7654".to_owned()),
            ("GREY_CA", "/var/lib/grey/server/ca.pem".to_owned()),
            ("GREY_TOKEN", token.trim().to_owned()),
        ];
        machine.until_it_answers();
        machine.done("(umask 027; grey cluster token --role worker > /etc/grey/join.token)");
        machine.done("chgrp grey /etc/grey/join.token");
        machine.done("systemctl start grey-worker");
        wait_until("the worker is there", || machine.run("grey node list").text.contains("present"));
        Some((turn, machine))
    }

    fn until_it_answers(&self) {
        wait_until("the server answers", || self.run("grey cluster status").text.contains("leader 1"));
    }

    /// Path of a file of the machine, outside of its namespaces.
    fn file(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.systemd))
    }

    /// Runs a shell command on the machine.
    fn run(&self, line: &str) -> Ran {
        let mut command = Command::new("nsenter");
        command
            .args(["--target", &self.systemd.to_string(), "--mount", "--pid", "--uts", "--ipc", "--net"])
            .args(["--cgroup", "--root", "--wd", "sh", "-c", line])
            .env_clear()
            .env("PATH", "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin")
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null());
        Ran::of(command.output().unwrap())
    }

    /// Runs a shell command that must succeed. Returns its output.
    fn done(&self, line: &str) -> String {
        let ran = self.run(line);
        assert_eq!(ran.status, 0, "{line}: {}{}", ran.text, ran.errors);
        ran.text.trim().to_owned()
    }

    fn property(&self, unit: &str, name: &str) -> String {
        self.done(&format!("systemctl show {unit} --property {name} --value"))
    }

    /// Waits until a unit has another main process, and returns it.
    fn another_than(&self, unit: &str, before: &str) -> String {
        let mut now = String::new();
        wait_until("systemd has started it again", || {
            now = self.property(unit, "MainPID");
            now != "0" && now != before && self.property(unit, "ActiveState") == "active"
        });
        now
    }

    /// Submits a job of one task, and waits for its start. The task runs until a file exists.
    fn submit_patient(&self, name: &str) -> String {
        let script = format!(
            "echo begun; echo x >>/tmp/{name}.begun; while ! [ -e /tmp/{name}.go ]; do sleep 0.05; done; echo done"
        );
        let job = self.submit(name, &serde_json::json!([{ "name": name, "command": ["sh", "-c", script] }]));
        wait_until("it has begun", || self.file(&format!("/tmp/{name}.begun")).exists());
        job
    }

    fn submit(&self, name: &str, tasks: &serde_json::Value) -> String {
        let job = serde_json::json!({ "version": 1, "name": name, "task": tasks });
        std::fs::write(self.file(&format!("/tmp/{name}.json")), job.to_string()).unwrap();
        self.done(&format!("grey submit -q /tmp/{name}.json"))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in ["server", "worker"] {
                let log = std::fs::read_to_string(self.file(&format!("/var/log/grey/{node}")));
                eprintln!("== {node}\n{}", log.unwrap_or_default());
            }
        }
        drop(self.boot.stdin.take());
        drop(self.boot.wait());
    }
}

#[test]
fn systemd_units_are_valid_and_refused_node_is_not_restarted() {
    let Some(machine) = Machine::boot() else { return };
    let units = "/etc/grey-units/grey-server.service /etc/grey-units/grey-worker.service";
    let verified = machine.run(&format!("SYSTEMD_UNIT_PATH=/etc/grey-units systemd-analyze verify {units}"));
    // systemd before version 254 does not know this key, and ignores it.
    let complaints = verified.text + &verified.errors;
    let complaints: Vec<&str> =
        complaints.lines().filter(|line| !line.contains("Unknown key 'DelegateSubgroup'")).collect();
    assert_eq!((verified.status, complaints), (0, Vec::new()));
    let units = ["grey-server", "grey-worker"];
    let end_with = |status: u8| {
        for unit in units {
            let drop_in = format!("[Service]\nExecStart=\nExecStart=/bin/sh -c 'exit {status}'\n");
            let path = format!("/etc/grey-units/{unit}.service.d/ends.conf");
            std::fs::write(machine.file(&path), drop_in).unwrap();
            machine.done(&format!("systemctl daemon-reload; systemctl start {unit}"));
        }
    };
    end_with(3);
    for unit in units {
        wait_until("it has failed", || machine.property(unit, "ActiveState") == "failed");
        assert_eq!(machine.property(unit, "NRestarts"), "0", "{unit}");
    }
    // Other failures may be temporary, so the units restart without a limit. By default, systemd gives up after
    // 5 starts in 10 s.
    end_with(1);
    for unit in units {
        let restarts = || machine.property(unit, "NRestarts").parse::<u32>().unwrap();
        wait_until("it is started again and again", || restarts() > 6);
        machine.done(&format!("systemctl stop {unit}"));
    }
}

#[test]
fn tasks_survive_worker_restart_and_crash_under_systemd() {
    let Some((_turn, machine)) = Machine::with_cluster() else { return };
    let worker = |name| machine.property("grey-worker", name);
    for (name, act) in [
        ("restart", "systemctl restart grey-worker"),
        ("crash", "kill -KILL $(systemctl show grey-worker --property MainPID --value)"),
    ] {
        let (job, before) = (machine.submit_patient(name), worker("MainPID"));
        machine.done(act);
        machine.another_than("grey-worker", &before);
        std::fs::write(machine.file(&format!("/tmp/{name}.go")), "").unwrap();
        machine.done(&format!("grey job wait {job}"));
        assert_eq!(machine.done(&format!("grey job logs {job}")), "begun\ndone");
        let begun = std::fs::read_to_string(machine.file(&format!("/tmp/{name}.begun"))).unwrap();
        assert_eq!(begun, "x\n", "{name}: it was begun once");
    }
    assert_eq!(worker("NRestarts"), "1");
    // The kernel kills tasks like this when memory is out. The task fails, and the service continues.
    let before = worker("MainPID");
    assert_eq!(machine.run("grey run -- sh -c 'kill -KILL $$'").status, 137);
    assert_eq!(machine.done("grey run -- echo hello"), "hello");
    assert_eq!((worker("MainPID"), worker("ActiveState")), (before, "active".to_owned()));
    // A stopped worker leaves its tasks running until its lease ends. Then no process is left.
    let processes = || {
        let group = machine.file("/sys/fs/cgroup/system.slice/grey-worker.service/cgroup.procs");
        std::fs::read_to_string(group).map_or(0, |processes| processes.lines().count())
    };
    machine.submit_patient("left");
    machine.done("systemctl stop grey-worker");
    assert!(processes() > 0 && worker("Result") == "success");
    wait_until("nothing is left of it", || processes() == 0);
}

#[test]
fn server_restarts_under_systemd_and_acknowledged_tasks_end_once() {
    let Some((_turn, machine)) = Machine::with_cluster() else { return };
    let server = |name| machine.property("grey-server", name);
    let script = "sleep 0.02; echo $GREY_INDEX";
    let job = machine.submit(
        "load",
        &serde_json::json!([{ "name": "t", "each": { "range": "0..149" }, "command": ["sh", "-c", script] }]),
    );
    for act in ["systemctl restart grey-server", "systemctl kill --signal KILL --kill-whom main grey-server"]
    {
        let before = server("MainPID");
        machine.done(act);
        machine.another_than("grey-server", &before);
        machine.until_it_answers();
    }
    assert_eq!(server("NRestarts"), "1");
    machine.done(&format!("grey job wait {job}"));
    let said = machine.done(&format!("grey job logs {job}"));
    let mut said: Vec<u32> = said.lines().map(|line| line.parse().unwrap()).collect();
    said.sort_unstable();
    assert_eq!(said, (0..=149).collect::<Vec<u32>>());
    let begun = Instant::now();
    machine.done("systemctl stop grey-server");
    assert!(begun.elapsed() < Duration::from_secs(30), "it was not killed for its slowness");
    assert_eq!((server("Result"), server("ExecMainStatus")), ("success".to_owned(), "0".to_owned()));
    let log = std::fs::read_to_string(machine.file("/var/log/grey/server")).unwrap();
    // A binary that measures coverage cannot write its profile there, and says so at its end.
    let last = log.lines().rfind(|line| !line.is_empty() && !line.starts_with("LLVM Profile Error"));
    assert!(last.is_some_and(|last| last.ends_with("ended")), "{log}");
    machine.done("systemctl start grey-server");
    machine.until_it_answers();
    assert_eq!(machine.done("grey run -- echo back"), "back");
}

#[test]
fn cluster_up_runs_nodes_as_units_and_restarts_them_without_losing_a_task() {
    let Some(machine) = require("sshd").then(Machine::boot).flatten() else { return };
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let run = |line: &str| machine.done(&format!("export HOME=/root; cd; {line}"));
    run("rm -rf /etc/systemd/system .ssh .config/grey; ln -s /etc/grey-units /etc/systemd/system
        mkdir .ssh /run/sshd; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cd .ssh
        cp id_ed25519.pub authorized_keys; echo \"127.0.0.1 $(cat id_ed25519.pub)\" >known_hosts
        /usr/sbin/sshd -f /dev/null -h $PWD/id_ed25519 -oStrictModes=no -oListenAddress=127.0.0.1");
    wait_until("sshd answers", || machine.run("ssh 127.0.0.1 true").status == 0);
    assert!(!run("grey cluster up 127.0.0.1 2>&1").contains("will not survive"));
    let worker = "grey-cluster-127.0.0.1-worker";
    assert_eq!(run("ls /etc/systemd/system/multi-user.target.wants | grep -c grey-cluster"), "2");
    assert_eq!(run("grey run --no-defaults id -un"), "grey");

    let task = "echo run >>/tmp/runs; until [ -e /tmp/go ]; do sleep 0.1; done";
    run(&format!("grey run --no-defaults --detach sh -c '{task}'"));
    wait_until("it has begun", || machine.file("/tmp/runs").exists());
    let before = machine.property(worker, "MainPID");
    run("echo 'worker.labels.new = \"yes\"' >new.toml; grey cluster up --config new.toml");
    assert_ne!(machine.property(worker, "MainPID"), before);
    assert_eq!(run("touch /tmp/go; grey job wait >&2; cat /tmp/runs"), "run");

    // The unit lets the server write its backups, also to a directory that was created after its start.
    run("echo 'backup.to = \"/srv/all backups\"' >new.toml; grey cluster up --config new.toml");
    run("install -d -o grey -m 700 '/srv/all backups'; grey cluster up");
    wait_until("there is a backup", || machine.run("ls /srv/all*/*.snapshot").status == 0);
    run("rm -r /var/lib/grey-cluster/127.0.0.1/server");
    wait_until("the server has ended", || machine.run("HOME=/root grey cluster status").status != 0);
    run("grey cluster up --restore /srv/all*/*.snapshot 127.0.0.1");
    assert_eq!(run("grey task logs t1; grey run --no-defaults id -un"), "grey\ngrey");

    run("grey cluster down --delete-data");
    assert_eq!(run("ls /etc/grey-units | grep grey-cluster; pgrep -x grey; true"), "");
}
