//! The shim's connection to its worker, and the updates that the worker has not received yet.

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::{AsFd, OwnedFd};

use grey_core::AttemptId;
use rustix::io::Errno;

use super::held_attempt::Held;
use crate::os::clock::monotonic_ns;
use crate::os::datagram::{self, Sent};
use crate::os::system::Consumed;
use crate::protocol::message::{End, FromShim};
use crate::protocol::plan::{Report, Stage};

/// The connected worker.
pub(super) struct Worker {
    pub(super) socket: OwnedFd,
    pub(super) greeted: bool,
    /// Attempts with updates to send, in order.
    pub(super) untold: VecDeque<AttemptId>,
    /// Attempts that did not start, because the shim was out of descriptors.
    pub(super) refused: VecDeque<AttemptId>,
    /// Whether the worker has received all attempts that the shim held when it connected.
    pub(super) ready: Readiness,
    pub(super) pongs: u32,
    pub(super) is_full: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    /// This many held attempts are sent before `Ready`.
    After(usize),
    Said,
}

impl Worker {
    fn say(&self, message: FromShim, descriptors: &[OwnedFd]) -> Sent {
        let descriptors: Vec<_> = descriptors.iter().map(AsFd::as_fd).collect();
        datagram::send(&self.socket, &message.encode(), &descriptors)
    }

    pub(super) fn tell(&mut self, held: &mut BTreeMap<AttemptId, Held>) -> Sent {
        loop {
            if self.pongs > 0 {
                match self.say(FromShim::Pong, &[]) {
                    Sent::Whole => self.pongs = self.pongs.saturating_sub(1),
                    other => return other,
                }
            }
            if self.ready == Readiness::After(0) {
                match self.say(FromShim::Ready, &[]) {
                    Sent::Whole => self.ready = Readiness::Said,
                    other => return other,
                }
            }
            while let Some(attempt) = self.refused.front().copied() {
                let last = Some(Report::Failed(Stage::Fence, Errno::MFILE.raw_os_error(), 0));
                let end = End { ended_ns: monotonic_ns(), halted: None, last, consumed: Consumed::default() };
                match self.say(FromShim::Ended(attempt, end), &[]) {
                    Sent::Whole => drop(self.refused.pop_front()),
                    other => return other,
                }
            }
            let Some(attempt) = self.untold.front().copied() else { return Sent::Whole };
            // Released attempts need no update.
            while let Some(held) = held.get_mut(&attempt) {
                let Some((message, told, descriptors)) = held.next_word(attempt) else { break };
                match self.say(message, &descriptors) {
                    Sent::Whole => held.told = told,
                    other => return other,
                }
            }
            self.untold.pop_front();
            if let Readiness::After(left) = self.ready {
                self.ready = Readiness::After(left.saturating_sub(1));
            }
        }
    }
}
