//! Servers and workers of one cluster on the loopback interface, each a process of its own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use grey_api::{Client, ClientError, ErrorCode, Trust};
use serde_json::Value;

use crate::machine::{Clock, SmallDisk};
use crate::network::Network;
use crate::runs_grey::RunsGrey;
use crate::switch::Switch;
use crate::{
    EARLIER_VERSION, Home, Ran, STATE_MIB, WAITING, free_port, grey_binary, kill, missing, owner_of_socket,
    poll, wait_until,
};

pub struct TestCluster {
    home: Home,
    ports: Vec<u16>,
    /// The switch between the nodes; `None` if they connect directly.
    switch: Option<Switch>,
    running: Mutex<BTreeMap<String, Child>>,
    /// Executable of the nodes.
    binary: Mutex<PathBuf>,
    /// Newest feature level of the servers, if they simulate an earlier version.
    limit: Mutex<Option<u16>>,
    /// Separate disk of the third server, for tests that fill it.
    disk: Option<SmallDisk>,
    /// Network of the nodes; `None` for this machine's loopback interface.
    network: Option<Network>,
    clock: Option<Clock>,
    /// Ports of the servers' metrics, if they expose any.
    metrics_ports: Vec<u16>,
    /// Further variables of servers.
    variables: Mutex<Vec<(&'static str, String)>>,
    /// Whether nodes may run another executable, whose documents can lack fields.
    has_other_version: AtomicBool,
    kept_clients: Mutex<BTreeMap<Route, Arc<Client>>>,
}

/// Everything that a kept client was made from. Tests replace the files of the operator.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    /// The only server to ask; `None` for any.
    server: Option<usize>,
    token: String,
    roots: Vec<u8>,
}

/// Size of a server's separate disk when many tasks wait, in MiB.
const LARGE_DISK_MIB: u64 = 6 * 1_024;
/// The name of jobs that only fill the state.
pub const FILLER: &str = "filler";
/// The server whose disk can be filled.
pub const ON_SMALL_DISK: &str = "s3";

fn free_ports(count: usize) -> Vec<u16> {
    (0..count).map(|_| free_port()).collect()
}

impl TestCluster {
    /// Reserves ports for so many servers, and starts none.
    pub fn new(servers: usize) -> TestCluster {
        TestCluster {
            home: Home::new(),
            ports: free_ports(servers),
            switch: None,
            running: Mutex::default(),
            binary: Mutex::new(PathBuf::from(grey_binary())),
            limit: Mutex::default(),
            disk: None,
            network: None,
            clock: None,
            metrics_ports: Vec::new(),
            variables: Mutex::default(),
            has_other_version: AtomicBool::new(false),
            kept_clients: Mutex::default(),
        }
    }

    /// A cluster of its first server, with room for others.
    pub fn founded(servers: usize) -> TestCluster {
        TestCluster::new(servers).begun()
    }

    /// A cluster of 1 server and clocks that can be moved. It accepts evidence of hardware under roots that the test makes.
    pub fn laboratory() -> TestCluster {
        let cluster = TestCluster::new(1).with_clocks();
        cluster.init_as(&["--lab"]);
        cluster.led()
    }

    fn begun(self) -> TestCluster {
        let cluster = self;
        cluster.init();
        cluster.led()
    }

    pub fn led(self) -> TestCluster {
        let cluster = self;
        cluster.start_server("s1");
        wait_until("the first server leads", || {
            cluster.rows(&["node", "list"]).first().is_some_and(|node| node["leads"] == true)
        });
        cluster
    }

    /// A cluster of three servers that vote, with room for a fourth.
    pub fn of_three() -> TestCluster {
        TestCluster::founded(4).grown()
    }

    /// Like `of_three`, with servers that understand feature levels up to this one, as an earlier version does.
    pub fn of_three_that_understand(level: u16) -> TestCluster {
        let cluster = TestCluster::new(3);
        cluster.set_limit(Some(level));
        cluster.begun().grown()
    }

    /// Like `of_three`, with servers of another executable.
    pub fn of_three_from(binary: &Path, level: u16) -> TestCluster {
        let cluster = TestCluster::new(3);
        cluster.install(binary, Some(level));
        cluster.begun().grown()
    }

    /// Sets the executable of nodes that start later, and the newest feature level of servers.
    pub fn install(&self, binary: &Path, level: Option<u16>) {
        self.has_other_version.fetch_or(binary != Path::new(grey_binary()), Ordering::Relaxed);
        binary.clone_into(&mut self.binary.lock().unwrap());
        self.set_limit(level);
    }

    /// Sets further variables of servers that start later.
    pub fn set_variables(&self, variables: Vec<(&'static str, String)>) {
        *self.variables.lock().unwrap() = variables;
    }

    /// Sets the newest feature level of servers that start later.
    pub fn set_limit(&self, level: Option<u16>) {
        *self.limit.lock().unwrap() = level;
    }

    /// Like `of_three`, but nodes reach a server only through a switch. The operator reaches them all directly.
    pub fn of_three_behind_a_switch() -> TestCluster {
        let mut cluster = TestCluster::new(3);
        cluster.switch = Some(Switch::before(&cluster.ports));
        cluster.metrics_ports = free_ports(3);
        let is_set = |name| std::env::var_os(name).is_some();
        cluster.disk = match (is_set(WAITING), is_set(STATE_MIB)) {
            (true, _) => SmallDisk::mount_of_size(&cluster.path("disk"), LARGE_DISK_MIB),
            // A large state does not fit there.
            (false, true) => None,
            (false, false) => SmallDisk::mount(&cluster.path("disk")),
        };
        if let Some(earlier) = std::env::var_os(EARLIER_VERSION) {
            cluster.install(Path::new(&earlier), None);
        }
        cluster.with_clocks().begun().grown()
    }

    /// A cluster of its first server, with room for others. Nodes reach a server only through a switch.
    pub fn founded_behind_a_switch(servers: usize) -> TestCluster {
        let mut cluster = TestCluster::new(servers);
        cluster.switch = Some(Switch::before(&cluster.ports));
        cluster.metrics_ports = free_ports(servers);
        cluster.begun()
    }

    /// Gives the operator, and the nodes that start later, clocks that can be moved.
    pub fn with_clocks(mut self) -> TestCluster {
        self.clock = Some(Clock::new(&self.path("")));
        self
    }

    pub fn of_three_with_clocks() -> TestCluster {
        TestCluster::new(3).with_clocks().begun().grown()
    }

    /// Gives a command the clock of a machine, if clocks can be moved.
    fn wear(&self, name: &str, command: &mut Command) {
        if let Some(clock) = &self.clock {
            clock.wear(name, command);
        }
    }

    /// Like `of_three`, with each node in a network namespace of its own.
    pub fn of_three_on(network: Network) -> TestCluster {
        let mut cluster = TestCluster::new(3);
        cluster.network = Some(network);
        cluster.begun().grown()
    }

    pub fn network(&self) -> &Network {
        self.network.as_ref().unwrap()
    }

    /// The disk that can be filled, where the machine allows one.
    pub fn disk(&self) -> Option<&SmallDisk> {
        self.disk.as_ref()
    }

    pub fn clock(&self) -> &Clock {
        self.clock.as_ref().unwrap()
    }

    pub fn has_metrics(&self) -> bool {
        !self.metrics_ports.is_empty()
    }

    /// Port of a server's metrics.
    pub fn metrics_port(&self, server: &str) -> u16 {
        let number: usize = server.trim_start_matches('s').parse().unwrap();
        self.metrics_ports[number - 1]
    }

    /// Data directory of a node, as the node sees it.
    fn data(&self, name: &str) -> PathBuf {
        match &self.disk {
            Some(_) if name == ON_SMALL_DISK => self.path("disk").join("data"),
            _ => self.path(name),
        }
    }

    /// Data directory of a node, as this process sees it.
    pub fn data_seen(&self, name: &str) -> PathBuf {
        match &self.disk {
            Some(disk) if name == ON_SMALL_DISK => disk.seen_at().join("data"),
            _ => self.path(name),
        }
    }

    pub fn switch(&self) -> &Switch {
        self.switch.as_ref().unwrap()
    }

    pub fn grown(self) -> TestCluster {
        let cluster = self;
        for number in 2..=3 {
            let token = cluster.token("server");
            cluster.start_new_server(number, &token);
        }
        wait_until("all servers have the same state", || cluster.states_agree(3));
        wait_until("three vote", || cluster.voters() == 3);
        cluster
    }

    pub fn init(&self) -> Value {
        self.init_as(&[])
    }

    fn init_as(&self, options: &[&str]) -> Value {
        let (listen, advertise) = (self.listen(1), self.advertise(1));
        let arguments =
            ["cluster", "init", "--json", "--name", "s1", "--listen", &listen, "--advertise", &advertise];
        let mut command = self.installed(&[&arguments[..], options].concat());
        let ran = Ran::of(command.env("GREY_DATA", self.path("s1")).output().unwrap());
        assert_eq!(ran.status, 0, "{}", ran.errors);
        // The operator works from elsewhere.
        for name in ["ca.pem", "operator.token", "root.key"] {
            std::fs::copy(self.path("s1").join(name), self.path(name)).unwrap();
        }
        serde_json::from_slice(&ran.stdout).unwrap()
    }

    fn listen(&self, number: usize) -> String {
        let port = self.ports[number - 1];
        match &self.network {
            Some(network) => format!("{}:{port}", network.address(&format!("s{number}"))),
            None => format!("127.0.0.1:{port}"),
        }
    }

    /// Address that other nodes connect to.
    fn advertise(&self, number: usize) -> String {
        match &self.switch {
            Some(switch) => format!("127.0.0.1:{}", switch.ports()[number - 1]),
            None => self.listen(number),
        }
    }

    /// Addresses for a client whose traffic passes the switch too, if there is one.
    pub fn advertised_addresses(&self) -> String {
        let addresses = (1..=self.ports.len()).map(|number| format!("https://{}", self.advertise(number)));
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Addresses for a new node: all possible servers, whether they run or not.
    pub fn join(&self) -> String {
        (1..=self.ports.len()).map(|number| self.advertise(number)).collect::<Vec<_>>().join(",")
    }

    pub fn address(&self, number: usize) -> String {
        format!("https://{}", self.listen(number))
    }

    /// A command with the executable of the nodes.
    fn installed(&self, arguments: &[&str]) -> Command {
        self.home.command_of(&self.binary.lock().unwrap(), arguments)
    }

    /// A client of one server with the operator's token.
    pub fn client(&self, number: usize) -> Client {
        self.client_for(&self.route(Some(number)).unwrap()).unwrap()
    }

    /// A client of one server with another token, or with none.
    pub fn client_with(&self, number: usize, token: Option<&str>) -> Client {
        let trust = Trust::from_pem(&std::fs::read(self.path("ca.pem")).unwrap()).unwrap();
        Client::new(self.address(number).parse().unwrap(), token.map(str::to_owned)).with_trust(trust)
    }

    fn route(&self, server: Option<usize>) -> Option<Route> {
        let token = std::fs::read_to_string(self.path("operator.token")).ok()?.trim().to_owned();
        Some(Route { server, token, roots: std::fs::read(self.path("ca.pem")).ok()? })
    }

    fn client_for(&self, route: &Route) -> Option<Client> {
        let numbers = route.server.map_or(1..=self.ports.len(), |number| number..=number);
        let mut addresses = numbers.map(|number| self.address(number).parse().unwrap());
        let client =
            Client::new(addresses.next()?, Some(route.token.clone())).with_others(addresses.collect());
        Some(client.with_trust(Trust::from_pem(&route.roots).ok()?))
    }

    /// A document from one server or from any, through a connection that stays open. `None` if only the command line
    /// can tell what the operator would see.
    fn look(&self, server: Option<usize>, path: String) -> Option<Result<Value, ClientError>> {
        if self.has_other_version.load(Ordering::Relaxed) || self.clock.as_ref().is_some_and(Clock::is_moved)
        {
            return None;
        }
        let route = self.route(server)?;
        let kept = self.kept_clients.lock().unwrap().remove(&route);
        let client = kept.or_else(|| Some(self.client_for(&route)?.with_retries(None).into()))?;
        let answer = poll::look(client.clone(), path)?;
        if answer.is_ok() {
            self.kept_clients.lock().unwrap().insert(route, client);
        }
        Some(answer)
    }

    /// A node in the node list.
    pub fn node(&self, name: &str) -> Option<Value> {
        self.rows(&["node", "list"]).into_iter().find(|node| node["name"] == name)
    }

    /// How many servers vote.
    pub fn voters(&self) -> usize {
        let status = self.try_json(&["cluster", "status"]);
        status.and_then(|status| Some(status["voters"].as_array()?.len())).unwrap_or_default()
    }

    pub fn token(&self, role: &str) -> String {
        let mut token = String::new();
        // A slow disk can cause an election at any time. The command then tells its user to create another token.
        wait_until("a join token exists", || {
            let ran = self.grey(&["cluster", "token", "--role", role]);
            let is_lost = ran.errors.contains(&format!("[{}]", ErrorCode::OutcomeUnknown.name()));
            assert!(ran.status == 0 || is_lost, "{}", ran.errors);
            ran.text.trim().clone_into(&mut token);
            ran.status == 0
        });
        token
    }

    pub fn server_command(&self, number: usize, token: Option<&str>) -> Command {
        let name = format!("s{number}");
        let (listen, advertise) = (self.listen(number), self.advertise(number));
        let arguments = ["server", "--name", &name, "--listen", &listen, "--advertise", &advertise];
        let mut command = self.installed(&arguments);
        command.env("GREY_DATA", self.data(&name));
        // Tests need checkpoints and replacements of servers that take minutes by default.
        command.env("GREY_CHECKPOINT_EVERY", "1MiB");
        command.env("GREY_REPLACE_LOST_AFTER", "10s").envs(self.variables.lock().unwrap().clone());
        if let Some(port) = self.metrics_ports.get(number - 1) {
            command.env("GREY_METRICS_LISTEN", port.to_string());
        }
        self.wear(&name, &mut command);
        if let Some(level) = *self.limit.lock().unwrap() {
            command.env("GREY_FEATURE_LEVEL_LIMIT", level.to_string());
        }
        if let Some(token) = token {
            command.env("GREY_JOIN", self.join()).env("GREY_JOIN_TOKEN", token);
        }
        match &self.disk {
            Some(disk) if name == ON_SMALL_DISK => disk.enter(&command),
            _ => self.on_network(&name, command),
        }
    }

    fn on_network(&self, name: &str, command: Command) -> Command {
        match &self.network {
            Some(network) => network.enter(name, &command),
            None => command,
        }
    }

    /// Restarts a server if it has ended by itself. Returns whether it had.
    pub fn revive(&self, name: &str) -> bool {
        let ended = self.running.lock().unwrap().get_mut(name).unwrap().try_wait().unwrap().is_some();
        if ended {
            self.running.lock().unwrap().remove(name);
            self.start_server(name);
        }
        ended
    }

    pub fn worker_command(&self, name: &str, token: Option<&str>) -> Command {
        let mut command = self.installed(&["worker", "--name", name]);
        command.env("GREY_DATA", self.path(name)).env("GREY_JOIN", self.join());
        self.wear(name, &mut command);
        if let Some(token) = token {
            command.env("GREY_JOIN_TOKEN", token);
        }
        self.on_network(name, command)
    }

    pub fn spawn(&self, name: &str, mut command: Command) {
        let log =
            std::fs::OpenOptions::new().create(true).append(true).open(self.path(&format!("{name}.log")));
        let child = command.stdout(Stdio::null()).stderr(log.unwrap()).spawn().unwrap();
        self.running.lock().unwrap().insert(name.to_owned(), child);
    }

    pub fn start_server(&self, name: &str) {
        let number = name.trim_start_matches('s').parse().unwrap();
        self.spawn(name, self.server_command(number, None));
    }

    pub fn start_new_server(&self, number: usize, token: &str) {
        self.spawn(&format!("s{number}"), self.server_command(number, Some(token)));
    }

    pub fn start_worker(&self, name: &str) {
        let token = self.token("worker");
        self.start_worker_with(name, &token);
    }

    pub fn start_worker_with(&self, name: &str, token: &str) {
        self.spawn(name, self.worker_command(name, Some(token)));
    }

    /// Starts a worker that has joined before.
    pub fn restart_worker(&self, name: &str) {
        self.spawn(name, self.worker_command(name, None));
    }

    /// Ends a process with SIGTERM.
    pub fn terminate(&self, name: &str) {
        kill(self.process_id(name), "TERM");
        let mut child = self.running.lock().unwrap().remove(name).unwrap();
        wait_until("the process ends", || child.try_wait().unwrap().is_some());
    }

    /// The exit status of a process that ends by itself.
    pub fn status_of(&self, name: &str) -> Option<i32> {
        let ended = || self.running.lock().unwrap().get_mut(name).unwrap().try_wait().unwrap();
        wait_until("the process ends by itself", || ended().is_some());
        self.running.lock().unwrap().remove(name).unwrap().wait().unwrap().code()
    }

    pub fn process_id(&self, name: &str) -> i32 {
        i32::try_from(self.running.lock().unwrap()[name].id()).unwrap()
    }

    /// The most memory that a node's process has had since its start.
    pub fn peak_memory_mib(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process_id(name))).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1_024
    }

    /// Process id of a worker's shim: the process that listens on its socket.
    pub fn shim(&self, worker: &str) -> Option<i32> {
        let admission = self.path(worker).join("shim.sock");
        // Flags of a listening socket.
        const LISTENS: &str = " 00010000 ";
        let sockets = std::fs::read_to_string("/proc/net/unix").unwrap();
        let mut lines = sockets.lines().filter(|line| line.contains(LISTENS));
        let line = lines.find(|line| line.ends_with(admission.to_str().unwrap()))?;
        owner_of_socket(line.split_whitespace().nth(6)?)
    }

    pub fn kill_9(&self, name: &str) {
        let mut child = self.running.lock().unwrap().remove(name).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Number of workers that are present in the cluster's state.
    pub fn workers(&self) -> usize {
        self.rows(&["node", "list"]).iter().filter(|node| node["presence"] == "present").count()
    }

    /// Whether the first worker offers the level `full`. If it does not, the test is reported as not run.
    #[must_use]
    pub fn isolates_fully(&self) -> bool {
        let level =
            || Some(self.try_json(&["cluster", "status"])?["workers"][0]["sandbox"].as_str()?.to_owned());
        wait_until("a worker is there", || level().is_some());
        let level = level().unwrap();
        if level != "full" {
            missing("full-isolation", &format!("the worker offers {level}"));
        }
        level == "full"
    }

    /// The status that one server has, whether it leads or not.
    fn status_at(&self, number: usize) -> Option<Value> {
        match self.look(Some(number), "/v1/cluster?stale=true".to_owned()) {
            Some(Ok(status)) => return Some(status),
            Some(Err(ClientError::Unreachable { .. })) => return None,
            Some(Err(_)) | None => {}
        }
        let mut command = self.command(&["cluster", "status", "--here", "--json"]);
        serde_json::from_slice(&command.env("GREY_ADDR", self.address(number)).output().unwrap().stdout).ok()
    }

    /// Applied index of a server; of the leader if none is named.
    pub fn applied(&self, server: Option<&str>) -> Option<u64> {
        let status = match server {
            Some(name) => self.status_at(name.trim_start_matches('s').parse().unwrap()),
            None => self.try_json(&["cluster", "status"]),
        };
        status?["applied_index"].as_u64()
    }

    /// Whether so many servers have the same applied index and the same state.
    pub fn states_agree(&self, servers: usize) -> bool {
        let states: Vec<(u64, String)> = (1..=self.ports.len())
            .filter_map(|number| {
                let status = self.status_at(number)?;
                Some((status["applied_index"].as_u64()?, status["state_hash"].as_str()?.to_owned()))
            })
            .collect();
        states.len() == servers && states.windows(2).all(|pair| pair[0] == pair[1])
    }

    /// How many blobs a node has.
    pub fn blobs(&self, name: &str) -> usize {
        let folders = std::fs::read_dir(self.path(name).join("blobs")).into_iter().flatten().flatten();
        let folders = folders.filter(|folder| folder.file_name() != "incoming").map(|folder| folder.path());
        folders.flat_map(|folder| std::fs::read_dir(folder).into_iter().flatten().flatten()).count()
    }

    /// Writes a task file of 1.5 MB that no worker can run.
    fn filler(&self) -> String {
        let environment = serde_json::json!({ "FILLER": "x".repeat(100_000) });
        let tasks: Vec<Value> = (0..15)
            .map(|number| {
                serde_json::json!({
                    "name": format!("f{number}"), "command": ["true"], "env": environment,
                    "constraints": { "labels": { "nobody": "has-it" } },
                })
            })
            .collect();
        let job = serde_json::json!({ "version": 1, "name": FILLER, "task": tasks });
        let path = self.path("filler.json");
        std::fs::write(&path, job.to_string()).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Grows the state by so many MiB.
    pub fn fill_state(&self, mib: u64) {
        let filler = self.filler();
        for _ in 0..(mib << 20).div_ceil(1_500_000) {
            // The outcome is unknown when the leader changes meanwhile; then there is a job more or less.
            wait_until("the filler is taken", || self.try_json(&["submit", &filler]).is_some());
        }
    }

    /// Submits so much that every server writes several checkpoints, and cancels it.
    pub fn fill_log(&self) {
        let filler = self.filler();
        for _ in 0..4 {
            let submitted = self.try_json(&["submit", &filler]).expect("the filler is taken");
            let job = submitted["job"].as_str().unwrap();
            // The outcome is unknown when the leader changes meanwhile. A repeated cancellation then finds
            // nothing to cancel, and exits with 1.
            wait_until("the filler is taken back", || self.grey(&["job", "cancel", job]).status <= 1);
        }
    }

    /// The log of a node.
    pub fn said(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(&format!("{name}.log"))).unwrap()
    }

    /// A task file of one task.
    pub fn task_file(&self, name: &str, script: &str) -> PathBuf {
        let path = self.path(&format!("{name}.json"));
        let task = serde_json::json!({ "name": name, "command": ["sh", "-c", script] });
        let job = serde_json::json!({ "version": 1, "name": name, "task": [task] });
        std::fs::write(&path, job.to_string()).unwrap();
        path
    }
}

impl RunsGrey for TestCluster {
    fn polled(&self, arguments: &[&str]) -> Option<Value> {
        poll::instead_of(arguments, |path| self.look(None, path)?.ok())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path(name)
    }

    fn command_of(&self, binary: &Path, arguments: &[&str]) -> Command {
        let mut command = self.home.command_of(binary, arguments);
        let addresses: Vec<String> = (1..=self.ports.len()).map(|number| self.address(number)).collect();
        let token = std::fs::read_to_string(self.path("operator.token")).unwrap_or_default();
        command
            .env_remove("GREY_DATA")
            .env("GREY_ADDR", addresses.join(","))
            .env("GREY_CA", self.path("ca.pem"))
            .env("GREY_TOKEN", token.trim());
        self.wear("operator", &mut command);
        command
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let mut running = self.running.lock().unwrap();
        for child in running.values_mut() {
            drop(child.kill());
        }
        for child in running.values_mut() {
            drop(child.wait());
        }
        if std::thread::panicking() {
            for entry in std::fs::read_dir(self.home.path("")).unwrap().flatten() {
                if entry.path().extension().is_some_and(|extension| extension == "log") {
                    eprintln!(
                        "== {}\n{}",
                        entry.path().display(),
                        std::fs::read_to_string(entry.path()).unwrap()
                    );
                }
            }
        }
    }
}
