//! Machines as people have them: shared home directories, proxies, rented machines and several sites.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use grey_testkit::RunsGrey;
use grey_testkit::hosts::{Hosts, PORT};
use grey_testkit::machine::within;
use grey_testkit::{Home, Ran, grey_binary, kill, repository, require, wait_until};
use serde_json::json;

/// One host's mount of a shared directory. Like NFS with `nolock`, it has no flags for renames, no `fallocate`, no
/// unnamed files and no attributes, keeps its locks to itself, and renames a file that is removed while it is open.
struct Mount(PathBuf, Child);

impl Mount {
    fn new(export: &Path, place: PathBuf) -> Mount {
        fs::create_dir(&place).unwrap();
        fs::write(export.join("mounted"), "").unwrap();
        let options = ["-f", "--xattr-none", "-o", "entry_timeout=0"];
        let daemon = Command::new("bindfs").args(options).arg(export).arg(&place).spawn().unwrap();
        let mount = Mount(place, daemon);
        wait_until("the directory is mounted", || mount.0.join("mounted").exists());
        mount
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).output());
        drop(self.1.kill());
        drop(self.1.wait());
    }
}

#[test]
fn one_home_on_nfs_serves_2_hosts_in_turn() {
    let Some(hosts) = Hosts::new(0).filter(|_| require("bindfs")) else { return };
    let (export, home) = (hosts.scratch(), Home::new());
    let _mounts = ["one", "two"].map(|host| Mount::new(&export, hosts.path(host)));
    let on = |host: &str, arguments: &[&str]| {
        let mut command = home.command(arguments);
        command.env("GREY_DATA", hosts.path(host).join("grey")).current_dir(hosts.path(host));
        let named = ["unshare", "--uts", "sh", "-c", r#"hostname "$0" && exec "$@""#, host];
        Ran::of(within(&named, &command).output().unwrap())
    };
    for (here, there) in [("one", "two"), ("two", "one")] {
        let script = "mkdir -p left/behind; seq 50000 > $GREY_OUT/file";
        let ran = on(here, &["run", "--out", "file", "--results", here, "--", "sh", "-ec", script]);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        assert_eq!(fs::read_to_string(export.join(here).join("file")).unwrap().lines().count(), 50_000);
        let refused = on(there, &["run", "--", "true"]);
        assert!(refused.errors.contains(&format!("in use on the host {here}")), "{refused:?}");
        assert_eq!(on(here, &["task", "wait", "t1"]).status, 0);
        assert_eq!(on(here, &["down"]).status, 0);
    }
}

#[test]
fn server_and_worker_on_nfs_survive_crashes_and_remove_files_that_were_open() {
    let Some(hosts) = Hosts::new(1).filter(|_| require("bindfs")) else { return };
    let _mounts = ["s1", "w1"].map(|node| Mount::new(&hosts.scratch(), hosts.path(node)));
    hosts.found(1);
    let task = hosts.start_long_task(json!({ "disconnect": "1h" }));
    let open = File::create(hosts.path("w1/attempts/t1-e1/work/open")).unwrap();
    let result = hosts.stored_result();
    let crash = |node| {
        hosts.stop(node, "KILL");
        hosts.start(node);
    };
    ["s1", "w1"].into_iter().for_each(crash);
    hosts.wait_for_workers(1);
    assert_eq!(task.finish(), 1);
    result.assert_whole();
    // The open file must not keep a worker from starting.
    crash("w1");
    hosts.random_file("input", 20_000_000);
    hosts.succeeds(&hosts.submit_reader("input", json!({})));
    drop(open);
    let resumes =
        "cd $GREY_STATE; test -e last/file || { mkdir new; seq 9 > new/file; mv new 1.done; exit 1; }";
    hosts.succeeds(&hosts.submit(resumes, json!({ "resume": true, "retries": 1 })));
    wait_until("only spare directories are left", || {
        hosts.ok(&["run", "--", "true"]);
        let mut left = fs::read_dir(hosts.path("w1/attempts")).unwrap();
        left.all(|entry| entry.unwrap().path().join("work").exists())
    });
    assert!(!hosts.log("w1").contains("not removed"));
    hosts.doctor_becomes_quiet();
}

/// A cluster with a proxy that has the manual's settings. Returns the proxy's address, too.
fn behind(proxy: &str, port: u16, workers: usize) -> Option<(Hosts, String)> {
    let hosts = Hosts::new(3).filter(|_| require(proxy) && require("openssl"))?;
    hosts.network.add_host("proxy");
    let (address, directory) = (hosts.network.address("proxy"), hosts.path("").display().to_string());
    let page = fs::read_to_string(repository().join("docs/operate/network.md")).unwrap();
    let block = page.split_once(&format!("```{proxy}\n")).unwrap().1.split_once("```").unwrap().0;
    let mut settings = block.replace("/etc/grey/", &directory);
    for (number, server) in (1..).zip(hosts.servers()) {
        hosts.set_variable(server, "GREY_CERTIFICATE_NAMES", &format!("grey.example.com,{address}"));
        settings = settings.replace(&format!("grey{number}:{PORT}"), &hosts.endpoint(server));
    }
    hosts.found(workers);
    let mut command = Command::new(format!("/usr/sbin/{proxy}"));
    if proxy == "nginx" {
        let certify = format!(
            "cd {directory}; openssl req -x509 -newkey ed25519 -nodes -subj /CN=proxy -keyout proxy.key -out proxy.pem \
             -addext subjectAltName=IP:{address} -addext basicConstraints=CA:FALSE"
        );
        hosts.network.shell("proxy", &certify);
        let paths =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path tmp;"));
        settings = format!("events {{}} http {{ access_log off; {} {settings} }}", paths.join(" "));
        command.args([
            "-p",
            &directory,
            "-e",
            "stderr",
            "-g",
            "daemon off; master_process off; pid nginx.pid;",
            "-c",
        ]);
    } else {
        command.args(["-n", "400", "-f"]);
    }
    fs::write(hosts.path("proxy.conf"), settings).unwrap();
    command.arg(hosts.path("proxy.conf"));
    hosts.spawn("proxy", command);
    let endpoint = format!("{address}:{port}");
    wait_until("the proxy listens", || TcpStream::connect(&endpoint).is_ok());
    Some((hosts, endpoint))
}

fn commands_pass_while_a_follower_is_silent(proxy: &str, port: u16, root: &str) {
    let Some((hosts, endpoint)) = behind(proxy, port, 1) else { return };
    let run = || {
        hosts.random_file("input", 2_000_000);
        let mut command = hosts.command(&["run", "--in", "input", "--", "wc", "-c", "input"]);
        command.env("GREY_ADDR", format!("https://{endpoint}")).env("GREY_CA", hosts.path(root));
        let ran = Ran::of(within(&["timeout", "--signal=KILL", "40s"], &command).output().unwrap());
        assert_eq!((ran.status, ran.text.as_str()), (0, "2000000 input\n"), "{}", ran.errors);
    };
    (0..3).for_each(|_| run());
    let follower = hosts.followers()[0];
    hosts.network.mute(follower);
    (0..4).for_each(|_| run());
    hosts.doctor_names("server_lost", follower);
    hosts.network.heal();
    hosts.doctor_becomes_quiet();
}

#[test]
fn commands_pass_haproxy_while_a_follower_is_silent() {
    commands_pass_while_a_follower_is_silent("haproxy", PORT, "ca.pem");
}

#[test]
fn commands_pass_nginx_while_a_follower_is_silent() {
    commands_pass_while_a_follower_is_silent("nginx", 443, "proxy.pem");
}

#[test]
fn worker_that_reaches_only_the_proxy_works_and_is_not_ready_without_it() {
    let Some((hosts, endpoint)) = behind("haproxy", PORT, 0) else { return };
    hosts.network.add_host("w1");
    hosts.network.cut("w1", &hosts.servers());
    hosts.add_worker("w1", &["--join", &endpoint]);
    let times_ready = || hosts.log("w1").matches(" ready ").count();
    wait_until("the worker is ready", || times_ready() == 1);
    hosts.ok(&["run", "--api-access", "--", "@grey", "job", "list"]);
    hosts.random_file("input", 2_000_000);
    hosts.succeeds(&hosts.submit_reader("input", json!({})));
    let task = hosts.start_long_task(json!({ "disconnect": "1h" }));
    // Meanwhile the long task gets its tolerance.
    hosts.stored_result();
    ["proxy", "w1"].iter().for_each(|host| hosts.stop(host, "KILL"));
    hosts.start("w1");
    wait_until("the worker warns", || {
        hosts.log("w1").rsplit(" ready ").next().unwrap().contains("no leader has accepted")
    });
    assert_eq!(times_ready(), 1);
    hosts.doctor_names("worker_lost", "w1");
    hosts.start("proxy");
    assert_eq!(task.finish(), 1);
    wait_until("the worker is ready again", || times_ready() == 2);
    hosts.network.heal();
    hosts.doctor_becomes_quiet();
}

/// Starts an autoscaler whose only machine is the host `m1`. Its `stop` succeeds once the file `off` exists.
fn autoscale(hosts: &Hosts, keys: &str) {
    hosts.network.add_host("m1");
    let boot = hosts.network.enter("m1", Command::new("setsid").args(["--fork", "sh"]));
    let start: Vec<_> = [boot.get_program()].into_iter().chain(boot.get_args()).collect();
    let pool = format!(
        "[pool]\nname = 'rented'\ncpus = 1\nmemory = '1GiB'\nmax = 1\nworker = ['{}', 'worker']\nstart = {start:?}\n\
         stop = ['test', '-e', 'off']\n{keys}",
        grey_binary()
    );
    fs::write(hosts.path("pools.toml"), pool).unwrap();
    let mut command = hosts.command(&["autoscale", "--config", "pools.toml"]);
    command.env("TMPDIR", hosts.path("")).env("CUDA_VISIBLE_DEVICES", "");
    hosts.spawn("scaler", command);
}

#[test]
fn rented_worker_restarts_after_a_crash_and_delivers_its_task() {
    let Some(hosts) = Hosts::up(1, 0) else { return };
    autoscale(&hosts, "time = '1h'");
    let task = hosts.start_long_task(json!({ "disconnect": "6h" }));
    // Meanwhile the long task gets its tolerance.
    hosts.stored_result();
    let worker = hosts.network.shell("m1", &format!("cat {}", hosts.path("grey.*/lock").display()));
    kill(worker.trim().parse().unwrap(), "KILL");
    assert_eq!(task.finish(), 1);
    hosts.doctor_becomes_quiet();
}

#[test]
fn vanished_machine_is_declared_off_only_after_its_stop() {
    let Some(hosts) = Hosts::up(1, 0) else { return };
    autoscale(&hosts, "lost_timeout = '2s'");
    let task = hosts.start_long_task(json!({ "disconnect": "6h" }));
    // This worker would take the task at once.
    hosts.add_worker("w1", &[]);
    hosts.wait_for_workers(2);
    hosts.network.pull_cable("m1");
    wait_until("the first stop fails", || hosts.log("scaler").contains("is not stopped yet"));
    hosts.doctor_names("worker_lost", "rented-");
    assert_eq!(hosts.try_json(&["task", "status", "t1"]).unwrap_or_default()["attempt"], 1);
    hosts.power_off("m1");
    hosts.network.plug_in("m1");
    fs::write(hosts.path("off"), "").unwrap();
    assert_eq!(task.finish(), 2);
    wait_until("its place in the pool is free", || hosts.log("scaler").contains("is stopped"));
    hosts.doctor_becomes_quiet();
}

#[test]
fn pool_without_its_gpu_rents_only_for_tasks_that_need_none() {
    let Some(hosts) = Hosts::up(1, 0) else { return };
    fs::write(hosts.path("off"), "").unwrap();
    hosts.submit("true", json!({ "gpu": 1 }));
    autoscale(&hosts, "devices = { gpu = 1 }\nidle = '5s'");
    hosts.doctor_names("pool_failing", "0 of 1 gpu");
    wait_until("the idle machine is stopped", || hosts.log("scaler").contains("is stopped"));
    // In 5 rounds, the autoscaler must do nothing.
    std::thread::sleep(Duration::from_secs(10));
    assert_eq!(hosts.log("scaler").matches("is starting").count(), 1);
    hosts.ok(&["run", "--", "true"]);
    hosts.stop("scaler", "KILL");
    autoscale(&hosts, "");
    hosts.doctor_becomes_quiet();
}

#[test]
fn gang_stays_at_1_site_and_gets_the_present_addresses() {
    let Some(hosts) = Hosts::up(1, 0) else { return };
    for (count, (worker, site)) in (1..).zip([("w1", "lab"), ("w2", "cloud"), ("w3", "lab")]) {
        hosts.add_worker(worker, &["--cpus", "1", "--label", &format!("grey.site={site}")]);
        hosts.wait_for_workers(count);
    }
    let [old, other] = ["w1", "w3"].map(|worker| hosts.network.address(worker));
    let assert_gang_is_at = |address: &str| {
        let said = hosts.ok(&["run", "--gang", "2", "--cpu", "1", "--", "printenv", "GREY_GANG_HOSTS"]);
        assert!([format!("{address},{other}\n"), format!("{other},{address}\n")].contains(&said), "{said}");
    };
    hosts.submit("true", json!({ "gang": 3, "cpu": 1 }));
    assert!(hosts.ok(&["task", "explain", "t1"]).contains("no site fits them all"));
    assert_gang_is_at(&old);
    let new = format!("{}.200", old.rsplit_once('.').unwrap().0);
    hosts.network.shell("w1", &format!("ip addr del {old}/24 dev eth0; ip addr add {new}/24 dev eth0"));
    wait_until("the cluster knows the new address", || hosts.status()["workers"][0]["address"] == new);
    assert_gang_is_at(&new);
    hosts.doctor_becomes_quiet();
}
