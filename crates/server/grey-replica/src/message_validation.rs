//! Validation of messages before the engine receives them. The engine trusts its peers, and panics if a message
//! contradicts its log. An authenticated peer can still be faulty.
//!
//! The checks compare one message with itself and with this server's log. They cannot find a peer that lies
//! consistently, such as a leader about entries or a follower about its durable ones: the engine tolerates crashes, not
//! lies.

use std::collections::BTreeSet;

use grey_core::limits;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{RawNode, StateRole};

use crate::raft_log::RaftLog;

/// Terms and indexes stay below this, so that a proof can state them: 2^52.
pub(crate) const MAX_NUMBER: u64 = 1 << 52;
/// The maximum distance of a message's term from this server's. With one election every tick, it takes more than 6
/// years.
const MAX_TERM_DISTANCE: u64 = 1 << 32;
/// The most bytes that a heartbeat may carry for reads. This replica uses 8.
const CONTEXT_BYTES: usize = 16;
/// The most bytes of entries in one message: entries up to the engine's own limit, or one that alone is larger.
const MESSAGE_BYTES: usize = 2 * 1024 * 1024 + limits::ENTRY_BYTES;
/// The most bytes of a message. A leader of 0.5.0 puts up to 8 MiB of state into a message that names a snapshot, until it
/// has heard the version of the follower.
pub(crate) const MAX_MESSAGE_BYTES: usize = 16 * 1024 * 1024;
/// The most servers of a kind in a membership.
const MEMBERS: usize = 64;

fn ensure(holds: bool, wrong: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(wrong) }
}

/// Refuses a message that the engine could not handle, with the reason.
pub(crate) fn validate(message: &Message, engine: &RawNode<RaftLog>) -> Result<(), &'static str> {
    let raft = &engine.raft;
    ensure(message.to == raft.id, "it is for another server")?;
    ensure(message.from != 0 && message.from != raft.id, "its sender is nobody, or this server itself")?;
    ensure(message.term >= 1, "it has no term")?;
    let latest = MAX_NUMBER.min(raft.term.saturating_add(MAX_TERM_DISTANCE));
    ensure(message.term <= latest, "its term is impossibly far ahead")?;
    let numbers = [message.index, message.log_term, message.commit, message.commit_term, message.reject_hint];
    ensure(numbers.iter().all(|number| *number <= MAX_NUMBER), "a number of it is impossible")?;
    ensure(message.context.len() <= CONTEXT_BYTES, "its context is too long")?;
    ensure(
        message.priority == 0 && message.deprecated_priority == 0,
        "it has a priority, which no server has",
    )?;
    ensure(message.request_snapshot == 0, "it asks for a snapshot, which no server does")?;
    let carries_state = message.msg_type == MessageType::MsgSnapshot;
    ensure(
        carries_state == message.snapshot.is_some(),
        "it has a snapshot although its kind has none, or lacks one",
    )?;
    let size = message.entries.iter().map(|entry| entry.data.len()).fold(0usize, usize::saturating_add);
    ensure(size <= MESSAGE_BYTES, "its entries are too large")?;
    if message.msg_type != MessageType::MsgAppend {
        ensure(message.entries.is_empty(), "it carries entries and is no append")?;
    }
    match message.msg_type {
        MessageType::MsgAppend => append(message, engine),
        MessageType::MsgHeartbeat => {
            // The engine answers a message of an earlier term without reading it.
            ensure(
                message.term < raft.term || message.commit <= raft.raft_log.last_index(),
                "it commits entries that this server has acknowledged and lacks, as after a rollback of its disk; remove \
                 this server with `grey node remove`, and let it join with an empty data directory",
            )
        }
        MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => response(message, engine),
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote | MessageType::MsgTimeoutNow => Ok(()),
        MessageType::MsgSnapshot => snapshot_message(message),
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
            // This server requests votes only when its log is durable, so there are no answers before.
            let is_candidate = matches!(raft.state, StateRole::PreCandidate | StateRole::Candidate);
            let asked = raft.raft_log.persisted == raft.raft_log.last_index();
            // A late answer to an earlier election is valid, and the engine drops it by its term.
            let is_late = message.term < raft.term;
            ensure(asked || !is_candidate || is_late, "it answers what was not asked yet")
        }
        // Servers do not forward proposals, reads or transfers of leadership.
        _ => Err("no server sends such a message"),
    }
}

fn append(message: &Message, engine: &RawNode<RaftLog>) -> Result<(), &'static str> {
    let (raft, log) = (&engine.raft, &engine.raft.raft_log);
    ensure((message.index == 0) == (message.log_term == 0), "the entry before its entries has no term")?;
    ensure(message.log_term <= message.term, "its entries follow one of a later term")?;
    let (mut index, mut term) = (message.index, message.log_term.max(1));
    for entry in &message.entries {
        index += 1;
        ensure(entry.index == index, "its entries have a gap")?;
        ensure(entry.term >= term && entry.term <= message.term, "its entries' terms go back")?;
        term = entry.term;
        kind(entry)?;
    }
    if message.term < raft.term || message.index < log.committed {
        return Ok(());
    }
    // A leader has all committed entries. Without this check, the engine would search below them for the point where
    // the logs diverge.
    let committed = log.term(log.committed).unwrap_or(0);
    ensure(message.log_term >= committed, "its entries follow one that contradicts what is committed")
}

fn kind(entry: &Entry) -> Result<(), &'static str> {
    ensure(entry.entry_type != EntryType::EntryConfChange, "an entry is of a kind that no server writes")?;
    ensure(entry.context.is_empty(), "an entry has a context")?;
    ensure(entry.data.len() <= limits::ENTRY_BYTES, "an entry is too large")
}

fn response(message: &Message, engine: &RawNode<RaftLog>) -> Result<(), &'static str> {
    let raft = &engine.raft;
    if raft.state != StateRole::Leader || message.term != raft.term {
        return Ok(());
    }
    let last = raft.raft_log.last_index();
    let within = message.index <= last && message.commit <= last;
    ensure(within, "it has more entries than this leader")?;
    ensure(
        !message.reject || message.reject_hint <= message.index,
        "it asks for what lies behind what it refused",
    )
}

pub(crate) fn snapshot_message(message: &Message) -> Result<(), &'static str> {
    let metadata = message.get_snapshot().get_metadata();
    let numbers = 1..=MAX_NUMBER;
    ensure(
        numbers.contains(&metadata.index)
            && numbers.contains(&metadata.term)
            && metadata.term <= message.term,
        "its snapshot has an impossible index or term",
    )?;
    let members = metadata.get_conf_state();
    let (voters, outgoing) = (&members.voters, &members.voters_outgoing);
    let (learners, next) = (&members.learners, &members.learners_next);
    for list in [voters, outgoing, learners, next] {
        let distinct: BTreeSet<u64> = list.iter().copied().collect();
        let right = distinct.len() == list.len() && list.len() <= MEMBERS && !distinct.contains(&0);
        ensure(right, "its membership names a server twice, none, or too many")?;
    }
    ensure(!voters.is_empty(), "its membership has no voter")?;
    let votes = |id: &u64| voters.contains(id) || outgoing.contains(id);
    ensure(!learners.iter().any(votes), "its membership has a learner that votes")?;
    let leaving = next.iter().all(|id| outgoing.contains(id) && !learners.contains(id));
    ensure(leaving, "its membership has a server that becomes a learner and did not vote")?;
    ensure(!outgoing.is_empty() || !members.auto_leave, "its membership leaves what it is not in")
}
