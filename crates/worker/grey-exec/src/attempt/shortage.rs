//! Temporary shortages of the machine. An attempt waits for a missing resource instead of failing.

use std::io;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::protocol::plan::Stage;

/// The message for output that no waiting can store. A retry would only repeat the task's work.
pub const OUTPUT_FILLS_DISK: &str = "the task printed more than half of its worker's disk, and storing that takes twice \
    its size; write it to an output file, or request more `disk`";
/// The log interval of a lasting shortage.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// The longest wait before a start is retried, and the first.
const MAX_RETRY_WAIT: Duration = Duration::from_secs(1);
const MIN_RETRY_WAIT: Duration = Duration::from_millis(50);
/// Descriptors of a running attempt in the worker, with those that it opens briefly at its start and its end.
const DESCRIPTORS_EACH: u64 = 10;
/// Descriptors reserved for files, connections and clients of the process, up to 25 % of its limit.
const DESCRIPTORS_BESIDE: u64 = 64;

/// Whether an error means a temporary lack of descriptors, processes, memory or disk space.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    let lacks = [
        Errno::MFILE,
        Errno::NFILE,
        Errno::AGAIN,
        Errno::NOMEM,
        Errno::NOBUFS,
        Errno::TOOMANYREFS,
        Errno::NOSPC,
        Errno::DQUOT,
        Errno::USERS,
    ];
    Errno::from_io_error(error).is_some_and(|error| lacks.contains(&error))
}

/// The shortage that caused a guard's failure, if there is one. A failure of [`Stage::Descendants`] never counts,
/// because the program has already run.
pub(crate) fn behind(stage: Stage, error: i32) -> Option<io::Error> {
    let error = io::Error::from_raw_os_error(error);
    (stage != Stage::Descendants && is_shortage(&error)).then_some(error)
}

/// The number of attempts that can run at once within this process's descriptor limit; at least 1.
pub(crate) fn attempts_with_descriptors() -> usize {
    let Some(limit) = getrlimit(Resource::Nofile).current else { return usize::MAX };
    let beside = DESCRIPTORS_BESIDE.min(limit / 4);
    usize::try_from(limit.saturating_sub(beside) / DESCRIPTORS_EACH).unwrap_or(usize::MAX).max(1)
}

/// Logs shortages once a minute, however many attempts they delay.
#[derive(Default)]
pub(crate) struct Shortages(Mutex<Option<Instant>>);

impl Shortages {
    /// Logs a shortage that delays an attempt.
    pub(crate) fn note(&self, error: &io::Error) {
        let mut said = self.0.lock();
        if said.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
            *said = Some(Instant::now());
            tracing::warn!(%error, "tasks wait to start or to store their output, because this machine lacks a resource");
        }
    }
}

/// The waits between the retries of one start.
pub(crate) struct Waits(Duration);

impl Waits {
    pub(crate) fn new() -> Waits {
        Waits(MIN_RETRY_WAIT)
    }

    /// Waits, each time longer.
    pub(crate) fn wait(&mut self) {
        std::thread::sleep(self.0);
        self.0 = self.0.saturating_mul(2).min(MAX_RETRY_WAIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortage_is_told_apart_from_permanent_errors() {
        let error = |errno: Errno| io::Error::from(errno);
        assert!(is_shortage(&error(Errno::MFILE)) && is_shortage(&error(Errno::NOSPC)));
        assert!(!is_shortage(&error(Errno::ACCESS)) && !is_shortage(&io::Error::other("else")));
        assert!(behind(Stage::Fence, Errno::AGAIN.raw_os_error()).is_some());
        assert!(behind(Stage::Descendants, Errno::AGAIN.raw_os_error()).is_none());
        assert!(behind(Stage::Fence, Errno::PERM.raw_os_error()).is_none());
    }
}
