//! Joins many workers to a cluster from one process, for `benches/many_workers.sh`:
//! `cargo bench --bench simulated_workers -- DIRECTORY SERVER TOKEN_FILE COUNT`.
//!
//! Each has its own certificate and connection, and the real agent, which holds a lease and signs reports. They run no
//! program and write nothing to the disk: `sleep SECONDS` waits, and any other task succeeds at once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a bench fails by panicking")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use grey_agent::{Agent, AgentOptions, Output, Start, WorkerLeaseOptions, unstarted};
use grey_core::{
    Abilities, AttemptId, FromWorker, NodeRole, Outcome, Resources, SandboxLevel, Signer, certified_tier,
};
use grey_exec::{ProcessExecutor, ProcessOptions};
use grey_node::attempts::messages::WorkerMessage;
use grey_node::attestation::PlatformSources;
use grey_node::attestation::measurement::Measurement;
use grey_node::blobs::Blobs;
use grey_node::clock::wall_ms;
use grey_node::config::AttestationConfig;
use grey_node::credentials::{NodeCredentials, certificate_id, node_secret, proof_key, tls_seed};
use grey_node::node_client::{ClusterLink, Dialler, Joining, RemovalCheck};
use grey_trust::{JoinToken, Trust, client_config};
use grey_worker::{Here, LocalLogs, follow_renewal_calls, link_to_leader, process_options};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// The interval between 2 attempts to register, as on a real worker.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(100);

struct Worker {
    agent: Agent,
    leader: UnboundedSender<FromWorker>,
    /// The end of each running attempt.
    running: BTreeMap<AttemptId, Instant>,
    is_connected: bool,
}

impl Worker {
    fn start(&mut self, start: &Start) {
        let seconds = match start.spec.command.as_slice() {
            [program, seconds] if program == "sleep" => seconds.parse().unwrap(),
            _ => 0.0,
        };
        self.agent.started(start.attempt);
        self.running.insert(start.attempt, Instant::now() + Duration::from_secs_f64(seconds));
    }

    fn finish(&mut self, attempt: AttemptId, outcome: Outcome) {
        if self.running.remove(&attempt).is_some() {
            let (result, usage) = unstarted(outcome, "", wall_ms());
            self.agent.finished(attempt, result, usage);
        }
    }

    fn act(&mut self) {
        loop {
            let now = Instant::now();
            let due = Vec::from_iter(self.running.iter().filter(|(_, end)| **end <= now).map(|(id, _)| *id));
            for attempt in due {
                self.finish(attempt, Outcome::Exited(0));
            }
            self.agent.settle().unwrap();
            let outputs = Vec::from_iter(self.agent.outputs());
            if outputs.is_empty() {
                return;
            }
            for output in outputs {
                match output {
                    Output::Send(message) => self.leader.send(message).unwrap(),
                    Output::Execute(start) => self.start(&start),
                    Output::Stop(attempt, reason) => self.finish(attempt, reason.outcome()),
                    Output::Persist(_) => self.agent.persisted(),
                    _ => {}
                }
            }
        }
    }

    fn run(mut self, messages: &Receiver<WorkerMessage>) {
        let mut last = Instant::now();
        let mut announced = last;
        loop {
            self.act();
            let mut wait = self.agent.next_wake_us().map_or(ANNOUNCE_INTERVAL, Duration::from_micros);
            if let Some(end) = self.running.values().min() {
                wait = wait.min(end.saturating_duration_since(Instant::now()));
            }
            let message = messages.recv_timeout(wait);
            let elapsed_us = last.elapsed().as_micros() as u64;
            last += Duration::from_micros(elapsed_us);
            self.agent.elapse(elapsed_us);
            match message {
                Ok(WorkerMessage::FromLeader(message)) => self.agent.receive(message, wall_ms()),
                Ok(message) => {
                    self.is_connected = matches!(message, WorkerMessage::Connected);
                    self.agent.unavailable();
                    announced -= ANNOUNCE_INTERVAL;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if self.is_connected && self.agent.is_down() && announced.elapsed() >= ANNOUNCE_INTERVAL {
                announced = Instant::now();
                self.agent.announce();
            }
        }
    }
}

async fn join(directory: &Path, name: &str, server: &str, token: &JoinToken) -> NodeCredentials {
    std::fs::create_dir_all(directory).unwrap();
    let secret = node_secret(directory).unwrap();
    let joining = Joining {
        role: NodeRole::Worker,
        name: name.to_owned(),
        address: String::new(),
        is_spare: false,
        key: proof_key(&secret, NodeRole::Worker),
        tls_seed: tls_seed(&secret),
        measurement: Measurement::default(),
        platform: PlatformSources::new(&AttestationConfig::default()),
    };
    let dialler = Dialler::new(Arc::new(client_config(&Trust::of_cluster(token.cluster()), None).unwrap()));
    let accept = joining.enter(&dialler, &[server.to_owned()], token).await.unwrap();
    NodeCredentials::accepted(directory, NodeRole::Worker, &accept).unwrap()
}

fn agent(name: String, credentials: &NodeCredentials) -> Agent {
    let signer = Signer {
        cluster: credentials.cluster(),
        node: credentials.proof_key().verifying_key().id(),
        certificate: certificate_id(credentials.certificate()).unwrap(),
        tier: certified_tier(serde_json::to_vec(credentials.certificate()).ok().as_deref()),
    };
    let options = AgentOptions {
        signer,
        name,
        incarnation: 1,
        capacity: Resources { cpu_millicores: 4_000, memory_bytes: 16 << 30, disk_bytes: 100 << 30 },
        sandbox: SandboxLevel::PidNamespace,
        abilities: Abilities::for_all_options(),
        labels: Vec::new(),
        devices: Vec::new(),
        parallel: 1_024,
        lease: Some(WorkerLeaseOptions::default()),
        is_successor: false,
        salt_seed: grey_node::random::random().unwrap(),
    };
    Agent::new(options, credentials.proof_key(), [], &[]).unwrap()
}

async fn simulate(directory: PathBuf, server: &str, token: &JoinToken, count: u64) {
    // A connection needs an executor and a store, for requests that these workers never get.
    let launcher = std::env::current_exe().unwrap();
    let options = ProcessOptions { max_running: 1, ..process_options(&directory, launcher).unwrap() };
    let programs = Arc::new(ProcessExecutor::new(options, Arc::new(drop)).unwrap());
    let tails = Arc::new(LocalLogs::new(programs.clone()));
    let store = Arc::new(grey_blob::BlobStore::open(&directory.join("blobs")).unwrap());
    for number in 0..count {
        let name = format!("simulated-{number}");
        let credentials = join(&directory.join(&name), &name, server, token).await;
        let cluster = credentials.cluster();
        let (link, found) = ClusterLink::new(cluster, &credentials.tls, credentials.servers()).unwrap();
        let servers = Arc::new(link.servers());
        let (worker, messages) = channel();
        let (leader, said) = unbounded_channel();
        let here = Here {
            worker,
            tails: tails.clone(),
            programs: programs.clone(),
            blobs: Arc::new(Blobs::among(store.clone(), link.servers(), None)),
            doubt: RemovalCheck::default(),
        };
        tokio::spawn(link_to_leader(servers.clone(), cluster, found, said, here, number));
        let (calls, call) = tokio::sync::watch::channel(Default::default());
        tokio::spawn(async move {
            follow_renewal_calls(servers, calls).await;
            drop(call);
        });
        let agent = agent(name, &credentials);
        let worker = Worker { agent, leader, running: BTreeMap::new(), is_connected: false };
        std::thread::spawn(move || worker.run(&messages));
    }
    std::future::pending().await
}

fn main() {
    grey_exec::launcher::run_if_requested();
    let arguments = Vec::from_iter(std::env::args().skip(1).filter(|word| word != "--bench"));
    let [directory, server, token_file, count] = arguments.as_slice() else {
        eprintln!("benches/many_workers.sh runs this program");
        return;
    };
    std::fs::create_dir_all(directory).unwrap();
    let token = std::fs::read_to_string(token_file).unwrap().trim().parse().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(simulate(directory.into(), server, &token, count.parse().unwrap()));
}
