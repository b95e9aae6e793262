//! The encoding of a log entry: feature level, kind, time and a compact body.

use serde::Serialize;

use super::requested::Requested;
use super::{Command, DECLARED_KINDS};
use crate::audit::Requester;
use crate::cluster::OtherDraft;
use crate::jobs::Submit;
use crate::model::{
    ListedOptions, NEWEST_FEATURE_LEVEL, OLDEST_FEATURE_LEVEL, RELEASED_LEVEL, StatementVersion,
    decode_whole, limits,
};
use crate::workers::{RegisterWorker, Report};

const HEADER_BYTES: usize = 12;

const KIND_TICK: u16 = 7;
const KIND_REQUESTED: u16 = 36;
// Released forms of commands with further fields. A new field is a tagged one instead, and needs no kind.
const KIND_SUBMIT_OPTIONS: u16 = 34;
const KIND_REGISTER_WORKER_OPTIONS: u16 = 35;
const KIND_SUBMIT_WITHIN_QUOTA: u16 = 41;
const KIND_REPORT_V2: u16 = 50;

const _: () = {
    let own = [
        KIND_TICK,
        KIND_REQUESTED,
        KIND_SUBMIT_OPTIONS,
        KIND_REGISTER_WORKER_OPTIONS,
        KIND_SUBMIT_WITHIN_QUOTA,
        KIND_REPORT_V2,
    ];
    let mut is_taken = [false; 1 << u16::BITS];
    let mut at = 0;
    while at < own.len() + DECLARED_KINDS.len() {
        let kind = if at < own.len() { own[at] } else { DECLARED_KINDS[at - own.len()] } as usize;
        assert!(!is_taken[kind], "2 commands have the same kind");
        is_taken[kind] = true;
        at += 1;
    }
};

/// A command with the cluster time of its proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Cluster time of the leader in milliseconds. It is clamped when the entry is applied.
    pub time_ms: u64,
    pub command: Command,
}

/// The reason why bytes are not an entry of this version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// Another version wrote the entry. The node must stop, and must not skip it.
    #[error(
        "entry of feature level {level} and kind {kind}; this version understands {OLDEST_FEATURE_LEVEL} to {NEWEST_FEATURE_LEVEL}; install a newer one"
    )]
    Unknown {
        /// The entry's feature level.
        level: u16,
        kind: u16,
    },
    #[error(transparent)]
    Draft(#[from] OtherDraft),
    /// The kind is known, but the body does not decode.
    #[error("entry of kind {kind} has a body that does not decode")]
    Malformed {
        /// The entry's kind.
        kind: u16,
    },
    /// The entry is larger than its kind allows.
    #[error("the request has {size_bytes} bytes as a log entry; the limit is {limit_bytes}")]
    TooLarge {
        /// The size of the entry.
        size_bytes: usize,
        limit_bytes: usize,
    },
}

impl EntryError {
    /// Whether the node must stop. Another version wrote the entry, and skipping it would make replicas differ.
    pub fn must_halt(&self) -> bool {
        matches!(self, EntryError::Unknown { .. } | EntryError::Draft(_))
    }
}

impl Entry {
    /// Encodes the entry. Fails only when a submission would exceed [`limits::SUBMISSION_BYTES`], or any other entry
    /// [`limits::ENTRY_BYTES`].
    pub fn encode(&self) -> Result<Vec<u8>, EntryError> {
        let mut bytes = Vec::with_capacity(256);
        bytes.extend_from_slice(&self.command.feature_level().to_le_bytes());
        bytes.extend_from_slice(&[0; 2]);
        bytes.extend_from_slice(&self.time_ms.to_le_bytes());
        let (kind, is_encoded) = match &self.command {
            Command::Submit(body) if body.within_quota => {
                with_body(&mut bytes, KIND_SUBMIT_WITHIN_QUOTA, &(body, body.listed_options()))
            }
            Command::Submit(body) if body.groups.iter().any(|group| !group.spec.options.is_empty()) => {
                with_body(&mut bytes, KIND_SUBMIT_OPTIONS, &(body, body.listed_options()))
            }
            Command::RegisterWorker(body) if !body.abilities.is_empty() => {
                with_body(&mut bytes, KIND_REGISTER_WORKER_OPTIONS, &(body, &body.abilities))
            }
            Command::Report(body) if body.version() == StatementVersion::V2 => {
                with_body(&mut bytes, KIND_REPORT_V2, &body.as_version_2())
            }
            Command::Requested(body) => {
                let command = Entry { time_ms: 0, command: body.command.clone() }.encode()?;
                with_body(&mut bytes, KIND_REQUESTED, &(&body.requester, command))
            }
            Command::Tick => (KIND_TICK, true),
            declared => declared.encode_declared(&mut bytes).ok_or(EntryError::Malformed { kind: 0 })?,
        };
        if !is_encoded {
            return Err(EntryError::Malformed { kind });
        }
        if let Some(place) = bytes.get_mut(2..4) {
            place.copy_from_slice(&kind.to_le_bytes());
        }
        let limit_bytes = match self.command {
            Command::Submit(_) | Command::StartVerification(_) | Command::StartChecks(_) => {
                limits::SUBMISSION_BYTES
            }
            _ => limits::ENTRY_BYTES,
        };
        within(bytes.len(), limit_bytes)?;
        Ok(bytes)
    }

    /// Decodes an entry. The entry must use all bytes.
    pub fn decode(bytes: &[u8]) -> Result<Entry, EntryError> {
        within(bytes.len(), limits::ENTRY_BYTES)?;
        let Some((header, body)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
            return Err(EntryError::Malformed { kind: 0 });
        };
        let [l0, l1, k0, k1, time @ ..] = *header;
        let level = u16::from_le_bytes([l0, l1]);
        let kind = u16::from_le_bytes([k0, k1]);
        if !(OLDEST_FEATURE_LEVEL..=NEWEST_FEATURE_LEVEL).contains(&level) {
            return Err(EntryError::Unknown { level, kind });
        }
        let command = match kind {
            KIND_SUBMIT_OPTIONS => decode_whole(body)
                .filter(|(_, options): &(Submit, ListedOptions)| !options.is_empty())
                .and_then(|(submit, options)| submit.with_options(options))
                .map(Command::Submit),
            KIND_SUBMIT_WITHIN_QUOTA => decode_whole(body)
                .and_then(|(submit, options): (Submit, _)| submit.with_options(options))
                .map(|submit| Command::Submit(Submit { within_quota: true, ..submit })),
            KIND_REGISTER_WORKER_OPTIONS => decode_whole(body)
                .map(|(worker, abilities)| Command::RegisterWorker(RegisterWorker { abilities, ..worker })),
            KIND_REPORT_V2 => decode_whole(body).and_then(Report::of_version_2).map(Command::Report),
            KIND_REQUESTED => decode_requested(body)?,
            KIND_TICK => body.is_empty().then_some(Command::Tick),
            _ => Command::decode_declared(kind, body).ok_or(EntryError::Unknown { level, kind })?,
        };
        let Some(command) = command.filter(|command| command.feature_level() == level) else {
            // A later build of the open level may have applied the entry, such as one with a further tagged field.
            let is_open = level > RELEASED_LEVEL;
            return Err(if is_open {
                EntryError::Unknown { level, kind }
            } else {
                EntryError::Malformed { kind }
            });
        };
        if let Command::RaiseFeatureLevel(raise) = &command {
            raise.check_draft()?;
        }
        Ok(Entry { time_ms: u64::from_le_bytes(time), command })
    }
}

/// Appends a body. Returns its kind, and whether it could be encoded.
fn with_body(bytes: &mut Vec<u8>, kind: u16, body: &impl Serialize) -> (u16, bool) {
    (kind, postcard::to_extend(body, bytes).is_ok())
}

/// `None` if the body is malformed.
fn decode_requested(body: &[u8]) -> Result<Option<Command>, EntryError> {
    let Some((requester, entry)) = decode_whole::<(Requester, Vec<u8>)>(body) else { return Ok(None) };
    // A nested requester would allow entries of any depth.
    if entry.get(2..4) == Some(&KIND_REQUESTED.to_le_bytes()) {
        return Ok(None);
    }
    let command = Entry::decode(&entry)?.command;
    Ok(command.needs_requester().then(|| Command::Requested(Box::new(Requested { requester, command }))))
}

/// The feature level in the header of an entry, even if this version cannot decode the entry. `None` for the empty
/// entries of Raft.
pub fn level_of_entry(bytes: &[u8]) -> Option<u16> {
    bytes.first_chunk::<2>().map(|level| u16::from_le_bytes(*level))
}

fn within(size_bytes: usize, limit_bytes: usize) -> Result<(), EntryError> {
    if size_bytes > limit_bytes { Err(EntryError::TooLarge { size_bytes, limit_bytes }) } else { Ok(()) }
}
