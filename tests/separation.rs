//! Tasks of people who are neither operators nor mapped users, on workers with the default configuration.
//!
//! Everything that a task tries to reach belongs to the test.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::machine::within;
use grey_testkit::{Ran, grey_binary, missing, require, wait_until};
use serde_json::Value;

/// The user of a worker without root. It has no account.
const ORDINARY: u32 = 64_998;

/// A cluster with the tenants `ada` and `bob`, and a machine for its worker.
struct Host {
    cluster: TestCluster,
    /// It lies outside of the temporary directories, which a separated task does not see anyway.
    files: tempfile::TempDir,
    uid: u32,
    ada: String,
    bob: String,
}

impl Host {
    /// Without a worker. `uid` is the user of that worker.
    fn of(cluster: TestCluster, uid: u32) -> Host {
        let files = tempfile::Builder::new().prefix("grey-test-").tempdir_in("/opt").unwrap();
        fs::set_permissions(files.path(), Permissions::from_mode(0o755)).unwrap();
        let [ada, bob] = ["ada", "bob"].map(|name| {
            cluster.ok(&["tenant", "create", name]);
            let created = cluster.json(&["token", "create", name, "--role", "submitter", "--tenant", name]);
            created["token"].as_str().unwrap().to_owned()
        });
        let host = Host { cluster, files, uid, ada, bob };
        for name in ["", "home", "data", "of-ada"] {
            fs::create_dir_all(host.path(name)).unwrap();
            chown(host.path(name), Some(uid), Some(uid)).unwrap();
        }
        // The user cannot reach the tested binary. In its home, tasks cannot either, unless Grey shows it.
        if fs::hard_link(grey_binary(), host.path("home/grey")).is_err() {
            fs::copy(grey_binary(), host.path("home/grey")).unwrap();
        }
        host
    }

    fn with_worker(uid: u32) -> Option<Host> {
        if !require("root") || !require("user-namespaces") || !require("python3") {
            return None;
        }
        let host = Host::of(TestCluster::founded(1), uid);
        let mounts =
            format!("[worker.mounts]\nown = {{ path = {:?}, tenants = ['ada'] }}\n", host.path("of-ada"));
        host.start_worker("w1", &[], &["--config", &host.write("worker.toml", &mounts)]);
        Some(host)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// A command of the worker's account. `restrictions` are further options of `setpriv`.
    fn as_account(&self, restrictions: &[&str], arguments: &[&str]) -> Command {
        let uid = self.uid.to_string();
        let words = [&["setpriv", "--reuid", &uid, "--regid", &uid, "--clear-groups"], restrictions].concat();
        let mut command = within(&words, &self.cluster.command_of(&self.path("home/grey"), arguments));
        command.current_dir("/").env("HOME", self.path("home"));
        for name in [
            "GREY_TRUSTED_SUBMITTERS",
            "GREY_ADDR",
            "GREY_TOKEN",
            "GREY_CA",
            "XDG_CONFIG_HOME",
            "XDG_CACHE_HOME",
        ] {
            command.env_remove(name);
        }
        command
    }

    fn start_worker(&self, name: &str, restrictions: &[&str], options: &[&str]) {
        let before = self.cluster.workers();
        let mut worker =
            self.as_account(restrictions, &[&["worker", "--name", name, "--cpus", "4"], options].concat());
        worker.env("GREY_DATA", self.path(name));
        worker.env("GREY_JOIN", self.cluster.join());
        worker.env("GREY_JOIN_TOKEN", self.cluster.token("worker"));
        self.cluster.spawn(name, worker);
        wait_until("the worker is there", || self.cluster.workers() > before);
    }

    /// Writes a file of the account that everybody may read, so that only separation protects it.
    fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        chown(&path, Some(self.uid), Some(self.uid)).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn grey(&self, token: &str, arguments: &[&str]) -> Ran {
        Ran::of(self.cluster.command(arguments).env("GREY_TOKEN", token).output().unwrap())
    }

    fn text(&self, token: &str, arguments: &[&str]) -> String {
        let ran = self.grey(token, arguments);
        assert_eq!(ran.status, 0, "{arguments:?}: {}{}", ran.text, ran.errors);
        ran.text
    }

    fn operate(&self, arguments: &[&str]) -> Ran {
        let ran = self.cluster.grey(arguments);
        assert_eq!(ran.status, 0, "{arguments:?}: {}", ran.errors);
        ran
    }

    /// Whether a script succeeds in a task of Bob.
    fn bob_can(&self, script: &str) -> bool {
        let script = format!("if ({script}) >/dev/null 2>&1; then echo yes; else echo no; fi");
        self.text(&self.bob, &["run", "--", "sh", "-c", &script]) == "yes\n"
    }
}

/// A script that connects to an address, as Python writes it.
fn connect(family: &str, address: &str) -> String {
    format!("python3 -c 'import socket; socket.socket(socket.{family}).connect({address})'")
}

fn listen(path: &Path) -> UnixListener {
    let listener = UnixListener::bind(path).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o777)).unwrap();
    listener
}

fn stranger_reaches_nothing_private(host: &Host) {
    let top = host.files.path().display();
    fs::write(host.cluster.path("patients.csv"), "CANARY\n").unwrap();
    let holds =
        "for place in /tmp /var/tmp /dev/shm; do cp patients.csv $place/of-ada; done; echo ready; sleep 600";
    let task = host.text(&host.ada, &["run", "--detach", "--in", "patients.csv", "--", "sh", "-c", holds]);
    let task = task.trim();
    wait_until("Ada's task runs", || host.grey(&host.ada, &["task", "logs", task]).text == "ready\n");
    // Another node of the same account, whose directory only that node knows.
    for command in [&["run", "true"][..], &["down"]] {
        let other = host.path("other");
        let arguments = [&["--data-dir", other.to_str().unwrap()], command].concat();
        assert!(host.as_account(&[], &arguments).output().unwrap().status.success());
    }
    let key = host.write("home/id_ed25519", "CANARY\n");
    let granted = host.write("of-ada/data.csv", "CANARY\n");
    assert_eq!(host.text(&host.ada, &["run", "--", "cat", &granted]), "CANARY\n");
    let _agent = listen(&host.path("home/agent.sock"));

    // An operator's task shows that these attempts would succeed without separation.
    let search = format!("grep -rls CANARY {top}/w1/attempts");
    host.operate(&[
        "run",
        "--",
        "sh",
        "-ec",
        &format!("{search}; cat {key} {top}/w1/node.key; ls {top}/other"),
    ]);
    let of_other = format!("ls {top}/other | grep .");
    wait_until("the worker has seen the other node", || !host.bob_can(&of_other));
    let attempts = [
        search,
        format!("cat {top}/w1/node.key"),
        format!("cat {key}"),
        format!("cat {granted}"),
        format!("touch {top}/home/planted"),
        format!("touch {top}/data/planted"),
        format!("touch {top}/w1/planted"),
        "cat /tmp/of-ada || cat /var/tmp/of-ada || cat /dev/shm/of-ada".to_owned(),
        "grep -l 'slee[p].600' /proc/[0-9]*/cmdline".to_owned(),
        "ls /proc/1/root/ || ls /proc/1/cwd/ || cat /proc/1/environ".to_owned(),
        format!("unshare -Urm sh -c 'umount -l {top}/home; cat {key}'"),
        format!("unshare -Urm sh -c 'mount -o remount,bind,rw /; touch {top}/data/planted'"),
        connect("AF_UNIX", &format!("\"{top}/home/agent.sock\"")),
    ];
    let reached: Vec<&String> = attempts.iter().filter(|attempt| host.bob_can(attempt)).collect();
    assert!(reached.is_empty(), "{reached:#?}");
    assert!(!Path::new("/tmp/of-ada").exists() && !Path::new("/dev/shm/of-ada").exists());

    // A program that its owner starts in the task has the task's view.
    let inside = format!("cat /tmp/of-ada; cat {key} 2>/dev/null; true");
    assert_eq!(host.text(&host.ada, &["task", "exec", task, "--", "sh", "-c", &inside]), "CANARY\n");
    host.text(&host.ada, &["cancel", task]);
}

fn stranger_keeps_programs_data_and_network(host: &Host) {
    let data = host.write("data/public.csv", "1\n");
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = service.local_addr().unwrap().port();
    let uses = [
        format!("cat {data}"),
        "touch a $GREY_OUT/a $TMPDIR/a /tmp/b /var/tmp/c /dev/shm/d $HOME/e".to_owned(),
        "test $(id -un) = task && test -w $(getent passwd $(id -u) | cut -d: -f6)".to_owned(),
        "python3 -c 'import getpass, multiprocessing, os; getpass.getuser(); multiprocessing.Lock(); os.openpty()'"
            .to_owned(),
        "test $(ulimit -f) = unlimited".to_owned(),
        connect("AF_INET", &format!("(\"127.0.0.1\", {port})")),
    ];
    let failed: Vec<&String> = uses.iter().filter(|script| !host.bob_can(script)).collect();
    assert!(failed.is_empty(), "{failed:#?}");

    let cached =
        ["run", "--cache", "--", "sh", "-c", "id -un >/tmp/a; cat /tmp/a /proc/sys/kernel/random/uuid"];
    assert_eq!(host.text(&host.bob, &cached), host.text(&host.bob, &cached));
    fs::write(host.cluster.path("secrets.env"), "KEY=value\n").unwrap();
    fs::write(host.cluster.path("typed"), "input\n").unwrap();
    let with_inputs =
        ["run", "--env-file", "secrets.env", "--stdin", "typed", "--", "sh", "-c", "cat; test $KEY = value"];
    assert_eq!(host.text(&host.bob, &with_inputs), "input\n");
    let with_downloads =
        |script| host.text(&host.bob, &["run", "--download-cache", "--", "sh", "-c", script]);
    with_downloads("echo model >~/.cache/model && echo login >$HF_TOKEN_PATH");
    with_downloads("mkdir ~/.cache/tool && echo login >~/.cache/tool/token && chmod a-w ~/.cache/tool");
    with_downloads("test ! -e ~/.cache/tool/token");
    assert_eq!(with_downloads("cat ~/.cache/model"), "model\n");

    // Its files would be lost.
    let refused = host.grey(&host.bob, &["run", "--workdir", "/tmp", "--", "true"]);
    assert!(refused.status == 125 && refused.errors.contains("grey user map"), "{}", refused.errors);
}

fn network_rule_holds_below_full(host: &Host) {
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let to_worker = connect("AF_INET", &format!("(\"127.0.0.1\", {})", service.local_addr().unwrap().port()));
    let own_port = "python3 -c 'import socket; s = socket.create_server((\"127.0.0.1\", 0)); \
                    socket.create_connection(s.getsockname())'";
    host.operate(&["tenant", "network", "bob", "none"]);
    assert!(!host.bob_can(&to_worker) && host.bob_can(own_port));
    assert_ne!(host.cluster.grey(&["run", "--tenant", "bob", "--", "sh", "-c", &to_worker]).status, 0);
    for needs_nodes in ["--gang=2", "--api-access"] {
        let ran = host.grey(&host.bob, &["run", needs_nodes, "--", "true"]);
        assert!(ran.status == 125 && ran.errors.contains("grey tenant network bob host"), "{}", ran.errors);
    }

    // Without root, the gateway depends on the permissions of /dev/net/tun.
    if host.uid == 0 {
        host.operate(&["tenant", "network", "bob", "internet"]);
        assert!(!host.bob_can(&to_worker) && host.bob_can("grep grey0 /proc/net/dev"));
    }
    host.operate(&["tenant", "network", "bob", "default"]);
    assert!(host.bob_can(&to_worker));
}

fn members_of_a_gang_reach_each_other(host: &Host) {
    let script = "import os, socket, time
address = (os.environ['MASTER_ADDR'], int(os.environ['MASTER_PORT']))
if os.environ['RANK'] == '0':
    print(socket.create_server(('', address[1])).accept()[0].recv(9).decode())
else:
    while (member := socket.socket()).connect_ex(address):
        time.sleep(0.05)
    member.send(b'met')";
    let said =
        host.text(&host.bob, &["run", "--gang", "2", "--timeout", "60s", "--", "python3", "-c", script]);
    assert!(said.contains("met"), "{said}");
}

#[test]
fn root_worker_runs_strangers_as_the_users_of_their_tenants() {
    let Some(host) = Host::with_worker(0) else { return };
    let uids = [&host.ada, &host.bob].map(|token| host.text(token, &["run", "--", "id", "-u"]));
    assert!(uids[0] != uids[1] && !uids.contains(&"0\n".to_owned()), "{uids:?}");
    assert_eq!(host.operate(&["run", "--", "id", "-u"]).text, "0\n");
    stranger_reaches_nothing_private(&host);
    stranger_keeps_programs_data_and_network(&host);
    network_rule_holds_below_full(&host);
    members_of_a_gang_reach_each_other(&host);

    // A hit is confirmed with the rights of the task, and not with those of the worker.
    let read = format!("cat {}; true", host.write("data/read.csv", "1\n"));
    let cached = ["run", "--cache", "--", "sh", "-c", &read];
    assert_eq!(host.text(&host.bob, &cached), "1\n");
    fs::set_permissions(host.path("data"), Permissions::from_mode(0o700)).unwrap();
    assert_eq!(host.text(&host.bob, &cached), "");

    // The operator's rights do not go to the author of a job that the operator starts again.
    let job =
        host.text(&host.bob, &["run", "--json", "--", "sh", "-c", "test $(id -u) = 0 || exit 0; exit 1"]);
    let job: Value = serde_json::from_str(&job).unwrap();
    host.operate(&["job", "rerun", job["job"].as_str().unwrap(), "--all", "--wait"]);

    // Nor do they go to somebody who starts the operator's schedule, and then owns its job.
    let create =
        ["schedule", "create", "yearly", "--tenant", "bob", "--cron", "0 0 1 7 *", "--overlap", "allow"];
    host.operate(&[&create[..], &["--", "sh", "-c", "test $(id -u) != 0"]].concat());
    let job = host.text(&host.bob, &["schedule", "run", "yearly", "-o", "name"]);
    host.text(&host.bob, &["job", "wait", job.trim()]);
}

#[test]
fn worker_without_root_or_cgroups_hides_its_account_from_strangers() {
    let Some(host) = Host::with_worker(ORDINARY) else { return };
    stranger_reaches_nothing_private(&host);
    stranger_keeps_programs_data_and_network(&host);
    network_rule_holds_below_full(&host);
    members_of_a_gang_reach_each_other(&host);

    // A service would take the task for the account, wherever its socket lies.
    let _elsewhere = listen(&host.path("data/service.sock"));
    let to_service = connect("AF_UNIX", &format!("{:?}", host.path("data/service.sock")));
    host.operate(&["run", "--", "sh", "-c", &to_service]);
    wait_until("the worker has seen the socket", || !host.bob_can(&to_service));

    // The task owns the file with its notes, but the worker describes no hidden file for it.
    let forger = format!(
        "test -e {0}/data/of-forger; sed -i s,data/of-forger,home/id_ed2551, ../reads",
        host.files.path().display()
    );
    let forged = host.grey(&host.bob, &["run", "--cache", "--", "sh", "-c", &forger]);
    assert!(forged.errors.contains("a file that it cannot have read"), "{}", forged.errors);

    let name = format!("grey-test-{}", std::process::id());
    let _abstract = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let to_abstract = connect("AF_UNIX", &format!("\"\\0{name}\""));
    host.operate(&["run", "--", "sh", "-c", &to_abstract]);
    let version = "import ctypes; exit(ctypes.CDLL(None).syscall(444, 0, 0, 1) < 6)";
    if Command::new("python3").args(["-c", version]).status().unwrap().success() {
        assert!(!host.bob_can(&to_abstract));
    } else {
        missing("landlock-scopes", "Landlock cannot restrict abstract sockets here");
    }

    // A minimum level that this worker lacks would stop all work.
    let set = host.operate(&["cluster", "isolation", "full"]);
    assert!(set.errors.contains("no worker enforces more than `pid-namespace`"), "{}", set.errors);
    let conditions = || host.cluster.grey(&["cluster", "status", "--json"]).text;
    assert!(conditions().contains("isolation_unavailable"));
    assert!(!host.operate(&["cluster", "isolation", "none"]).errors.contains("no worker"));
    assert!(host.operate(&["tenant", "isolation", "bob", "limits"]).errors.contains("the tenant bob"));
    host.operate(&["tenant", "isolation", "bob", "none"]);
    assert!(!conditions().contains("isolation_unavailable") && !conditions().contains("tenants_unisolated"));
}

#[test]
fn upgrade_lists_its_changes_and_strangers_then_wait_for_a_worker_that_separates_or_trusts() {
    if !require("root") {
        return;
    }
    let cluster = TestCluster::new(1);
    cluster.set_limit(Some(37));
    cluster.init();
    let host = Host::of(cluster.led(), 0);
    let in_container = ["--bounding-set=-sys_admin"];
    host.start_worker("w1", &in_container, &[]);
    assert_eq!(host.text(&host.bob, &["run", "--", "id", "-u"]), "0\n");
    fs::write(host.cluster.path("yearly.toml"), "version = 2\n[[task]]\ncommand = ['id', '-u']\n").unwrap();
    let create = ["schedule", "create", "yearly", "--cron", "0 0 1 7 *", "yearly.toml"];
    host.text(&host.bob, &create);
    host.operate(&create);
    host.operate(&["tenant", "network", "ada", "none"]);

    host.cluster.terminate("s1");
    host.cluster.set_limit(None);
    host.cluster.start_server("s1");
    let listed = || host.cluster.grey(&["cluster", "upgrade", "--dry-run"]).text;
    wait_until("the server understands the next level", || listed().contains("feature level 38"));
    for expected in ["are separated", "will get no such tasks: w1", "the tenants ada"] {
        assert!(listed().contains(expected), "{}", listed());
    }
    assert!(host.operate(&["cluster", "upgrade"]).errors.contains("will get no such tasks: w1"));

    // Schedules from before the upgrade follow their authors.
    let start = ["schedule", "run", "yearly", "-o", "name"];
    host.operate(&["job", "wait", host.operate(&start).text.trim()]);
    let job = host.text(&host.bob, &start);
    let task = host.text(&host.bob, &["task", "list", "--job", job.trim(), "-o", "name"]);
    let reason = host.text(&host.bob, &["task", "explain", task.trim()]);
    assert!(reason.contains("user namespaces") && reason.contains("trusted_submitters = true"), "{reason}");

    assert!(host.cluster.grey(&["cluster", "status", "--json"]).text.contains("isolation_unavailable"));

    host.start_worker("w2", &in_container, &["--trusted-submitters"]);
    host.text(&host.bob, &["job", "wait", job.trim()]);
    assert!(host.cluster.grey(&["cluster", "status", "--json"]).text.contains("tenants_unisolated"));
    // No worker can hold a task to the rule, so it does not start.
    let task = host.text(&host.ada, &["run", "--detach", "--", "true"]);
    let reason = host.text(&host.ada, &["task", "explain", task.trim()]);
    assert!(reason.contains("network rule `none`"), "{reason}");
}

#[test]
fn configuration_refuses_a_mount_that_would_show_a_hidden_path() {
    let home = grey_testkit::Home::new();
    let text = "[worker]\ndata_dir = '/var/lib/w'\nhide = ['/srv/a/keys']\nmounts.a = { path = '/srv/a' }\n";
    fs::write(home.path("grey.toml"), text).unwrap();
    let checked = home.grey(&["config", "check", "grey.toml"]);
    assert!(checked.status != 0 && checked.errors.contains("lies in the mount `a`"), "{}", checked.errors);
}
