//! News from the shim for the thread of an attempt.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::event::{EventfdFlags, eventfd};

use crate::os::process_handle::ProcessHandle;
use crate::protocol::message::End;

/// Why the thread of an attempt stops watching it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Ended(End),
    /// The shim is gone, and the attempt with it.
    Lost,
    /// The attempt goes on, and the next worker adopts it.
    Left,
}

/// All news so far.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct News {
    /// Whether the program has started.
    pub(crate) is_started: bool,
    pub(crate) ending: Option<Ending>,
}

/// Carries news to the thread of an attempt.
pub(crate) struct Mailbox {
    news: Mutex<News>,
    /// The guard, once the program runs.
    guard: Mutex<Option<ProcessHandle>>,
    wake: OwnedFd,
}

impl Mailbox {
    pub(crate) fn new() -> io::Result<Mailbox> {
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Mailbox { news: Mutex::default(), guard: Mutex::default(), wake })
    }

    /// Reports that the program runs under a guard.
    pub(crate) fn started(&self, guard: Option<OwnedFd>) {
        *self.guard.lock() = guard.map(ProcessHandle);
        self.change(|news| news.is_started = true);
    }

    /// Reports how the attempt is over. The first ending stays.
    pub(crate) fn over(&self, ending: Ending) {
        self.change(|news| {
            news.ending.get_or_insert(ending);
        });
    }

    fn change(&self, change: impl FnOnce(&mut News)) {
        change(&mut self.news.lock());
        // A full counter wakes the reader, too.
        let _ = rustix::io::write(&self.wake, &1u64.to_ne_bytes());
    }

    /// Waits at most `patience` for the end of the guard. In a namespace, all other processes end with it.
    pub(crate) fn wait_for_guard(&self, patience: Duration) {
        let guard = self.guard.lock();
        if let Some(guard) = &*guard {
            guard.wait(patience);
        }
    }

    /// The id of the guard's process, once the program runs. Does not wait for [`Mailbox::wait_for_guard`].
    pub(crate) fn guard_pid(&self) -> Option<i32> {
        self.guard.try_lock()?.as_ref()?.pid()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.news.lock().ending.is_some()
    }

    /// Becomes readable with news.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }

    /// Returns all news so far, and resets the descriptor.
    pub(crate) fn look(&self) -> News {
        let mut counter = [0; 8];
        // An error means that there are no further news.
        let _ = rustix::io::read(&self.wake, &mut counter);
        *self.news.lock()
    }
}
