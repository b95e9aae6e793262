//! Election timeouts that grow while the links between servers stall.
//!
//! TCP holds back all messages behind a lost packet, which looks like a dead server until they arrive. A silence that
//! has ended was a stall, and recent stalls add to the timeouts. Only availability depends on this: reads and leases
//! need the answers of a quorum, whatever the timeouts are.
//!
//! The first stall has no history. So the caller probes a silent server over other connections, and an answer shows
//! that the silence is a stall.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};

use crate::raft_log::RaftLog;
use crate::replica::Replica;

/// The silences that count as stalls. Shorter ones are jitter or a pause of this server, and longer ones are outages.
const STALL_MS: Range<u64> = 180..2_500;
const REMEMBERED_MS: u64 = 30_000;
/// With more, an election would outlast the leases of workers.
const MAX_EXTRA_MS: u64 = 1_500;
/// Enough to reach [`MAX_EXTRA_MS`].
const MAX_STALLS: usize = 9;
const _: () = assert!(MAX_STALLS as u64 * STALL_MS.start >= MAX_EXTRA_MS);
/// The silences during which a probe is of use. They begin after 2 missing heartbeats.
const PROBED_MS: Range<u64> = 110..MAX_EXTRA_MS;
/// The silence of a quorum that a leader always sits out. Followers that miss it elect another one meanwhile.
const QUORUM_TIMEOUT_MS: u64 = 800;

/// The recent stalls between this server and its leader or followers.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    now_ms: u64,
    term: u64,
    /// The time of each server's last message in `term`.
    heard_ms: BTreeMap<u64, u64>,
    /// The servers that have answered a probe since their last message.
    alive: BTreeSet<u64>,
    /// The end and the length of each stall.
    recent: VecDeque<(u64, u64)>,
}

impl Stalls {
    pub(crate) fn elapse(&mut self, elapsed_ms: u64) {
        self.now_ms = self.now_ms.saturating_add(elapsed_ms);
    }

    /// Notes a message of another server.
    pub(crate) fn heard(&mut self, message: &Message) {
        use MessageType::{
            MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse, MsgRequestVoteResponse,
        };
        // A vote counts, so that a new leader has heard a quorum.
        let counted =
            [MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse, MsgRequestVoteResponse];
        if message.term < self.term || !counted.contains(&message.msg_type) {
            return;
        }
        if message.term > self.term {
            self.term = message.term;
            self.heard_ms.clear();
            self.alive.clear();
        }
        let silent_ms = self.silent_ms(message.from);
        self.heard_ms.insert(message.from, self.now_ms);
        self.alive.remove(&message.from);
        if STALL_MS.contains(&silent_ms) {
            self.recent.push_front((self.now_ms, silent_ms));
            self.recent.truncate(MAX_STALLS);
        }
    }

    fn silent_ms(&self, server: u64) -> u64 {
        self.heard_ms.get(&server).map_or(u64::MAX, |heard_ms| self.now_ms - heard_ms)
    }

    fn extra_ms(&self) -> u64 {
        let recent = self.recent.iter().filter(|(ended_ms, _)| self.now_ms - ended_ms < REMEMBERED_MS);
        recent.map(|(_, length_ms)| length_ms).sum::<u64>().min(MAX_EXTRA_MS)
    }

    /// Whether to wait for a server: for `timeout_ms` of silence, or longer if it is known to be alive.
    fn waits_for(&self, server: u64, timeout_ms: u64) -> bool {
        let silent_ms = self.silent_ms(server);
        silent_ms < timeout_ms || (silent_ms < MAX_EXTRA_MS && self.alive.contains(&server))
    }

    /// Ticks the engine, whose own timeouts are fixed, and holds these back while a silence may be a stall.
    pub(crate) fn tick(&self, engine: &mut RawNode<RaftLog>) {
        let raft = &mut engine.raft;
        match raft.state {
            // Without ticks, a follower neither starts an election nor votes in one.
            StateRole::Follower if self.waits_for(raft.leader_id, self.extra_ms()) => return,
            StateRole::Leader if raft.election_elapsed + 1 >= raft.election_timeout() => {
                // An answer can stall in both directions.
                let (own, timeout_ms) = (raft.id, QUORUM_TIMEOUT_MS + 2 * self.extra_ms());
                let heard =
                    self.heard_ms.keys().copied().filter(|server| self.waits_for(*server, timeout_ms));
                if raft.prs().has_quorum(&heard.chain([own]).collect()) {
                    raft.check_quorum = false;
                    // The skipped check would also have reset `recent_active`, by which the leader finds lost servers.
                    raft.mut_prs().quorum_recently_active(own);
                }
            }
            _ => {}
        }
        engine.tick();
        engine.raft.check_quorum = true;
    }
}

impl Replica {
    /// Whether this server misses the messages of another one, and the caller should ask that one for its leader.
    pub fn wants_probe(&self, server: u64) -> bool {
        [server, self.id()].contains(&self.leader())
            && PROBED_MS.contains(&self.stalls.silent_ms(server))
            && !self.stalls.alive.contains(&server)
    }

    /// Reports the leader that a server has named in its answer to a probe.
    pub fn probed(&mut self, server: u64, leader: u64) {
        if self.wants_probe(server) && leader == self.leader() {
            self.stalls.alive.insert(server);
        }
    }
}
