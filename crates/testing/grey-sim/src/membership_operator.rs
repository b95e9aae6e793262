//! The operator of a storm with membership changes. It admits servers and workers, removes servers, and starts and ends
//! their processes accordingly. The leader changes the Raft membership itself.

use std::collections::BTreeSet;

use grey_core::{
    AdmitNode, Command, CreateJoinToken, EnrolFounder, JoinTokenRow, NewNode, NodeRole, NodeStanding,
    SetNodeStanding, State, Tier, TokenRole, TokenRow,
};
use grey_proof::Digest;
use grey_replica::Membership;

use crate::faults::Fault;
use crate::network::NodeIndex;
use crate::random::Stream;
use crate::server::Ended;
use crate::workload::WALL_MS;
use crate::world::{Event, Node, Process, World};

/// Validity of tokens, in milliseconds.
const GOOD_MS: u64 = 3_600_000;
/// Interval between two cycles, in microseconds.
const CYCLE_US: u64 = 100_000;
/// Maximum number of commands per cycle.
const MAX_COMMANDS: usize = 8;

/// Number of servers that may join during a storm.
pub const SPARES: usize = 3;

/// The desired membership, and the progress towards it.
#[derive(Debug)]
pub struct Operator {
    /// Desired members, by position.
    belongs: BTreeSet<NodeIndex>,
    /// Position of the next server that joins. Its number is the position plus 1, because numbers are given in order.
    next: NodeIndex,
    /// Number of servers with which the cluster is formed.
    formed_of: usize,
    /// Nodes to start once they are admitted.
    waiting: BTreeSet<NodeIndex>,
    /// Whether the membership differs from the desired one.
    under_way: bool,
    looked_us: u64,
}

impl Operator {
    /// Admits a forgotten worker again. Returns whether that was not planned before.
    pub fn lets_in_again(&mut self, worker: NodeIndex) -> bool {
        self.waiting.insert(worker)
    }

    /// Whether a node waits for its admission.
    pub fn is_waiting(&self, node: NodeIndex) -> bool {
        self.waiting.contains(&node)
    }
}

impl World {
    /// Starts the first server alone, as in every real cluster. The other nodes join it.
    pub fn form_of(&mut self, servers: usize) {
        let entering = (1..servers).chain(self.servers..self.servers + self.workers);
        self.operator = Some(Operator {
            belongs: (0..servers).collect(),
            next: servers,
            formed_of: servers,
            waiting: entering.collect(),
            under_way: true,
            looked_us: 0,
        });
        self.founders = 1;
        let enter = self.nodes.iter_mut().take(self.servers + self.workers).skip(1);
        enter.for_each(|node| node.stays_down = true);
    }

    /// The desired members.
    pub fn members(&self) -> Vec<NodeIndex> {
        match &self.operator {
            Some(operator) => operator.belongs.iter().copied().collect(),
            None => (0..self.servers).collect(),
        }
    }

    /// Whether the membership differs from the desired one.
    pub fn is_changing(&self) -> bool {
        self.operator.as_ref().is_some_and(|operator| operator.under_way)
    }

    /// Replaces a server by a new one: a server without its disk if there is one, or else any, which may lose its disk
    /// now.
    pub fn replace(&mut self, chance: &mut Stream) {
        let members = self.members();
        let is = |index: &NodeIndex, what: fn(&Node) -> bool| self.nodes.get(*index).is_some_and(what);
        let lost: Vec<NodeIndex> =
            members.iter().copied().filter(|index| is(index, |node| node.lost)).collect();
        let at_risk = members.iter().any(|index| is(index, |node| node.at_risk));
        let victims = if lost.is_empty() { &members } else { &lost };
        let (victim, wipes) = (chance.pick(victims).copied(), chance.chance(500_000));
        let (Some(victim), false) = (victim, at_risk || self.is_changing()) else { return };
        let newcomer = self.operator.as_ref().map_or(self.servers, |operator| operator.next);
        if newcomer >= self.servers {
            return;
        }
        if lost.is_empty() && wipes && self.may_lose() {
            self.lose(victim);
        }
        let (leaving, entering) = (self.name(victim), self.name(newcomer));
        self.trace.fold(&[self.now_us, 21, victim as u64, newcomer as u64]);
        self.trace.say(self.now_us, || format!("{leaving} is to leave, {entering} to enter"));
        self.enters(newcomer);
        if let Some(operator) = &mut self.operator {
            operator.belongs.remove(&victim);
            operator.belongs.insert(newcomer);
            operator.waiting.insert(newcomer);
            (operator.next, operator.under_way) = (newcomer + 1, true);
        }
    }

    /// Proposes the next steps to the leader, and starts and ends processes.
    pub fn operate(&mut self, index: NodeIndex) -> Result<(), Ended> {
        let now_us = self.now_us;
        let due = self.operator.as_ref().is_some_and(|operator| now_us >= operator.looked_us + CYCLE_US);
        if !due || self.leader() != Some(index) {
            return Ok(());
        }
        let (Some(server), Some(operator)) = (self.nodes.get(index).and_then(Node::server), &self.operator)
        else {
            return Ok(());
        };
        let state = server.replica().state();
        let there = |node: &NodeIndex| state.node(&self.newcomer(*node).node).is_some();
        let entered: Vec<NodeIndex> = operator.waiting.iter().copied().filter(there).collect();
        let membership = server.replica().membership();
        let gone: Vec<NodeIndex> = (0..operator.next)
            .filter(|server| !operator.belongs.contains(server) && !there(server))
            .filter(|server| !takes_part(&membership, *server))
            .collect();
        let voters: Vec<u64> = operator.belongs.iter().map(|server| *server as u64 + 1).collect();
        // A server uses the membership that it has applied. One without the last change requests votes from the
        // previous majority. So a loss could leave too few servers of either majority until every server has the
        // change.
        let all_know = operator.belongs.iter().filter_map(|index| self.nodes.get(*index)).all(|node| {
            node.lost || node.server().is_some_and(|server| is_of(&server.replica().membership(), &voters))
        });
        let settled = is_of(&membership, &voters)
            && all_know
            && state.nodes().filter(|row| row.role == NodeRole::Server).count() == voters.len();
        let commands = self.commands(state, operator);
        self.let_start_and_end(&entered, &gone);
        if let Some(operator) = &mut self.operator {
            operator.looked_us = now_us;
            operator.waiting.retain(|node| !entered.contains(node));
            if settled && std::mem::take(&mut operator.under_way) && operator.next > operator.formed_of {
                self.counters.count(Fault::Replace);
            }
        }
        match self.nodes.get_mut(index).map(|node| &mut node.process) {
            Some(Process::Server(server)) if !commands.is_empty() => server.propose(commands),
            _ => Ok(()),
        }
    }

    fn let_start_and_end(&mut self, entered: &[NodeIndex], gone: &[NodeIndex]) {
        for index in entered {
            if let Some(node) = self.nodes.get_mut(*index) {
                node.stays_down = false;
                self.queue.push(self.now_us, Event::Start { node: *index });
            }
        }
        for index in gone {
            self.kill(*index);
            self.nodes.get_mut(*index).into_iter().for_each(|node| node.stays_down = true);
        }
    }

    /// The next commands, up to the limit. Later cycles repeat commands without effect.
    fn commands(&self, state: &State, operator: &Operator) -> Vec<Command> {
        if state.meta().cluster.is_none() {
            return Vec::new();
        }
        if state.nodes().next().is_none() {
            return vec![self.enrolment()];
        }
        let (mut commands, numbered) = (Vec::new(), state.meta().servers_numbered);
        for server in 0..operator.next {
            let row = state.node(&self.newcomer(server).node);
            let admitted = row.is_some_and(|row| row.standing == NodeStanding::Admitted);
            if admitted && !operator.belongs.contains(&server) {
                commands.push(self.standing(server, NodeStanding::Leaving));
            }
        }
        let next = usize::try_from(numbered).ok().filter(|place| operator.waiting.contains(place));
        let workers = operator.waiting.range(self.servers..).copied();
        for node in next.into_iter().chain(workers) {
            let (create, admit) = self.admission(node);
            let Command::AdmitNode(body) = &admit else { continue };
            if state.node(&body.node.node).is_none() {
                let has_token = state.join_tokens().any(|token| token.id == body.token);
                commands.push(if has_token { admit } else { create });
            }
        }
        commands.truncate(MAX_COMMANDS);
        commands
    }

    /// The identity with which a server or a worker joins. A server's keys are placeholders, because the simulation
    /// encrypts nothing.
    fn newcomer(&self, index: NodeIndex) -> NewNode {
        let name = self.name(index);
        let worker = index.checked_sub(self.servers).and_then(|number| self.identities.get(number));
        let public_key = match worker {
            Some(identity) => identity.verifying_key.to_bytes(),
            None => Digest::of(name.as_bytes()).0,
        };
        let node = Digest::of(&public_key);
        let (role, address) = match worker {
            Some(_) => (NodeRole::Worker, String::new()),
            None => (NodeRole::Server, format!("{name}:7654")),
        };
        NewNode {
            node,
            public_key,
            tls_key: Digest::of(format!("the TLS key of {name}").as_bytes()),
            name,
            role,
            address,
            tier: Tier::Software,
            evidence: Digest::ZERO,
            serial: index as u64 + 1,
            // The certificate that a worker names in its statements.
            certificate: (Digest::of(&node.0), vec![1]),
        }
    }

    /// The command that enrols the first server.
    pub fn enrolment(&self) -> Command {
        let token = TokenRow {
            id: Digest::of(b"the operator's token"),
            name: "operator".to_owned(),
            role: TokenRole::Operator,
            tenant: None,
            expires_wall_ms: WALL_MS + GOOD_MS,
            created_wall_ms: WALL_MS,
            created_by: String::new(),
        };
        Command::EnrolFounder(EnrolFounder { node: self.newcomer(0), token, wall_ms: WALL_MS })
    }

    /// The commands that create a join token for a server or a worker, and admit the node with it.
    pub fn admission(&self, index: NodeIndex) -> (Command, Command) {
        // A forgotten worker joins again with another token.
        let worker = index.checked_sub(self.servers).and_then(|number| self.identities.get(number));
        self.admission_in(index, worker.map_or(0, |identity| identity.incarnation))
    }

    /// The commands with which a node joined before its process started for the `life`th time.
    pub fn admission_in(&self, index: NodeIndex, life: u64) -> (Command, Command) {
        let node = self.newcomer(index);
        let id = Digest::of(format!("the secret for {} in life {life}", node.name).as_bytes());
        let nonce = Digest::of(format!("the challenge to {} in life {life}", node.name).as_bytes()).0;
        let (created_wall_ms, expires_wall_ms) = (WALL_MS, WALL_MS + GOOD_MS);
        let token = JoinTokenRow { id, role: node.role, expires_wall_ms, created_wall_ms };
        let admit = AdmitNode { token: id, nonce, node, wall_ms: WALL_MS };
        (Command::CreateJoinToken(CreateJoinToken { token }), Command::AdmitNode(admit))
    }

    /// The command that changes the standing of a server or a worker.
    pub fn standing(&self, index: NodeIndex, standing: NodeStanding) -> Command {
        Command::SetNodeStanding(SetNodeStanding { node: self.newcomer(index).node, standing })
    }
}

/// Whether the voters are exactly these, and no change is in flight.
fn is_of(membership: &Membership, voters: &[u64]) -> bool {
    let mut present = membership.voters.clone();
    present.sort_unstable();
    present == voters && membership.learners.is_empty() && membership.voters_outgoing.is_empty()
}

/// Whether a server is a voter or a learner.
fn takes_part(membership: &Membership, index: NodeIndex) -> bool {
    let number = index as u64 + 1;
    let lists = [&membership.voters, &membership.voters_outgoing, &membership.learners];
    lists.iter().any(|list| list.contains(&number))
}
