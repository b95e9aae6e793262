//! The times at which Slurm is asked for the states of allocations. Sites allow about one `squeue` a minute.

use std::time::{Duration, Instant};

/// The time after a submission in which Slurm usually has started a job, or has a reason not to.
const FIRST_DELAY: Duration = Duration::from_secs(3);
const MIN_INTERVAL: Duration = Duration::from_secs(10);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Polls {
    last: Option<Instant>,
    /// Unset while every allocation has a worker that is in contact, which says more than Slurm does.
    next: Option<Instant>,
    interval: Duration,
}

impl Polls {
    /// Notes that an allocation is new, or that its worker is lost. The next polls come sooner.
    pub(crate) fn expect_change(&mut self, now: Instant) {
        let earliest = self.last.map_or(now, |last| last + MIN_INTERVAL).max(now + FIRST_DELAY);
        self.next = Some(self.next.map_or(earliest, |next| next.min(earliest)));
        self.interval = MIN_INTERVAL;
    }

    pub(crate) fn set_needed(&mut self, is_needed: bool, now: Instant) {
        if !is_needed {
            self.next = None;
        } else if self.next.is_none() {
            self.expect_change(now);
        }
    }

    /// Whether it is time for a poll, which then counts as done.
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        if self.next.is_none_or(|next| now < next) {
            return false;
        }
        self.last = Some(now);
        self.next = Some(now + self.interval);
        self.interval = (self.interval * 2).min(MAX_INTERVAL);
        true
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_slow_down_to_one_a_minute_and_stop_without_a_need() {
        let start = Instant::now();
        let mut polls = Polls::default();
        let mut times = Vec::new();
        for second in 0..1_000 {
            let now = start + Duration::from_secs(second);
            polls.set_needed(second < 230, now);
            if second == 195 {
                polls.expect_change(now);
            }
            if polls.take(now) {
                times.push(second);
            }
        }
        assert_eq!(times, [3, 13, 33, 73, 133, 193, 203, 213]);
    }
}
