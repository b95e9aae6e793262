//! A cluster with default settings, whose nodes each have a host of their own. The test's thread is on the operator's
//! host, and nothing has a way to this machine's network.

mod work;

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use grey_api::{Client, Trust};
use serde_json::Value;

pub use self::work::{LongTask, StoredResult};
use crate::bucket::TestBucket;
use crate::machine::within;
use crate::network::{Network, Visit};
use crate::poll::comes_true;
use crate::runs_grey::RunsGrey;
use crate::{Home, Ran, kill, metrics, require, wait_until};

pub const PORT: u16 = 7654;
pub const METRICS_PORT: u16 = 7655;
pub const OPERATOR: &str = "op";
/// The host of the bucket.
pub const STORE: &str = "store";
/// A command of the operator that takes longer hangs.
const COMMAND_TIMEOUT: &str = "240s";
/// The lines of each log that a failed test prints.
const LOG_LINES: usize = 40;

pub struct Hosts {
    _visit: Visit,
    pub network: Network,
    home: Home,
    servers: Vec<String>,
    /// The command of each host's node.
    commands: Mutex<BTreeMap<String, Command>>,
    running: Mutex<BTreeMap<String, Child>>,
    variables: Mutex<BTreeMap<String, BTreeMap<String, String>>>,
    disks: Mutex<Vec<PathBuf>>,
    /// Tests measure times and count elections, so they take turns.
    _turn: MutexGuard<'static, ()>,
}

impl Hosts {
    /// Hosts for the servers `s1` and so on, on which nothing runs yet. `None` if this machine cannot make them.
    pub fn new(servers: usize) -> Option<Hosts> {
        static TURN: Mutex<()> = Mutex::new(());
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let (network, home) = (Network::isolated()?, Home::new());
        // Tasks may run as other users.
        std::fs::set_permissions(home.path(""), PermissionsExt::from_mode(0o755)).unwrap();
        let servers: Vec<String> = (1..=servers).map(|number| format!("s{number}")).collect();
        servers.iter().for_each(|server| network.add_host(server));
        network.add_host(OPERATOR);
        Some(Hosts {
            _visit: network.visit(OPERATOR),
            network,
            home,
            servers,
            commands: Mutex::default(),
            running: Mutex::default(),
            variables: Mutex::default(),
            disks: Mutex::default(),
            _turn: turn,
        })
    }

    /// A running cluster with the workers `w1` and so on.
    pub fn up(servers: usize, workers: usize) -> Option<Hosts> {
        let hosts = Hosts::new(servers)?;
        hosts.found(workers);
        Some(hosts)
    }

    /// Founds the cluster, and waits until all nodes take part.
    pub fn found(&self, workers: usize) {
        let init = self.node_command("s1", &["cluster", "init", "--advertise", &self.endpoint("s1")]);
        let ran = Ran::of(self.on("s1", &init).output().unwrap());
        assert_eq!(ran.status, 0, "{}", ran.errors);
        for name in ["ca.pem", "operator.token", "root.key"] {
            std::fs::copy(self.path("s1").join(name), self.path(name)).unwrap();
        }
        for (voters, server) in (1..).zip(&self.servers) {
            let mut command = self.node_command(server, &["server", "--advertise", &self.endpoint(server)]);
            if voters > 1 {
                self.invite("server", &mut command);
            }
            self.spawn(server, command);
            wait_until("the server votes", || {
                self.status()["voters"].as_array().map(Vec::len) == Some(voters)
            });
        }
        (1..=workers).for_each(|number| self.add_worker(&format!("w{number}"), &[]));
        self.wait_for_workers(workers);
    }

    fn node_command(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = self.home.command(arguments);
        command.args(["--name", name]).env("GREY_DATA", self.path(name));
        command.env("GREY_METRICS_LISTEN", format!("0.0.0.0:{METRICS_PORT}"));
        command
    }

    fn invite(&self, role: &str, command: &mut Command) {
        let servers: Vec<String> = self.servers.iter().map(|server| self.endpoint(server)).collect();
        let token = self.ok(&["cluster", "token", "--role", role]);
        command.env("GREY_JOIN", servers.join(",")).env("GREY_JOIN_TOKEN", token.trim());
    }

    /// Starts a worker on a host of its name, and does not wait for it.
    pub fn add_worker(&self, name: &str, flags: &[&str]) {
        let mut command = self.node_command(name, &["worker", "--label", &format!("host={name}")]);
        self.invite("worker", command.args(flags));
        self.spawn(name, command);
    }

    pub fn wait_for_workers(&self, count: usize) {
        wait_until("the workers are present", || {
            let status = self.status();
            let workers = status["workers"].as_array().into_iter().flatten();
            workers.filter(|worker| worker["presence"] == "present").count() == count
        });
    }

    /// Starts a store on the host [`STORE`]. Servers that start later keep their files in it.
    pub fn add_bucket(&self) -> Option<TestBucket> {
        self.network.add_host(STORE);
        let _there = self.network.visit(STORE);
        let bucket = TestBucket::start()?;
        self.network.publish(STORE, bucket.switch().ports()[0]);
        for (name, value) in bucket.variables("content") {
            let value = value.replace("127.0.0.1", &self.network.address(STORE));
            self.servers.iter().for_each(|server| self.set_variable(server, name, &value));
        }
        Some(bucket)
    }

    /// Gives a node that starts later a disk of this size.
    pub fn add_disk(&self, node: &str, bytes: u64) {
        let path = self.path(node);
        std::fs::create_dir(&path).unwrap();
        self.network
            .shell(OPERATOR, &format!("mount -t tmpfs -o size={bytes},mode=700 none '{}'", path.display()));
        self.disks.lock().unwrap().push(path);
    }

    /// Sets a variable for the programs that start on a host later.
    pub fn set_variable(&self, host: &str, name: &str, value: &str) {
        let mut variables = self.variables.lock().unwrap();
        variables.entry(host.to_owned()).or_default().insert(name.to_owned(), value.to_owned());
    }

    /// Gives programs that start on these hosts later a wall clock that `set_clock` can move.
    #[must_use]
    pub fn add_clocks(&self, hosts: &[&str]) -> bool {
        let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        for host in hosts {
            self.set_clock(host, 0);
            for (name, value) in [
                ("LD_PRELOAD", library.as_str()),
                ("FAKETIME_TIMESTAMP_FILE", self.path(&format!("{host}.clock")).to_str().unwrap()),
                ("FAKETIME_CACHE_DURATION", "1"),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
                ("NO_FAKE_STAT", "1"),
            ] {
                self.set_variable(host, name, value);
            }
        }
        require("libfaketime")
    }

    /// Sets a host's clock to the true time plus so many seconds. Running programs see it within 2 s.
    pub fn set_clock(&self, host: &str, seconds: i64) {
        std::fs::write(self.path("new.clock"), format!("{seconds:+}\n")).unwrap();
        std::fs::rename(self.path("new.clock"), self.path(&format!("{host}.clock"))).unwrap();
    }

    /// The same command on a host, with the variables of that host.
    pub fn on(&self, host: &str, command: &Command) -> Command {
        let variables = self.variables.lock().unwrap().get(host).cloned().unwrap_or_default();
        let settings: Vec<String> = variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let env: Vec<&str> = ["env"].into_iter().chain(settings.iter().map(String::as_str)).collect();
        let mut command = self.network.enter(host, &within(&env, command));
        for proxy in ["http_proxy", "https_proxy", "all_proxy"] {
            command.env_remove(proxy).env_remove(proxy.to_uppercase());
        }
        command.stdin(Stdio::null());
        command
    }

    /// Starts the main program of a host.
    pub fn spawn(&self, host: &str, command: Command) {
        self.network.add_host(host);
        self.commands.lock().unwrap().insert(host.to_owned(), command);
        self.start(host);
    }

    /// Starts the main program of a host again.
    pub fn start(&self, host: &str) {
        let log = File::options().create(true).append(true).open(self.path(&format!("{host}.log"))).unwrap();
        let mut command = self.on(host, &self.commands.lock().unwrap()[host]);
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        assert!(self.running.lock().unwrap().insert(host.to_owned(), child).is_none(), "{host} runs");
    }

    /// Sends a signal to the main program of a host.
    pub fn signal(&self, host: &str, signal: &str) {
        kill(self.running.lock().unwrap()[host].id().try_into().unwrap(), signal);
    }

    pub fn has_exited(&self, host: &str) -> bool {
        let mut running = self.running.lock().unwrap();
        running.retain(|_, child| child.try_wait().unwrap().is_none());
        !running.contains_key(host)
    }

    /// Sends a signal, and waits for the exit.
    pub fn stop(&self, host: &str, signal: &str) {
        self.signal(host, signal);
        wait_until("the program exits", || self.has_exited(host));
    }

    /// Kills all processes of a host.
    pub fn power_off(&self, host: &str) {
        wait_until("the host is off", || {
            let processes = self.network.processes(host);
            processes.iter().for_each(|process| kill(*process, "KILL"));
            processes.is_empty() && self.has_exited(host)
        });
    }

    pub fn log(&self, host: &str) -> String {
        std::fs::read_to_string(self.path(&format!("{host}.log"))).unwrap()
    }

    pub fn servers(&self) -> Vec<&str> {
        self.servers.iter().map(String::as_str).collect()
    }

    /// Address and port of a server.
    pub fn endpoint(&self, server: &str) -> String {
        format!("{}:{PORT}", self.network.address(server))
    }

    fn token(&self) -> String {
        std::fs::read_to_string(self.path("operator.token")).unwrap().trim().to_owned()
    }

    /// A client of one server that repeats no request.
    pub fn client(&self, server: &str) -> Client {
        let trust = Trust::from_pem(&std::fs::read(self.path("ca.pem")).unwrap()).unwrap();
        let address = format!("https://{}", self.endpoint(server)).parse().unwrap();
        Client::new(address, Some(self.token())).with_trust(trust).with_retries(None)
    }

    pub fn status(&self) -> Value {
        // The command also fails if the status has a critical condition.
        serde_json::from_slice(&self.grey(&["cluster", "status", "--json"]).stdout).unwrap_or_default()
    }

    /// A sample of a running node's metrics. No fault of the network affects the request.
    pub fn metric(&self, node: &str, sample: &str) -> Option<f64> {
        let _there = self.network.visit(node);
        std::net::TcpStream::connect(("127.0.0.1", METRICS_PORT)).ok()?;
        let text = metrics::scrape(METRICS_PORT);
        text.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' ')?.parse().ok())
    }

    pub fn leads(&self, server: &str) -> bool {
        self.metric(server, "grey_raft_leads") == Some(1.0)
    }

    /// Waits for a leader, and returns its name.
    pub fn leader(&self) -> &str {
        let mut leader = None;
        wait_until("a server leads", || {
            leader = self.servers().into_iter().find(|server| self.leads(server));
            leader.is_some()
        });
        leader.unwrap()
    }

    pub fn followers(&self) -> Vec<&str> {
        let leader = self.leader();
        self.servers().into_iter().filter(|server| *server != leader).collect()
    }

    #[track_caller]
    fn wait_for_doctor(&self, wanted: &str, holds: impl Fn(&Ran) -> bool) -> String {
        let mut said = String::new();
        let has_come = comes_true(&mut || {
            let ran = self.grey(&["doctor"]);
            let of_cluster = ran.text.split_inclusive('\n').filter(|line| !line.starts_with("ok   sandbox"));
            said = of_cluster.chain([ran.errors.as_str()]).collect();
            holds(&ran)
        });
        assert!(has_come, "`grey doctor` does not {wanted}:\n{said}");
        said
    }

    /// Waits until `grey doctor` fails with a line about a condition and a node or task. Returns its output.
    #[track_caller]
    pub fn doctor_names(&self, condition: &str, subject: &str) -> String {
        self.wait_for_doctor(&format!("name {condition} of {subject}"), |ran| {
            ran.status == 1 && ran.text.lines().any(|line| line.contains(condition) && line.contains(subject))
        })
    }

    #[track_caller]
    pub fn doctor_becomes_quiet(&self) {
        self.wait_for_doctor("become quiet", |ran| ran.status == 0);
    }
}

impl RunsGrey for Hosts {
    fn path(&self, name: &str) -> PathBuf {
        self.home.path(name)
    }

    fn command_of(&self, program: &Path, arguments: &[&str]) -> Command {
        let urls: Vec<String> =
            self.servers.iter().map(|server| format!("https://{}", self.endpoint(server))).collect();
        let mut command = self.home.command_of(program, arguments);
        command.env_remove("GREY_DATA").env("GREY_ADDR", urls.join(","));
        command.env("GREY_CA", self.path("ca.pem")).env("GREY_TOKEN", self.token());
        self.on(OPERATOR, &command)
    }

    fn grey(&self, arguments: &[&str]) -> Ran {
        let mut command = within(&["timeout", "--signal=KILL", COMMAND_TIMEOUT], &self.command(arguments));
        Ran::of(command.output().unwrap())
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for (_, mut child) in std::mem::take(&mut *self.running.lock().unwrap()) {
            drop(child.kill());
            drop(child.wait());
        }
        // Shims remove the cgroups of their tasks when they exit by themselves.
        let deadline = Instant::now() + Duration::from_secs(3);
        for host in self.network.hosts() {
            comes_true(&mut || self.network.processes(&host).is_empty() || Instant::now() > deadline);
            self.power_off(&host);
        }
        for disk in self.disks.lock().unwrap().iter() {
            drop(Command::new("umount").arg("--lazy").arg(disk).output());
        }
        for host in self.commands.lock().unwrap().keys().filter(|_| std::thread::panicking()) {
            let log = self.log(host);
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("== {host}\n{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
        }
    }
}
