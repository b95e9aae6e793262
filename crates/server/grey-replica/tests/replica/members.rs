//! The leader reconciles the membership with the log: servers join, catch up and vote; servers leave.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use grey_core::{
    AdmitNode, Bootstrap, Command, CreateJoinToken, EnrolFounder, GroupSubmission, JoinTokenRow,
    NEWEST_FEATURE_LEVEL, NewNode, NodeRole, NodeStanding, NodeVersion, OLDEST_SERVED_LEVEL,
    RaiseFeatureLevel, SetNodeStanding, SetSpare, Tier, TokenRole, TokenRow,
};
use grey_proof::Digest;
use grey_replica::{
    HardState, LogEntry, LogReader, Membership, Options, Output, ReadError, Recovered, Replica, ReplicaError,
    Server, ServerOptions, ServerOutput, Ticket,
};

/// The time until a spare takes the place of a lost server.
const REPLACE_AFTER_MS: u64 = 10_000;

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Vec<LogEntry>>>);

impl LogReader for Memory {
    fn entries(&self, low: u64, high: u64, _max_bytes: u64) -> Result<Vec<LogEntry>, ReadError> {
        let log = self.0.lock().unwrap();
        Ok(log.iter().filter(|entry| (low..high).contains(&entry.index)).cloned().collect())
    }
    fn term(&self, index: u64) -> Result<u64, ReadError> {
        let log = self.0.lock().unwrap();
        log.iter().find(|entry| entry.index == index).map(|entry| entry.term).ok_or(ReadError::Missing(index))
    }
}

/// Servers on perfect disks and links; some are switched off.
#[derive(Default)]
struct TestCluster {
    servers: BTreeMap<u64, Server>,
    logs: BTreeMap<u64, Memory>,
    hard_states: BTreeMap<u64, HardState>,
    off: BTreeSet<u64>,
    /// The newest feature level of servers that play an earlier version.
    earlier: BTreeMap<u64, u16>,
    refused: Vec<ReplicaError>,
    messages: VecDeque<(u64, u64, Vec<u8>)>,
    tickets: u64,
}

impl TestCluster {
    fn founded() -> TestCluster {
        let mut cluster = TestCluster::default();
        cluster.start(1);
        cluster.settle();
        cluster.propose(Command::Bootstrap(Bootstrap {
            cluster: Digest::of(b"c"),
            wall_ms: 1,
            tenants: Vec::new(),
        }));
        let token = TokenRow {
            id: Digest::of(b"token"),
            name: "operator".to_owned(),
            role: TokenRole::Operator,
            tenant: None,
            expires_wall_ms: 10,
            created_wall_ms: 1,
            created_by: String::new(),
        };
        for level in cluster.servers[&1].state().feature_level() + 1..=OLDEST_SERVED_LEVEL {
            cluster.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
        }
        cluster.propose(Command::EnrolFounder(EnrolFounder { node: node(1), token, wall_ms: 1 }));
        cluster
    }

    /// Starts a server. Every log begins with server 1 as the only voter. No server writes a checkpoint, so a restarted
    /// one has this membership and its log.
    fn start(&mut self, number: u64) {
        let (log, voters) = (self.logs.get(&number).cloned().unwrap_or_default(), vec![1]);
        let hard_state = self.hard_states.get(&number).copied().unwrap_or_default();
        let last_index = log.0.lock().unwrap().last().map_or(0, |entry| entry.index);
        let membership = Membership { voters, ..Membership::default() };
        let recovered = Recovered { membership, hard_state, last_index, ..Recovered::default() };
        let options =
            Options { id: number, seed: number, checkpoint_bytes: u64::MAX, version: self.version(number) };
        let replica = Replica::new(&options, recovered, Box::new(log.clone())).unwrap();
        let options =
            ServerOptions { replace_lost_after_ms: Some(REPLACE_AFTER_MS), ..ServerOptions::default() };
        self.servers.insert(number, Server::with_options(replica, options).unwrap());
        self.logs.insert(number, log);
    }

    fn version(&self, number: u64) -> NodeVersion {
        let newest = NodeVersion::newest("test");
        let understands = self.earlier.get(&number).copied().unwrap_or(newest.understands);
        NodeVersion { understands, ..newest }
    }

    /// Exchanges the versions of all servers, as they do when they connect.
    fn greet(&mut self) {
        let versions: Vec<(u64, NodeVersion)> =
            self.servers.keys().map(|number| (*number, self.version(*number))).collect();
        for (number, server) in &mut self.servers {
            for (other, version) in versions.iter().filter(|(other, _)| other != number) {
                server.heard_version(*other, version.clone());
            }
        }
    }

    fn leader(&self) -> u64 {
        let leads = |number: &&u64| !self.off.contains(number) && self.servers[number].replica().leads();
        *self.servers.keys().find(leads).expect("nobody leads")
    }

    fn propose(&mut self, command: Command) {
        self.tickets += 1;
        let (leader, ticket) = (self.leader(), Ticket(self.tickets));
        self.servers.get_mut(&leader).unwrap().propose(ticket, command);
        self.settle();
    }

    /// Admits and starts a server. The leader sends it the log.
    fn admit(&mut self, number: u64) {
        let id = Digest::of(&number.to_le_bytes());
        let token = JoinTokenRow { id, role: NodeRole::Server, expires_wall_ms: 9, created_wall_ms: 1 };
        self.propose(Command::CreateJoinToken(CreateJoinToken { token }));
        let nonce = [number as u8; 32];
        self.propose(Command::AdmitNode(AdmitNode { token: id, nonce, node: node(number), wall_ms: 1 }));
        self.start(number);
    }

    fn set_standing(&mut self, number: u64, standing: NodeStanding) {
        let node = node(number).node;
        self.propose(Command::SetNodeStanding(SetNodeStanding { node, standing }));
    }

    fn voters(&self) -> Vec<u64> {
        self.servers[&self.leader()].replica().membership().voters
    }

    /// Voters and learners, each in order.
    fn members(&self) -> (Vec<u64>, Vec<u64>) {
        let Membership { mut voters, mut learners, .. } = self.servers[&self.leader()].replica().membership();
        voters.sort_unstable();
        learners.sort_unstable();
        (voters, learners)
    }

    /// 3 voters and `spares` spares, at the newest feature level.
    fn with_spares(spares: u64) -> TestCluster {
        let mut cluster = TestCluster::founded();
        for number in 2..=3 {
            cluster.admit(number);
        }
        cluster.elapse(2_000);
        cluster.greet();
        cluster.elapse(1_000);
        for level in OLDEST_SERVED_LEVEL + 1..=NEWEST_FEATURE_LEVEL {
            cluster.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
        }
        for number in 4..4 + spares {
            cluster.admit(number);
            cluster.propose(set_spare(number, true));
        }
        cluster.elapse(2_000);
        assert!(cluster.refused.is_empty(), "{:?}", cluster.refused);
        cluster
    }

    fn elapse(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            for (number, server) in &mut self.servers {
                if !self.off.contains(number) {
                    server.elapse(50).unwrap();
                }
            }
            self.settle();
        }
    }

    fn settle(&mut self) {
        loop {
            let mut moved = false;
            for (number, server) in &mut self.servers {
                server.flush().unwrap();
                for output in server.outputs().unwrap() {
                    moved = true;
                    match output {
                        ServerOutput::Replica(Output::Persist(batch)) => {
                            let mut log = self.logs[number].0.lock().unwrap();
                            if let Some(first) = batch.entries.first() {
                                log.retain(|entry| entry.index < first.index);
                            }
                            log.extend(batch.entries);
                            drop(log);
                            if let Some(hard_state) = batch.hard_state {
                                self.hard_states.insert(*number, hard_state);
                            }
                            server.replica_mut().persisted(batch.number).unwrap();
                        }
                        ServerOutput::Replica(Output::Send { to, bytes, .. }) => {
                            self.messages.push_back((*number, to, bytes));
                        }
                        ServerOutput::Refused(_, error) => self.refused.push(error),
                        _ => {}
                    }
                }
            }
            while let Some((from, to, bytes)) = self.messages.pop_front() {
                moved = true;
                if self.off.contains(&from) || self.off.contains(&to) {
                    continue;
                }
                if let Some(server) = self.servers.get_mut(&to) {
                    server.replica_mut().receive_from(from, &bytes).unwrap();
                }
            }
            if !moved {
                return;
            }
        }
    }
}

fn node(number: u64) -> NewNode {
    let public_key = [number as u8; 32];
    NewNode {
        node: Digest::of(&public_key),
        public_key,
        tls_key: Digest::of(&[number as u8, 1]),
        name: format!("server-{number}"),
        role: NodeRole::Server,
        address: format!("server-{number}:7654"),
        tier: Tier::Software,
        evidence: Digest::ZERO,
        serial: number,
        certificate: (Digest::of(&[number as u8, 2]), vec![1]),
    }
}

fn set_spare(number: u64, spare: bool) -> Command {
    Command::SetSpare(SetSpare { node: node(number).node, spare, replaces: None })
}

#[test]
fn admitted_servers_become_learners_and_then_voters() {
    let mut cluster = TestCluster::founded();
    assert_eq!(cluster.voters(), vec![1]);
    cluster.admit(2);
    cluster.admit(3);
    cluster.off.insert(3);
    cluster.elapse(2_000);
    assert_eq!(cluster.voters(), vec![1, 2], "one that does not answer does not vote");
    cluster.off.remove(&3);
    cluster.elapse(2_000);
    let mut voters = cluster.voters();
    voters.sort_unstable();
    assert_eq!(voters, vec![1, 2, 3]);
    let hashes: BTreeSet<Digest> = cluster.servers.values().map(|server| server.state().hash()).collect();
    assert_eq!(hashes.len(), 1);
}

#[test]
fn restarted_server_does_not_lead_without_votes_of_known_members() {
    let mut cluster = TestCluster::founded();
    for number in 2..=3 {
        cluster.admit(number);
    }
    cluster.elapse(2_000);
    assert_eq!((cluster.leader(), cluster.voters().len()), (1, 3));
    // When: it restarts with its log and without a checkpoint, and the others cannot be reached.
    let before = cluster.servers[&1].state().applied_index();
    cluster.off.extend([2, 3]);
    cluster.start(1);
    // Then: it does not lead by its vote alone, as it did when it founded the cluster, and commits nothing.
    for _ in 0..40 {
        cluster.elapse(50);
        assert!(!cluster.servers[&1].replica().leads());
    }
    assert!(cluster.servers[&1].state().applied_index() <= before);
    cluster.off.clear();
    cluster.elapse(2_000);
    assert_eq!(cluster.voters().len(), 3);
    let hashes: BTreeSet<Digest> = cluster.servers.values().map(|server| server.state().hash()).collect();
    assert_eq!(hashes.len(), 1);
}

#[test]
fn leaving_leader_is_replaced_and_removed_from_cluster() {
    let mut cluster = TestCluster::founded();
    cluster.admit(2);
    cluster.admit(3);
    cluster.elapse(2_000);
    assert_eq!(cluster.leader(), 1);
    cluster.set_standing(1, NodeStanding::Leaving);
    cluster.elapse(2_000);
    assert_ne!(cluster.leader(), 1);
    let mut voters = cluster.voters();
    voters.sort_unstable();
    assert_eq!(voters, vec![2, 3]);
    let state = cluster.servers[&cluster.leader()].state();
    assert!(state.node_of_server(1).is_none(), "it is forgotten");
}

#[test]
fn leaving_voter_is_removed_only_while_reachable_majority_remains() {
    let mut cluster = TestCluster::founded();
    for number in 2..=3 {
        cluster.admit(number);
    }
    cluster.elapse(2_000);
    cluster.off.insert(2);
    cluster.elapse(1_000);
    cluster.set_standing(3, NodeStanding::Leaving);
    cluster.elapse(2_000);
    assert_eq!(cluster.voters().len(), 3, "without it one of two would be in touch");
    cluster.off.remove(&2);
    cluster.elapse(2_000);
    let mut voters = cluster.voters();
    voters.sort_unstable();
    assert_eq!(voters, vec![1, 2]);
}

#[test]
fn leadership_transfers_and_message_with_wrong_sender_is_refused() {
    let mut cluster = TestCluster::founded();
    cluster.admit(2);
    cluster.elapse(2_000);
    assert_eq!((cluster.leader(), cluster.voters().len()), (1, 2));
    cluster.servers.get_mut(&1).unwrap().hand_over(None).unwrap();
    cluster.settle();
    cluster.elapse(200);
    assert_eq!(cluster.leader(), 2);
    cluster.servers.get_mut(&2).unwrap().elapse(50).unwrap();
    let outputs = cluster.servers.get_mut(&2).unwrap().outputs().unwrap();
    let bytes = outputs.into_iter().find_map(|output| match output {
        ServerOutput::Replica(Output::Send { bytes, .. }) => Some(bytes),
        _ => None,
    });
    let refused =
        cluster.servers.get_mut(&1).unwrap().replica_mut().receive_from(3, &bytes.expect("a heartbeat"));
    assert!(matches!(refused, Err(ReplicaError::Refused { from: 2, .. })), "{refused:?}");
}

#[test]
fn leadership_transfers_only_to_reachable_voter_that_caught_up() {
    // Given three voters.
    let mut cluster = TestCluster::founded();
    for number in 2..=3 {
        cluster.admit(number);
        cluster.elapse(2_000);
    }
    let hand_over = |cluster: &mut TestCluster, from: u64, to: u64| {
        let answer = cluster.servers.get_mut(&from).unwrap().hand_over(Some(to));
        cluster.settle();
        cluster.elapse(200);
        answer.map_err(|error| error.to_string())
    };
    assert_eq!((cluster.leader(), hand_over(&mut cluster, 1, 1)), (1, Ok(1)), "it leads already");
    assert_eq!((hand_over(&mut cluster, 1, 3), cluster.leader()), (Ok(3), 3));
    assert!(hand_over(&mut cluster, 1, 2).unwrap_err().contains("does not lead"));
    // When a server is off or does not vote, then it cannot take over.
    cluster.off.insert(2);
    cluster.set_standing(1, NodeStanding::Admitted);
    assert_eq!(hand_over(&mut cluster, 3, 2), Err("server 2 has not caught up".to_owned()));
    cluster.elapse(3_000);
    for (to, why) in [(2, "server 2 cannot be reached"), (9, "server 9 does not vote")] {
        assert_eq!(hand_over(&mut cluster, 3, to), Err(why.to_owned()));
    }
    let any = cluster.servers.get_mut(&3).unwrap().hand_over(None);
    assert_eq!(any.unwrap(), 1, "the only other one that is there");
}

#[test]
fn state_keeps_reported_version_of_every_server() {
    let mut cluster = TestCluster::founded();
    cluster.admit(2);
    cluster.earlier.insert(3, OLDEST_SERVED_LEVEL);
    cluster.admit(3);
    cluster.greet();
    cluster.elapse(2_000);
    for number in 1..=3 {
        let server = &cluster.servers[&number];
        for other in 1..=3 {
            let kept = server.state().version_of(&node(other).node).unwrap();
            assert_eq!(*kept, cluster.version(other), "of {other}, at {number}");
        }
    }
    // When: a server reports another version, this one replaces the stored one.
    cluster.earlier.remove(&3);
    cluster.greet();
    cluster.elapse(1_000);
    assert_eq!(cluster.servers[&1].state().understood_by_all(), NEWEST_FEATURE_LEVEL);
}

#[test]
fn command_unknown_to_earlier_version_is_refused_until_upgrade() {
    let raise = Command::RaiseFeatureLevel(RaiseFeatureLevel::to(OLDEST_SERVED_LEVEL + 1));
    let mut newer = grey_fixtures::submit([]);
    let mut spec = grey_fixtures::noop_spec();
    spec.options.separated = Some(());
    newer.groups = vec![GroupSubmission { spec, count: 1 }];
    let newer = Command::Submit(newer);
    // Given: 1 server of 3 has the earlier version.
    let mut cluster = TestCluster::founded();
    cluster.admit(2);
    cluster.earlier.insert(3, OLDEST_SERVED_LEVEL);
    cluster.admit(3);
    cluster.greet();
    cluster.elapse(2_000);
    let before = cluster.servers[&1].replica().commit_index();
    // When: the next level is requested, and a command that needs it. Then: neither is proposed, and all servers go on.
    cluster.propose(raise.clone());
    cluster.propose(newer.clone());
    let refused: Vec<String> = cluster.refused.drain(..).map(|error| error.to_string()).collect();
    assert!(refused[0].contains("server-3 understands feature levels up to"), "{refused:?}");
    assert!(refused[1].contains("is needed"), "{refused:?}");
    assert_eq!((refused.len(), cluster.servers[&1].replica().commit_index()), (2, before));
    // When: it has the new version, too. Then: the level comes into force.
    cluster.earlier.remove(&3);
    cluster.start(3);
    cluster.elapse(2_000);
    cluster.greet();
    cluster.elapse(1_000);
    cluster.propose(raise);
    cluster.propose(newer);
    assert!(cluster.refused.is_empty(), "{:?}", cluster.refused);
    cluster.elapse(1_000);
    for server in cluster.servers.values() {
        assert_eq!(server.state().feature_level(), OLDEST_SERVED_LEVEL + 1);
    }
}

#[test]
fn server_halts_on_feature_level_that_it_does_not_understand() {
    let mut cluster = TestCluster::founded();
    cluster.greet();
    cluster.elapse(500);
    cluster.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(OLDEST_SERVED_LEVEL + 1)));
    // The entry is in its log when it restarts with the earlier version. As the only voter, it applies the entry at
    // once.
    cluster.earlier.insert(1, OLDEST_SERVED_LEVEL);
    let log = cluster.logs[&1].clone();
    let last_index = log.0.lock().unwrap().last().unwrap().index;
    let membership = Membership { voters: vec![1], ..Membership::default() };
    let hard_state = cluster.hard_states[&1];
    let recovered = Recovered { membership, hard_state, last_index, ..Recovered::default() };
    let options = Options { id: 1, seed: 1, checkpoint_bytes: u64::MAX, version: cluster.version(1) };
    let mut replica = Replica::new(&options, recovered, Box::new(log)).unwrap();
    // Complete its durable writes first.
    let halted = (0..10).find_map(|_| {
        let numbers: Vec<u64> = replica
            .outputs()
            .filter_map(|output| match output {
                Output::Persist(batch) => Some(batch.number),
                _ => None,
            })
            .collect();
        numbers.into_iter().find_map(|number| replica.persisted(number).err())
    });
    match halted {
        Some(ReplicaError::NotUnderstood { level, understands }) => {
            assert_eq!((level, understands), (OLDEST_SERVED_LEVEL + 1, OLDEST_SERVED_LEVEL));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_spare_learns_until_it_is_promoted() {
    let mut cluster = TestCluster::with_spares(1);
    assert_eq!(cluster.members(), (vec![1, 2, 3], vec![4]));
    cluster.propose(set_spare(4, false));
    cluster.elapse(1_000);
    assert_eq!(cluster.members(), (vec![1, 2, 3, 4], vec![]));
    cluster.propose(set_spare(4, true));
    cluster.elapse(1_000);
    assert_eq!(cluster.members(), (vec![1, 2, 3], vec![4]));
}

#[test]
fn spare_replaces_lost_voter_which_returns_as_spare() {
    let mut cluster = TestCluster::with_spares(1);
    cluster.off.insert(3);
    cluster.elapse(REPLACE_AFTER_MS - 1_000);
    assert_eq!(cluster.members(), (vec![1, 2, 3], vec![4]), "it may yet come back");
    cluster.elapse(2_000);
    assert_eq!(cluster.members(), (vec![1, 2, 4], vec![3]));
    assert_eq!(cluster.servers[&1].replica().losses_tolerated(), Some(1));
    // The loss of another server stops nothing.
    cluster.off.insert(2);
    let before = cluster.servers[&1].state().applied_index();
    cluster.propose(Command::Tick);
    assert_eq!(cluster.servers[&1].state().applied_index(), before + 1);
    cluster.off.clear();
    cluster.elapse(5_000);
    assert_eq!(cluster.members(), (vec![1, 2, 4], vec![3]));
    assert!(cluster.servers[&1].state().is_spare(&node(3).node));
    let hashes: BTreeSet<Digest> = cluster.servers.values().map(|server| server.state().hash()).collect();
    assert_eq!(hashes.len(), 1);
}

#[test]
fn lost_voter_stays_until_spare_is_in_step() {
    let mut cluster = TestCluster::with_spares(1);
    cluster.off.extend([3, 4]);
    cluster.elapse(3 * REPLACE_AFTER_MS);
    assert_eq!(cluster.members(), (vec![1, 2, 3], vec![4]));
    assert_eq!(cluster.servers[&1].replica().losses_tolerated(), Some(0));
    // As soon as a spare answers, it takes the place.
    cluster.off.remove(&4);
    cluster.elapse(3_000);
    assert_eq!(cluster.members(), (vec![1, 2, 4], vec![3]));
}

#[test]
fn a_leader_that_is_made_a_spare_hands_on_leadership_first() {
    let mut cluster = TestCluster::with_spares(0);
    assert_eq!(cluster.leader(), 1);
    cluster.propose(set_spare(1, true));
    cluster.elapse(3_000);
    assert_ne!(cluster.leader(), 1);
    assert_eq!(cluster.members(), (vec![2, 3], vec![1]));
}
