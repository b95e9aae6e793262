//! The shim's data about 1 attempt: the reports of its guard, and the updates for the worker.

use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

use grey_core::{AttemptId, TimeoutWarning};
use rustix::io::Errno;
use rustix::process::Pid;

use crate::guard::lease::Slot;
use crate::os::fence::Fence;
use crate::os::process_handle::ProcessHandle;
use crate::protocol::message::{Clock, End, FromShim, Halted};
use crate::protocol::plan::{REPORT_BYTES, Report};

/// The last update about an attempt that the worker has received.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Told {
    Nothing,
    Held,
    Started,
    Ended,
}

/// Descriptors with which the next worker resumes an attempt: its plan, and the reading ends of its streams.
pub(super) type Kept = [OwnedFd; crate::protocol::message::HELD_DESCRIPTORS];

/// An attempt of the shim, from its start until a worker releases it.
pub(crate) struct Held {
    /// The epoll key of `channel`.
    pub(crate) number: u64,
    pub(crate) fence: Fence,
    pub(crate) clock: Clock,
    /// The place of its tolerance.
    pub(crate) slot: Slot,
    /// Its output limit in bytes, once it has a tolerance.
    pub(crate) spool_bytes: Option<u64>,
    /// The guard, until it is reaped.
    pub(crate) guard: Option<Pid>,
    /// The socket to the guard, until its final report.
    pub(crate) channel: Option<OwnedFd>,
    /// When the shim begins to listen to the guard, in nanoseconds of the monotonic clock; `None` afterwards.
    pub(crate) listen_ns: Option<u64>,
    /// Received bytes of an incomplete report.
    pub(crate) inbox: Vec<u8>,
    /// `None` if the shim ends with its worker.
    pub(crate) kept: Option<Kept>,
    pub(crate) is_started: bool,
    /// Whether the main process has ended before any stop, so that the timeout does not apply.
    pub(crate) is_in_time: bool,
    pub(crate) last: Option<Report>,
    pub(crate) halted: Option<Halted>,
    /// The signal before its timeout, until it is sent.
    pub(crate) warning: Option<TimeoutWarning>,
    /// When the warning is due, or the timeout or the grace period ends, in nanoseconds of the monotonic clock.
    pub(crate) due_ns: Option<u64>,
    /// The time between SIGTERM and SIGKILL, in nanoseconds.
    pub(crate) grace_ns: u64,
    /// Whether it has got `SIGINT` and no `SIGTERM`, so that a further stop still begins its grace period.
    pub(crate) is_interrupted: bool,
    /// Whether the guard has the order to kill, so that `due_ns` is the time at which the shim kills the guard.
    pub(crate) is_killing: bool,
    pub(crate) end: Option<End>,
    pub(crate) told: Told,
    /// Whether the worker has released it, so that the shim forgets it at its end.
    pub(crate) is_released: bool,
}

impl Held {
    /// The time of its warning, or else of its timeout, in nanoseconds of the monotonic clock. Before the program runs, a
    /// guard takes every order for a stop, so the warning waits for that.
    pub(crate) fn next_due_ns(&self) -> u64 {
        let before_ms = self.warning.filter(|_| self.is_started).map_or(0, |warning| warning.before_ms);
        self.clock.time_out_ns().saturating_sub(before_ms.saturating_mul(1_000_000))
    }

    /// Reads reports; false after the last.
    pub(crate) fn hear(&mut self) -> bool {
        let Some(channel) = &self.channel else { return false };
        let mut buffer = [MaybeUninit::uninit(); 8 * REPORT_BYTES];
        loop {
            while let Some(bytes) = self.inbox.first_chunk::<REPORT_BYTES>() {
                let report = Report::decode(bytes);
                self.inbox.drain(..REPORT_BYTES);
                match report {
                    Some(Report::Started) => self.is_started = true,
                    Some(Report::MainEnded) => self.is_in_time = self.halted.is_none(),
                    Some(Report::LeaseEnded) => {
                        self.halted.get_or_insert(Halted::LeaseEnded);
                        return false;
                    }
                    Some(report) => {
                        self.last = Some(report);
                        return false;
                    }
                    None => return false,
                }
            }
            match rustix::io::read(channel, &mut buffer) {
                Ok(([], _)) => return false,
                Ok((bytes, _)) => self.inbox.extend_from_slice(bytes),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return true,
                // A guard that left something unread resets the connection.
                Err(_) => return false,
            }
        }
    }

    /// The next message for the worker, the value of `told` after it, and its descriptors.
    pub(crate) fn next_word(&self, attempt: AttemptId) -> Option<(FromShim, Told, Vec<OwnedFd>)> {
        if self.told < Told::Held {
            // Send all descriptors or none, because a worker cannot resume an attempt with a part of them.
            let kept = self.kept.iter().flatten().map(OwnedFd::try_clone).collect::<Result<_, _>>();
            let kept = kept.unwrap_or_default();
            return Some((FromShim::Held(attempt, self.fence, self.clock), Told::Held, kept));
        }
        match self.end {
            Some(end) if self.told < Told::Ended => {
                Some((FromShim::Ended(attempt, end), Told::Ended, Vec::new()))
            }
            None if self.is_started && self.told < Told::Started => {
                let guard = self.guard.and_then(|guard| ProcessHandle::open(guard).ok());
                let descriptors = guard.into_iter().map(|guard| guard.0).collect();
                Some((FromShim::Started(attempt), Told::Started, descriptors))
            }
            _ => None,
        }
    }
}
