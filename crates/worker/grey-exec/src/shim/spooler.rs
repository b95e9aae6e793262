//! The process that stores the output of attempts while no worker runs, so that a task does not block on a full pipe.
//! The shim cannot do it, because it must never wait for a disk.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal};

use super::held_attempt::Kept;
use crate::directory::{AttemptDirectory, STDERR, STDOUT};
use crate::guard::read_plan;
use crate::os::system::{self, Forked, SingleThread};
use crate::output::capture::{Capture, Taken};

/// Bytes moved from a stream at once: a pipe's usual capacity.
const MOVE_BYTES: u64 = 64 * 1024;

/// Forks a spooler for attempts, each with its output limit in bytes. It can be killed at any moment, like a worker.
pub(super) fn start(thread: &SingleThread, attempts: &[(&Kept, u64)]) -> io::Result<Pid> {
    let shim = rustix::process::getpid();
    if let Forked::Parent(spooler) = system::fork(thread)? {
        return Ok(spooler);
    }
    let own: Vec<BorrowedFd<'_>> =
        attempts.iter().flat_map(|(kept, _)| kept.iter().map(AsFd::as_fd)).collect();
    let ends_with_shim = rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).is_ok()
        && rustix::process::getppid() == Some(shim);
    if ends_with_shim && system::close_all_but(thread, &own).is_ok() {
        spool(
            attempts
                .iter()
                .filter_map(|(kept, limit_bytes)| Spooled::open(kept, *limit_bytes).ok())
                .collect(),
        );
    }
    system::exit_now(0)
}

/// The output of one attempt.
struct Spooled<'a> {
    directory: AttemptDirectory,
    /// Each stream with its pipe, until the spooler leaves it to the next worker.
    streams: [(Option<&'a OwnedFd>, Capture); 2],
    limit_bytes: u64,
}

impl<'a> Spooled<'a> {
    fn open([plan, stdout, stderr]: &'a Kept, limit_bytes: u64) -> io::Result<Spooled<'a>> {
        let directory = AttemptDirectory::open(read_plan(plan.try_clone()?)?.directory)?;
        let resume = |name| Capture::resume(name, Arc::default(), &directory);
        let streams = [(Some(stdout), resume(STDOUT)?), (Some(stderr), resume(STDERR)?)];
        Ok(Spooled { directory, streams, limit_bytes })
    }

    /// Moves output of a stream. At the limit and after an error, the next worker decides what happens.
    fn take(&mut self, number: usize) {
        let taken_bytes =
            self.streams.iter().fold(0u64, |sum, (_, capture)| sum.saturating_add(capture.size_bytes()));
        let most = usize::try_from(self.limit_bytes.saturating_sub(taken_bytes).min(MOVE_BYTES)).unwrap_or(0);
        let Some((pipe, capture)) = self.streams.get_mut(number) else { return };
        let taken = pipe.filter(|_| most > 0).map(|pipe| capture.store(pipe, most, &self.directory));
        if !matches!(taken, Some(Ok(Taken::Bytes(_) | Taken::Nothing))) {
            *pipe = None;
        }
    }
}

fn spool(mut attempts: Vec<Spooled<'_>>) {
    loop {
        let (mut places, mut descriptors) = (Vec::new(), Vec::new());
        for (place, attempt) in attempts.iter().enumerate() {
            for (number, (pipe, _)) in attempt.streams.iter().enumerate() {
                places.extend(pipe.map(|_| (place, number)));
                descriptors.extend(pipe.map(|pipe| PollFd::new(pipe, PollFlags::IN)));
            }
        }
        if descriptors.is_empty() || rustix::io::retry_on_intr(|| poll(&mut descriptors, None)).is_err() {
            return;
        }
        for ((place, number), descriptor) in places.into_iter().zip(descriptors) {
            if let Some(attempt) = attempts.get_mut(place).filter(|_| !descriptor.revents().is_empty()) {
                attempt.take(number);
            }
        }
    }
}
