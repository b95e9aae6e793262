//! The number of attempts that a worker requests: those that it completes until a report brings new work.

use grey_core::limits;

/// Under load, results gather for this time before a report, in microseconds: each report costs several disk syncs.
pub(crate) const GATHER_US: u64 = 20_000;
/// A window of measurement, in microseconds.
const WINDOW_US: u64 = 50_000;
/// A worker that runs as many attempts as it may holds no more further ones than it has completed in this time, or twice
/// this time. In microseconds.
const RECENT_US: u64 = 1_000_000;
/// The lower limit of the report loop, in microseconds, because a faster one is not measured reliably.
const MIN_LOOP_US: u64 = 2_000;

/// Measures the completion rate and the time of the report loop, in integers.
#[derive(Debug)]
pub(crate) struct Prefetch {
    parallel: u32,
    window_us: u64,
    completed: u64,
    rate_per_s: u64,
    /// The age of the present period of [`RECENT_US`].
    period_us: u64,
    /// The attempts that were completed in that period, and in the one before.
    recent: [u64; 2],
    loop_us: u64,
    slots: u32,
}

impl Prefetch {
    /// `parallel` attempts may run at once.
    pub(crate) fn new(parallel: u32) -> Prefetch {
        let slots = parallel.saturating_mul(2).clamp(1, limits::WORKER_SLOTS);
        Prefetch {
            parallel,
            window_us: 0,
            completed: 0,
            rate_per_s: 0,
            period_us: 0,
            // Until it knows better, a worker expects short attempts.
            recent: [0, parallel.into()],
            loop_us: MIN_LOOP_US,
            slots,
        }
    }

    /// The number of attempts to hold.
    pub(crate) fn slots(&self) -> u32 {
        self.slots
    }

    pub(crate) fn completed(&mut self, count: u64) {
        self.completed = self.completed.saturating_add(count);
    }

    /// A report was answered after `took_us`.
    pub(crate) fn answered(&mut self, took_us: u64) {
        self.loop_us = (self.loop_us.saturating_mul(3).saturating_add(took_us) / 4).max(MIN_LOOP_US);
    }

    pub(crate) fn elapse(&mut self, elapsed_us: u64) {
        self.window_us = self.window_us.saturating_add(elapsed_us);
        if self.window_us < WINDOW_US {
            return;
        }
        let measured = self.completed.saturating_mul(1_000_000) / self.window_us.max(1);
        // Rising at once and falling by half, so that a pause of one window does not starve the next.
        self.rate_per_s = measured.max(self.rate_per_s.midpoint(measured));
        self.period_us = self.period_us.saturating_add(self.window_us);
        if self.period_us >= RECENT_US {
            self.period_us = 0;
            self.recent = [0, self.recent[0]];
        }
        self.recent[0] = self.recent[0].saturating_add(self.completed);
        (self.window_us, self.completed) = (0, 0);
        // A finished attempt keeps its slot while its result gathers. A worker without work for that time would report
        // every few results, and idle in between.
        let cycle_us = self.loop_us.saturating_add(GATHER_US);
        // Twice, because the next report leaves when the one before has been answered.
        let ahead = self.rate_per_s.saturating_mul(cycle_us) / 500_000;
        let parallel = u64::from(self.parallel);
        let next = self.recent[0].saturating_add(self.recent[1]).min(parallel);
        let wanted = parallel.saturating_add(next).saturating_add(ahead);
        self.slots = u32::try_from(wanted).unwrap_or(u32::MAX).clamp(1, limits::WORKER_SLOTS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_follow_rate_times_loop_and_stay_bounded() {
        let mut prefetch = Prefetch::new(2);
        assert_eq!(prefetch.slots(), 4, "at the start twice what may run");
        for _ in 0..100 {
            prefetch.answered(10_000);
        }
        prefetch.completed(1_000);
        prefetch.elapse(50_000);
        // 20,000 a second over a loop of 10 ms and 20 ms of gathering, twice, and what may run, twice.
        assert!((1_180..=1_204).contains(&prefetch.slots()), "{}", prefetch.slots());
        for _ in 0..20 {
            prefetch.elapse(50_000);
        }
        assert_eq!(prefetch.slots(), 4, "a worker that has paused asks for little");
        for _ in 0..20 {
            prefetch.elapse(50_000);
        }
        assert_eq!(prefetch.slots(), 2, "a worker that completes nothing asks only for what may run");
        prefetch.completed(u64::MAX / 2_000_000);
        prefetch.elapse(50_000);
        assert_eq!(prefetch.slots(), limits::WORKER_SLOTS);
    }
}
