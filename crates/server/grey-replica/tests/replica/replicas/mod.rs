//! Replicas on simulated disks and links.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use grey_core::{
    Abilities, Answer, Bootstrap, Command, GroupSubmission, NodeVersion, OLDEST_SERVED_LEVEL,
    RaiseFeatureLevel, RegisterWorker, Resources, SandboxLevel, Submit, TaskDefaults, TaskSpec, TenantRecord,
};
use grey_proof::Digest;
use grey_replica::{
    Checkpoint, LogEntry, LogReader, MemberChange, Membership, Options, Output, PersistBatch, ReadError,
    Recovered, Replica, SnapshotLoader, StateRows, Ticket,
};

/// The durable content of a disk, in memory.
#[derive(Default)]
pub struct Disk {
    pub recovered: Recovered,
    pub rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Rows of a snapshot that was fetched.
    pub fetched: BTreeMap<Vec<u8>, Vec<u8>>,
    pub log: BTreeMap<u64, LogEntry>,
}

impl Disk {
    pub fn write(&mut self, batch: PersistBatch) {
        if let Some(raft_snapshot) = batch.raft_snapshot {
            self.rows = match raft_snapshot.rows {
                StateRows::Carried(rows) => rows.into_iter().collect(),
                StateRows::Fetched => core::mem::take(&mut self.fetched),
            };
            let found = &mut self.recovered;
            (found.checkpoint_index, found.checkpoint_term) = (raft_snapshot.index, raft_snapshot.term);
            found.membership = raft_snapshot.membership;
            found.truncated = (raft_snapshot.index, raft_snapshot.term);
            self.log.clear();
        }
        if let Some(state) = batch.hard_state {
            self.recovered.hard_state = state;
        }
        if let Some(first) = batch.entries.first() {
            self.log.split_off(&first.index);
        }
        self.log.extend(batch.entries.into_iter().map(|entry| (entry.index, entry)));
    }

    pub fn checkpoint(&mut self, checkpoint: Checkpoint) {
        for (key, value) in checkpoint.rows {
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
        let found = &mut self.recovered;
        (found.checkpoint_index, found.checkpoint_term) = (checkpoint.index, checkpoint.term);
        found.membership = checkpoint.membership;
    }

    pub fn truncate(&mut self, through: u64) {
        let found = &mut self.recovered;
        if let Some(last) = self.log.get(&through) {
            found.truncated = (through, last.term);
            self.log = self.log.split_off(&(through + 1));
        }
    }

    pub fn recover(&self) -> Recovered {
        let mut found = self.recovered.clone();
        found.rows = self.rows.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
        found.last_index = self.log.keys().next_back().copied().unwrap_or(found.truncated.0);
        found
    }
}

pub struct Reader(Arc<Mutex<Disk>>);

impl LogReader for Reader {
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<LogEntry>, ReadError> {
        let disk = self.0.lock().unwrap();
        let (mut taken, mut bytes) = (Vec::new(), 0);
        for (_, entry) in disk.log.range(low..high) {
            bytes += entry.data.len() as u64;
            if bytes > max_bytes && !taken.is_empty() {
                break;
            }
            taken.push(entry.clone());
        }
        if taken.first().map(|entry| entry.index) == Some(low) {
            Ok(taken)
        } else {
            Err(ReadError::Missing(low))
        }
    }

    fn term(&self, index: u64) -> Result<u64, ReadError> {
        self.0.lock().unwrap().log.get(&index).map(|entry| entry.term).ok_or(ReadError::Missing(index))
    }
}

/// A server: the replica, its disk, and batches that are written and not yet durable.
pub struct Server {
    pub id: u64,
    pub replica: Option<Replica>,
    pub disk: Arc<Mutex<Disk>>,
    pub unsynced: VecDeque<PersistBatch>,
    pub hold_disk: bool,
    pub answers: BTreeMap<u64, Option<Result<Answer, grey_core::Rejection>>>,
    pub readable: BTreeSet<u64>,
    pub reconfigured: BTreeMap<u64, bool>,
    pub installed: u32,
}

pub struct Cluster {
    pub servers: BTreeMap<u64, Server>,
    pub links: VecDeque<(u64, u64, Vec<u8>)>,
    pub cut: BTreeSet<u64>,
    pub checkpoint_bytes: u64,
    pub next_ticket: u64,
    /// Whether requested snapshots wait for [`Cluster::carry_snapshot`]; otherwise they arrive as time passes.
    pub holds_snapshots: bool,
    /// Requested snapshots: the server that needs one, and the one that has it.
    pub wanted: VecDeque<(u64, u64)>,
}

impl Cluster {
    pub fn new(size: u64) -> Cluster {
        let membership = Membership { voters: (1..=size).collect(), ..Membership::default() };
        let mut cluster = Cluster {
            servers: BTreeMap::new(),
            links: VecDeque::new(),
            cut: BTreeSet::new(),
            checkpoint_bytes: u64::MAX,
            next_ticket: 1,
            holds_snapshots: false,
            wanted: VecDeque::new(),
        };
        for id in 1..=size {
            let disk = Disk {
                recovered: Recovered { membership: membership.clone(), ..Recovered::default() },
                ..Disk::default()
            };
            let server = Server {
                id,
                replica: None,
                disk: Arc::new(Mutex::new(disk)),
                unsynced: VecDeque::new(),
                hold_disk: false,
                answers: BTreeMap::new(),
                readable: BTreeSet::new(),
                reconfigured: BTreeMap::new(),
                installed: 0,
            };
            cluster.servers.insert(id, server);
            cluster.start(id);
        }
        cluster
    }

    /// Starts a server without data or a vote, which waits for its admission.
    pub fn add_blank(&mut self, id: u64) {
        let server = Server {
            id,
            replica: None,
            disk: Arc::default(),
            unsynced: VecDeque::new(),
            hold_disk: false,
            answers: BTreeMap::new(),
            readable: BTreeSet::new(),
            reconfigured: BTreeMap::new(),
            installed: 0,
        };
        self.servers.insert(id, server);
        self.start(id);
    }

    pub fn reconfigure(&mut self, changes: &[MemberChange]) -> Option<bool> {
        let leader = self.leader();
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.replica(leader).reconfigure(Ticket(ticket), changes).unwrap();
        self.elapse(1_000);
        self.servers[&leader].reconfigured.get(&ticket).copied()
    }

    /// Submits so many jobs that every running server has written a checkpoint and truncated its log.
    pub fn outrun(&mut self) {
        let leader = self.leader();
        for count in 1..60 {
            self.propose(leader, submit(count));
        }
        self.elapse(500);
        assert!(self.servers[&leader].disk.lock().unwrap().recovered.truncated.0 > 30);
    }

    pub fn start(&mut self, id: u64) {
        let options = Options {
            id,
            seed: 77 * id,
            checkpoint_bytes: self.checkpoint_bytes,
            version: NodeVersion::newest("test"),
        };
        let server = self.servers.get_mut(&id).unwrap();
        let recovered = server.disk.lock().unwrap().recover();
        let reader = Box::new(Reader(server.disk.clone()));
        server.replica = Some(Replica::new(&options, recovered, reader).unwrap());
        self.settle();
    }

    /// Answers the oldest request for a snapshot with the current state.
    pub fn carry_snapshot(&mut self) {
        let Some((to, from)) = self.wanted.pop_front() else { return };
        let source = self.replica(from);
        let (rows, membership) = (source.state().all_rows(), source.membership());
        let mut loader = SnapshotLoader::default();
        rows.iter().for_each(|(key, value)| loader.row(key, value).unwrap());
        let snapshot = loader.finish(membership).unwrap();
        self.servers[&to].disk.lock().unwrap().fetched = rows.into_iter().collect();
        self.replica(to).fetched(Some(Box::new(snapshot))).unwrap();
        self.settle();
    }

    /// Kills a server, and drops everything that is not durable.
    pub fn kill(&mut self, id: u64) {
        let server = self.servers.get_mut(&id).unwrap();
        server.replica = None;
        server.unsynced.clear();
        server.hold_disk = false;
    }

    /// Carries messages and makes writes durable until nothing moves.
    pub fn settle(&mut self) {
        loop {
            let mut moved = false;
            for id in self.servers.keys().copied().collect::<Vec<_>>() {
                moved |= self.drain(id);
            }
            while let Some((from, to, bytes)) = self.links.pop_front() {
                if self.cut.contains(&from) || self.cut.contains(&to) {
                    continue;
                }
                if let Some(replica) = self.servers.get_mut(&to).and_then(|server| server.replica.as_mut()) {
                    replica.receive(&bytes).unwrap();
                    moved = true;
                }
            }
            if !moved {
                return;
            }
        }
    }

    pub fn drain(&mut self, id: u64) -> bool {
        let server = self.servers.get_mut(&id).unwrap();
        let Some(replica) = server.replica.as_mut() else { return false };
        let outputs: Vec<Output> = replica.outputs().collect();
        let mut moved = !outputs.is_empty();
        for output in outputs {
            match output {
                Output::Persist(batch) => server.unsynced.push_back(batch),
                Output::Send { to, bytes, .. } => self.links.push_back((id, to, bytes)),
                Output::Applied { ticket: Some(ticket), applied, .. } => {
                    server.answers.insert(ticket.0, Some(applied.answer));
                }
                Output::Unknown(ticket) => {
                    server.answers.insert(ticket.0, None);
                }
                Output::Readable(ticket) => {
                    server.readable.insert(ticket.0);
                }
                Output::Checkpoint(checkpoint) => {
                    let checkpoint = checkpoint.encode();
                    let through = checkpoint.truncate_through;
                    server.disk.lock().unwrap().checkpoint(checkpoint);
                    replica.checkpointed(through);
                }
                Output::Truncate(through) => server.disk.lock().unwrap().truncate(through),
                Output::Reconfigured { ticket, changed } => {
                    server.reconfigured.insert(ticket.0, changed);
                }
                Output::FetchSnapshot { from } => self.wanted.push_back((id, from)),
                Output::Installed { .. } => server.installed += 1,
                Output::Applied { .. }
                | Output::Revoke { .. }
                | Output::Follower { .. }
                | Output::Role { .. } => {}
            }
        }
        if !server.hold_disk {
            while let Some(batch) = server.unsynced.pop_front() {
                let number = batch.number;
                server.disk.lock().unwrap().write(batch);
                replica.persisted(number).unwrap();
                moved = true;
            }
        }
        moved
    }

    pub fn elapse(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            for server in self.servers.values_mut() {
                if let Some(replica) = &mut server.replica {
                    replica.elapse(50).unwrap();
                }
            }
            self.settle();
            if !self.holds_snapshots {
                self.carry_snapshot();
            }
        }
    }

    /// Founds the cluster, and raises it to the oldest level at which it works.
    pub fn found(&mut self, id: u64) {
        let ticket = self.propose(id, bootstrap());
        assert_eq!(self.answer(id, ticket), Some(Answer::Founded));
        self.raise(id);
    }

    pub fn raise(&mut self, id: u64) {
        for level in self.replica(id).state().feature_level() + 1..=OLDEST_SERVED_LEVEL {
            self.propose(id, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
        }
    }

    pub fn leader(&mut self) -> u64 {
        for _ in 0..100 {
            let leads = self.servers.values().find(|server| {
                !self.cut.contains(&server.id) && server.replica.as_ref().is_some_and(Replica::leads)
            });
            if let Some(server) = leads {
                return server.id;
            }
            self.elapse(50);
        }
        panic!("nobody leads after five seconds");
    }

    pub fn replica(&mut self, id: u64) -> &mut Replica {
        self.servers.get_mut(&id).unwrap().replica.as_mut().unwrap()
    }

    pub fn propose(&mut self, id: u64, command: Command) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.replica(id).propose(Ticket(ticket), command).unwrap();
        self.settle();
        ticket
    }

    pub fn answer(&self, id: u64, ticket: u64) -> Option<Answer> {
        self.servers[&id].answers.get(&ticket).cloned().flatten().and_then(Result::ok)
    }

    pub fn hashes(&self) -> BTreeSet<(u64, Digest)> {
        let states = self.servers.values().filter_map(|server| server.replica.as_ref().map(Replica::state));
        states.map(|state| (state.applied_index(), state.hash())).collect()
    }
}

pub fn bootstrap() -> Command {
    let resources = Resources { cpu_millicores: 100, memory_bytes: 1, disk_bytes: 0 };
    let defaults = TaskDefaults { resources, timeout_ms: 1_000, output_limit_bytes: 1_000, priority: 1 };
    let tenants = vec![TenantRecord { name: "default".to_owned(), defaults }];
    Command::Bootstrap(Bootstrap { cluster: Digest::of(b"c"), wall_ms: 1, tenants })
}

pub fn submit(count: u32) -> Command {
    let spec = TaskSpec {
        resources: Resources { cpu_millicores: 100, memory_bytes: 1, disk_bytes: 0 },
        priority: 1,
        timeout_ms: 1_000,
        output_limit_bytes: 1_000,
        ..grey_fixtures::noop_spec()
    };
    Command::Submit(Submit { groups: vec![GroupSubmission { spec, count }], ..grey_fixtures::submit([]) })
}

pub fn register() -> Command {
    Command::RegisterWorker(RegisterWorker {
        node: Digest::of(b"w"),
        name: String::new(),
        incarnation: 1,
        session: 1,
        capacity: Resources { cpu_millicores: 1_000, memory_bytes: 1_000, disk_bytes: 0 },
        slots: 100,
        sandbox: SandboxLevel::None,
        labels: Vec::new(),
        devices: Vec::new(),
        certificate: Digest::ZERO,
        holding: Vec::new(),
        abilities: Abilities::default(),
    })
}

/// A founded cluster of 3 servers that truncate their logs early.
pub fn forgetful() -> Cluster {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster.checkpoint_bytes = 1_000;
    for id in 1..=3 {
        cluster.start(id);
    }
    let leader = cluster.leader();
    cluster.found(leader);
    cluster.elapse(200);
    cluster
}
