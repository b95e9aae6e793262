//! Messages between a worker and its shim. Each is one datagram with little-endian numbers.
//!
//! Shim and worker may have different versions. The first message of each states its protocol, and its format never
//! changes. All other messages, the plan of an attempt and the reports of guards belong to the protocol: a change of
//! one of them raises [`PROTOCOL`], and a worker cannot adopt attempts from a shim of another protocol. A new message
//! is an addition instead: the shim lists its tag in [`ADDED_TAGS`].

use grey_core::{AttemptId, Epoch, TaskId, TimeoutWarning, Tolerance};

use super::plan::{REPORT_BYTES, Report};
use crate::os::datagram::MAX_DESCRIPTORS;
use crate::os::fence::Fence;
use crate::os::system::Consumed;

/// The protocol of this version.
pub(crate) const PROTOCOL: u32 = 1;
/// The maximum length of a message, in bytes.
pub(crate) const MESSAGE_BYTES: usize = 64;
/// The descriptors of a [`ToShim::Start`]: the plan, the writing ends of standard output and standard error, then the
/// reading ends.
pub(crate) const START_DESCRIPTORS: usize = 5;
const _: () = assert!(START_DESCRIPTORS == MAX_DESCRIPTORS);
/// The descriptors of a [`FromShim::Held`]: the plan, then the reading ends.
pub(crate) const HELD_DESCRIPTORS: usize = 3;

/// The descriptors of a [`ToShim::Exec`]: the order, the program's 3 streams, and the socket for reports about it.
pub(crate) const EXEC_DESCRIPTORS: usize = 5;

/// When an attempt began, and how long it may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Clock {
    /// When it began, in nanoseconds of the monotonic clock.
    pub(crate) started_ns: u64,
    /// The same in milliseconds since 1970.
    pub(crate) started_at_ms: u64,
    pub(crate) timeout_ms: u64,
}

impl Clock {
    pub(crate) fn time_out_ns(self) -> u64 {
        self.started_ns.saturating_add(self.timeout_ms.saturating_mul(1_000_000))
    }
}

/// Why an attempt was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Halted {
    /// A cancel was committed.
    Cancelled,
    /// The worker stopped or released it.
    Infrastructure,
    TimedOut,
    OutputLimit,
    /// Its output could not be stored.
    OutputLost,
    /// The worker's lease ended, or the worker ended without a lease.
    LeaseEnded,
}

const HALTED: [Halted; 6] = [
    Halted::Cancelled,
    Halted::Infrastructure,
    Halted::TimedOut,
    Halted::OutputLimit,
    Halted::OutputLost,
    Halted::LeaseEnded,
];

impl Halted {
    /// The encoded reason; 0 for none.
    fn number(halted: Option<Halted>) -> u8 {
        let found = HALTED.iter().zip(1..).find(|(one, _)| Some(**one) == halted);
        found.map_or(0, |(_, number)| number)
    }

    fn of(number: u8) -> Option<Option<Halted>> {
        match number.checked_sub(1) {
            None => Some(None),
            Some(place) => HALTED.get(usize::from(place)).copied().map(Some),
        }
    }
}

/// How an attempt ended. Every process of it is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct End {
    /// When, in nanoseconds of the monotonic clock.
    pub(crate) ended_ns: u64,
    /// Why it was stopped, if it was.
    pub(crate) halted: Option<Halted>,
    /// The guard's final report, if it sent one.
    pub(crate) last: Option<Report>,
    pub(crate) consumed: Consumed,
}

/// A message from a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ToShim {
    /// The first message, with the worker's protocol.
    Hello(u32),
    /// Fork a guard for an attempt, with [`START_DESCRIPTORS`].
    Start(AttemptId, Fence, Clock),
    /// Stop an attempt for a reason: with a grace period if the flag is set, otherwise at once.
    Halt(AttemptId, Halted, bool),
    /// Change an attempt's timeout, in milliseconds from its start.
    ChangeTimeout(AttemptId, u64),
    /// Forget an attempt; one that still runs is killed first.
    Release(AttemptId),
    /// Set the end of the lease, in nanoseconds of the boot clock.
    Lease(u64),
    /// Request a [`FromShim::Pong`].
    Ping,
    /// The worker leaves. A shim without attempts exits.
    End,
    /// Set an attempt's time between SIGTERM and SIGKILL, in milliseconds.
    Grace(AttemptId, u64),
    /// Start a program inside of an attempt, with [`EXEC_DESCRIPTORS`].
    Exec(AttemptId),
    /// Send sockets of an attempt's network over the socket that comes along.
    Sockets(AttemptId),
    /// Pass the 2 pipes that come along to an attempt's channel.
    Connection(AttemptId),
    /// Remove the worker's cgroups when you exit without a worker. A file with their directories comes along,
    /// each ended by a NUL byte.
    Groups,
    /// Let an attempt outlive the lease, and store its output while no worker does, up to its output limit in bytes.
    Tolerate(AttemptId, Tolerance, u64),
    /// Send an attempt a signal before its timeout.
    Warn(AttemptId, TimeoutWarning),
    /// Cancel an attempt with `SIGINT`.
    KeyboardInterrupt(AttemptId),
}

/// A message from a shim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FromShim {
    /// The first message, with the shim's protocol and the number of attempts that it holds.
    Hello(u32, u32),
    /// An attempt that the shim held when the worker connected, with [`HELD_DESCRIPTORS`].
    Held(AttemptId, Fence, Clock),
    /// The end of the list of held attempts.
    Ready,
    /// The program of an attempt runs. A handle of its guard comes along, to wait for its end.
    Started(AttemptId),
    /// An attempt has ended.
    Ended(AttemptId, End),
    /// The answer to a ping.
    Pong,
}

/// The tag of the first message of both sides.
const HELLO: u8 = b'H';
/// The tag of [`ToShim::Grace`].
const GRACE_TAG: u8 = b'G';
/// The tag of [`ToShim::Exec`].
const EXEC_TAG: u8 = b'N';
/// The tag of [`ToShim::Sockets`].
const SOCKETS_TAG: u8 = b'C';
/// The tag of [`ToShim::Connection`].
const CONNECTION_TAG: u8 = b'J';
/// The tag of [`ToShim::Groups`].
const GROUPS_TAG: u8 = b'W';
/// The tag of [`ToShim::Tolerate`].
const TOLERATE_TAG: u8 = b'O';
/// The tag of [`ToShim::Warn`].
const WARN_TAG: u8 = b'A';
/// The tag of [`ToShim::KeyboardInterrupt`].
const INTERRUPT_TAG: u8 = b'I';

/// Listed by a shim whose guards also watch the files of the distribution, at every isolation level.
pub(crate) const WATCH_ALL_TAG: u8 = b'z';
/// Listed by a shim whose guards separate tasks, hold them to a network rule below the level `full`, feed them offered
/// input, and give them a stable path.
pub(crate) const SEPARATION_TAG: u8 = b'b';

/// The tags that every shim since 0.5.0 lists. Capital letters are messages, and the others are parts of a plan.
pub(crate) const REQUIRED_TAGS: &[u8] = b"GlfkmnidNpOCWyAwvuJerIa";
/// The additions to [`PROTOCOL`] that this version's shim understands. The shim lists them in a file that it sends with
/// its first message. A worker of 0.5.0 looks for each of the [`REQUIRED_TAGS`], so they stay.
pub(crate) const ADDED_TAGS: &[u8] = b"GlfkmnidNpOCWyAwvuJerIazb";

struct Writer(Vec<u8>);

impl Writer {
    fn new(tag: u8) -> Writer {
        let mut bytes = Vec::with_capacity(MESSAGE_BYTES);
        bytes.push(tag);
        Writer(bytes)
    }

    fn byte(mut self, byte: u8) -> Writer {
        self.0.push(byte);
        self
    }

    fn u32(mut self, number: u32) -> Writer {
        self.0.extend(number.to_le_bytes());
        self
    }

    fn u64(mut self, number: u64) -> Writer {
        self.0.extend(number.to_le_bytes());
        self
    }

    fn attempt(self, attempt: AttemptId) -> Writer {
        self.u64(attempt.task.0).u32(attempt.epoch.0)
    }

    fn clock(self, clock: Clock) -> Writer {
        self.u64(clock.started_ns).u64(clock.started_at_ms).u64(clock.timeout_ms)
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    fn array<const LENGTH: usize>(&mut self) -> Option<[u8; LENGTH]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn attempt(&mut self) -> Option<AttemptId> {
        Some(AttemptId { task: TaskId(self.u64()?), epoch: Epoch(self.u32()?) })
    }

    fn clock(&mut self) -> Option<Clock> {
        Some(Clock { started_ns: self.u64()?, started_at_ms: self.u64()?, timeout_ms: self.u64()? })
    }

    fn tolerance(&mut self) -> Option<Tolerance> {
        let (shortest_ms, longest_ms, grace_ms) = (self.u64()?, self.u64()?, self.u64()?);
        Some(Tolerance { shortest_ms, longest_ms, grace_ms, grows: flag(self.byte()?)? })
    }

    /// The message, if nothing is left over.
    fn whole<T>(&self, message: T) -> Option<T> {
        self.0.is_empty().then_some(message)
    }
}

impl ToShim {
    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            ToShim::Hello(protocol) => Writer::new(HELLO).u32(protocol),
            ToShim::Start(attempt, fence, clock) => {
                Writer::new(b'S').attempt(attempt).byte(fence.number()).clock(clock)
            }
            ToShim::Halt(attempt, why, gently) => {
                Writer::new(b'X').attempt(attempt).byte(Halted::number(Some(why))).byte(u8::from(gently))
            }
            ToShim::ChangeTimeout(attempt, timeout_ms) => Writer::new(b'T').attempt(attempt).u64(timeout_ms),
            ToShim::Release(attempt) => Writer::new(b'R').attempt(attempt),
            ToShim::Lease(until_ns) => Writer::new(b'L').u64(until_ns),
            ToShim::Ping => Writer::new(b'P'),
            ToShim::End => Writer::new(b'E'),
            ToShim::Groups => Writer::new(GROUPS_TAG),
            ToShim::Warn(attempt, TimeoutWarning { signal, before_ms }) => {
                Writer::new(WARN_TAG).attempt(attempt).byte(signal).u64(before_ms)
            }
            ToShim::Exec(attempt) => Writer::new(EXEC_TAG).attempt(attempt),
            ToShim::KeyboardInterrupt(attempt) => Writer::new(INTERRUPT_TAG).attempt(attempt),
            ToShim::Sockets(attempt) => Writer::new(SOCKETS_TAG).attempt(attempt),
            ToShim::Connection(attempt) => Writer::new(CONNECTION_TAG).attempt(attempt),
            ToShim::Grace(attempt, grace_ms) => Writer::new(GRACE_TAG).attempt(attempt).u64(grace_ms),
            ToShim::Tolerate(
                attempt,
                Tolerance { shortest_ms, longest_ms, grace_ms, grows },
                limit_bytes,
            ) => {
                let writer = Writer::new(TOLERATE_TAG).attempt(attempt).u64(shortest_ms).u64(longest_ms);
                writer.u64(grace_ms).byte(u8::from(grows)).u64(limit_bytes)
            }
        }
        .0
    }

    /// Reads a message; `None` if it is invalid.
    pub(crate) fn decode(bytes: &[u8]) -> Option<ToShim> {
        let mut reader = Reader(bytes);
        let message = match reader.byte()? {
            HELLO => ToShim::Hello(reader.u32()?),
            b'S' => ToShim::Start(reader.attempt()?, Fence::of(reader.byte()?)?, reader.clock()?),
            b'X' => ToShim::Halt(reader.attempt()?, Halted::of(reader.byte()?)??, flag(reader.byte()?)?),
            b'T' => ToShim::ChangeTimeout(reader.attempt()?, reader.u64()?),
            b'R' => ToShim::Release(reader.attempt()?),
            b'L' => ToShim::Lease(reader.u64()?),
            b'P' => ToShim::Ping,
            b'E' => ToShim::End,
            GROUPS_TAG => ToShim::Groups,
            WARN_TAG => ToShim::Warn(
                reader.attempt()?,
                TimeoutWarning { signal: reader.byte()?, before_ms: reader.u64()? },
            ),
            INTERRUPT_TAG => ToShim::KeyboardInterrupt(reader.attempt()?),
            EXEC_TAG => ToShim::Exec(reader.attempt()?),
            SOCKETS_TAG => ToShim::Sockets(reader.attempt()?),
            CONNECTION_TAG => ToShim::Connection(reader.attempt()?),
            GRACE_TAG => ToShim::Grace(reader.attempt()?, reader.u64()?),
            TOLERATE_TAG => ToShim::Tolerate(reader.attempt()?, reader.tolerance()?, reader.u64()?),
            _ => return None,
        };
        reader.whole(message)
    }
}

impl FromShim {
    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            FromShim::Hello(protocol, held) => Writer::new(HELLO).u32(protocol).u32(held),
            FromShim::Held(attempt, fence, clock) => {
                Writer::new(b'h').attempt(attempt).byte(fence.number()).clock(clock)
            }
            FromShim::Ready => Writer::new(b'r'),
            FromShim::Started(attempt) => Writer::new(b's').attempt(attempt),
            FromShim::Ended(attempt, end) => {
                let mut writer =
                    Writer::new(b'e').attempt(attempt).u64(end.ended_ns).byte(Halted::number(end.halted));
                writer.0.extend(end.last.map_or([0; REPORT_BYTES], Report::encode));
                writer.u64(end.consumed.cpu_time_us).u64(end.consumed.peak_memory_bytes)
            }
            FromShim::Pong => Writer::new(b'p'),
        }
        .0
    }

    /// Reads a message; `None` if it is invalid.
    pub(crate) fn decode(bytes: &[u8]) -> Option<FromShim> {
        let mut reader = Reader(bytes);
        let message = match reader.byte()? {
            HELLO => FromShim::Hello(reader.u32()?, reader.u32()?),
            b'h' => FromShim::Held(reader.attempt()?, Fence::of(reader.byte()?)?, reader.clock()?),
            b'r' => FromShim::Ready,
            b's' => FromShim::Started(reader.attempt()?),
            b'e' => FromShim::Ended(reader.attempt()?, end(&mut reader)?),
            b'p' => FromShim::Pong,
            _ => return None,
        };
        reader.whole(message)
    }
}

fn end(reader: &mut Reader<'_>) -> Option<End> {
    let (ended_ns, halted) = (reader.u64()?, Halted::of(reader.byte()?)?);
    let report: [u8; REPORT_BYTES] = reader.array()?;
    let last = if report == [0; REPORT_BYTES] { None } else { Some(Report::decode(&report)?) };
    let consumed = Consumed { cpu_time_us: reader.u64()?, peak_memory_bytes: reader.u64()? };
    Some(End { ended_ns, halted, last, consumed })
}

fn flag(byte: u8) -> Option<bool> {
    match byte {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

/// One message of each kind, for tests.
pub(crate) fn examples() -> (Vec<ToShim>, Vec<FromShim>) {
    let attempt = AttemptId { task: TaskId(0x0102), epoch: Epoch(3) };
    let clock = Clock { started_ns: 4, started_at_ms: 5, timeout_ms: 6 };
    let consumed = Consumed { cpu_time_us: 8, peak_memory_bytes: 9 };
    let end = End {
        ended_ns: 7,
        halted: Some(Halted::TimedOut),
        last: Some(Report::Ended(15, consumed)),
        consumed,
    };
    let to = vec![
        ToShim::Hello(PROTOCOL),
        ToShim::Start(attempt, Fence::UserNamespaces, clock),
        ToShim::Halt(attempt, Halted::LeaseEnded, true),
        ToShim::ChangeTimeout(attempt, 10),
        ToShim::Release(attempt),
        ToShim::Lease(11),
        ToShim::Ping,
        ToShim::End,
    ];
    let from = vec![
        FromShim::Hello(PROTOCOL, 2),
        FromShim::Held(attempt, Fence::Subreaper, clock),
        FromShim::Ready,
        FromShim::Started(attempt),
        FromShim::Ended(attempt, end),
        FromShim::Ended(attempt, End { halted: None, last: None, ..end }),
        FromShim::Pong,
    ];
    (to, from)
}

/// The attempt id of a probe, which belongs to no task.
pub(crate) const PROBE: AttemptId = AttemptId { task: TaskId(0), epoch: Epoch(0) };

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_decode_refuses_wrong_lengths() {
        let (mut to, from) = examples();
        to.push(ToShim::Exec(AttemptId { task: TaskId(1), epoch: Epoch(2) }));
        to.push(ToShim::Grace(AttemptId { task: TaskId(1), epoch: Epoch(2) }, 3));
        for message in to {
            let bytes = message.encode();
            assert!(bytes.len() <= MESSAGE_BYTES);
            assert_eq!(ToShim::decode(&bytes), Some(message));
            assert!((0..bytes.len()).all(|end| ToShim::decode(&bytes[..end]).is_none()), "{message:?}");
            assert_eq!(ToShim::decode(&[&bytes[..], b"x"].concat()), None);
        }
        for message in from {
            let bytes = message.encode();
            assert!(bytes.len() <= MESSAGE_BYTES);
            assert_eq!(FromShim::decode(&bytes), Some(message));
            assert!((0..bytes.len()).all(|end| FromShim::decode(&bytes[..end]).is_none()), "{message:?}");
            assert_eq!(FromShim::decode(&[&bytes[..], b"x"].concat()), None);
        }
    }

    #[test]
    fn shim_lists_the_tags_of_the_last_release_and_its_own() {
        assert_eq!(REQUIRED_TAGS.len(), 23);
        assert_eq!(ADDED_TAGS, [REQUIRED_TAGS, &[WATCH_ALL_TAG, SEPARATION_TAG]].concat());
    }

    /// A change of these bytes requires a higher [`PROTOCOL`], because a shim may have an earlier version than its
    /// worker.
    #[test]
    fn message_encoding_is_pinned_to_protocol_version() {
        let (to, from) = examples();
        let written: Vec<u8> = to
            .into_iter()
            .map(ToShim::encode)
            .chain(from.into_iter().map(FromShim::encode))
            .chain(crate::fuzzing::examples())
            .flatten()
            .collect();
        let digest = grey_proof::Digest::of(&written).to_string();
        assert_eq!(
            (PROTOCOL, digest.as_str()),
            (1, "31bd1ee0f824113b86a7afc07e9a0317ede23ada484d8be55ba4049e9ae13635")
        );
        assert_eq!(ToShim::Hello(0x0403_0201).encode(), b"H\x01\x02\x03\x04");
        assert_eq!(FromShim::Hello(1, 2).encode(), b"H\x01\0\0\0\x02\0\0\0");
    }
}
