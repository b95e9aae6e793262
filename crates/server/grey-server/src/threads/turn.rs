//! How long the control thread works before it sends heartbeats.

use std::time::{Duration, Instant};

use grey_node::metrics::Meters;
use rustix::time::{ClockId, clock_gettime};

/// The most CPU time that a turn may take.
const LIMIT: Duration = Duration::from_millis(20);
/// How long a turn accepts messages. The rest of the turn is for their effects.
const TAKING: Duration = Duration::from_millis(5);
/// Turns above the limit are logged this often at most.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// CPU time of this thread. It does not count the time in which other threads had the CPU.
fn worked() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// A turn of the control thread.
pub(crate) struct Turn {
    begun: Instant,
    worked: Duration,
}

impl Turn {
    pub(crate) fn begin() -> Turn {
        Turn { begun: Instant::now(), worked: worked() }
    }

    /// Whether it may take another message.
    pub(crate) fn has_time(&self) -> bool {
        // Elapsed time is read without a system call, and is never less than CPU time.
        self.begun.elapsed() < TAKING || worked().saturating_sub(self.worked) < TAKING
    }
}

/// Limits the warnings about long turns.
#[derive(Default)]
pub(crate) struct Turns {
    warned: Option<Instant>,
}

impl Turns {
    /// Records the duration of a turn, and warns if it was too long.
    pub(crate) fn ended(&mut self, turn: &Turn, meters: &Meters) {
        let (took, worked) = (turn.begun.elapsed(), worked().saturating_sub(turn.worked));
        meters.turned(took, worked);
        if worked > LIMIT && self.warned.is_none_or(|warned| warned.elapsed() >= WARN_INTERVAL) {
            self.warned = Some(Instant::now());
            tracing::warn!(
                worked_ms = worked.as_secs_f64() * 1_000.0,
                limit_ms = LIMIT.as_secs_f64() * 1_000.0,
                "a turn of the control thread took too long and delayed heartbeats"
            );
        }
    }
}
