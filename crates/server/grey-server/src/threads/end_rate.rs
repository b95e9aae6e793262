//! The rate at which attempts ended in the last 60 s, and the running times of attempts, for estimates of waits.

use std::collections::BTreeMap;
use std::time::Instant;

use grey_core::{AttemptId, Epoch, TaskId};
use parking_lot::Mutex;

/// The most attempts whose start is stored. Workers do not report the start of very short attempts.
const STARTS_KEPT: usize = 65_536;

/// The period over which the rate is measured.
const WINDOW_S: usize = 60;

#[derive(Debug)]
struct Buckets {
    /// Attempts that ended in each second, by the second's number modulo the window.
    ended: [u64; WINDOW_S],
    /// The second that was written last.
    last_s: u64,
}

/// A rolling count of ended attempts.
#[derive(Debug)]
pub struct EndRate {
    begun: Instant,
    buckets: Mutex<Buckets>,
    /// When the starts of running attempts were reported.
    starts: Mutex<BTreeMap<AttemptId, Instant>>,
}

impl Buckets {
    /// Clears the counts of the seconds since the last call.
    fn advance(&mut self, now_s: u64) {
        let passed = now_s.saturating_sub(self.last_s).min(WINDOW_S as u64);
        for second in 1..=passed {
            let place = (self.last_s + second) % WINDOW_S as u64;
            if let Some(bucket) = self.ended.get_mut(place as usize) {
                *bucket = 0;
            }
        }
        self.last_s = now_s.max(self.last_s);
    }
}

impl EndRate {
    pub fn new() -> EndRate {
        let buckets = Buckets { ended: [0; WINDOW_S], last_s: 0 };
        EndRate { begun: Instant::now(), buckets: Mutex::new(buckets), starts: Mutex::default() }
    }

    /// Records the start of attempts.
    pub(crate) fn started(&self, attempts: &[AttemptId]) {
        let mut starts = self.starts.lock();
        let now = Instant::now();
        for attempt in attempts {
            starts.entry(*attempt).or_insert(now);
        }
        // Drop the oldest tasks, which have the lowest numbers: their end was most likely missed.
        while starts.len() > STARTS_KEPT {
            starts.pop_first();
        }
    }

    /// Removes the starts of a task's attempts.
    pub fn ended(&self, task: TaskId) {
        let mut starts = self.starts.lock();
        while let Some(attempt) = starts.range(AttemptId { task, epoch: Epoch(0) }..).next() {
            let attempt = *attempt.0;
            if attempt.task != task {
                break;
            }
            starts.remove(&attempt);
        }
    }

    /// The running times of attempts so far, in milliseconds.
    pub(crate) fn running_times_ms(&self, attempts: &[AttemptId]) -> Vec<u64> {
        let starts = self.starts.lock();
        // An attempt whose start is not reported yet has just begun.
        let run_ms = |at: &Instant| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        attempts.iter().map(|attempt| starts.get(attempt).map_or(0, run_ms)).collect()
    }

    /// Counts attempts that ended now.
    pub fn count(&self, ended: u64) {
        self.count_at(self.begun.elapsed().as_secs(), ended);
    }

    fn count_at(&self, now_s: u64, ended: u64) {
        let mut buckets = self.buckets.lock();
        buckets.advance(now_s);
        if let Some(bucket) = buckets.ended.get_mut((now_s % WINDOW_S as u64) as usize) {
            *bucket += ended;
        }
    }

    /// How many attempts ended within the last minute.
    pub fn in_last_minute(&self) -> u64 {
        self.ended_at(self.begun.elapsed().as_secs())
    }

    fn ended_at(&self, now_s: u64) -> u64 {
        let mut buckets = self.buckets.lock();
        buckets.advance(now_s);
        buckets.ended.iter().sum()
    }

    /// The time in which so many attempts end at the rate of the last `period_s` seconds, at most a minute, in
    /// milliseconds; `None` when none ended.
    pub(crate) fn time_for_ms(&self, attempts: u64, period_s: u64) -> Option<u64> {
        self.time_at(self.begun.elapsed().as_secs(), attempts, period_s)
    }

    fn time_at(&self, now_s: u64, attempts: u64, period_s: u64) -> Option<u64> {
        let period_s = period_s.min(now_s + 1).min(WINDOW_S as u64);
        let mut buckets = self.buckets.lock();
        buckets.advance(now_s);
        let of_second = |age_s: u64| buckets.ended.get(((now_s - age_s) % WINDOW_S as u64) as usize);
        let ended = (0..period_s).filter_map(of_second).sum();
        attempts.saturating_mul(period_s * 1_000).checked_div(ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_rate_covers_last_minute_and_is_none_without_ended_attempts() {
        let rate = EndRate::new();
        assert_eq!(rate.time_at(0, 10, 60), None);
        (0..20).for_each(|second| rate.count_at(second, 5));
        // 100 attempts ended in 20 s, so 10 more take 2 s.
        assert_eq!(rate.time_at(19, 10, 60), Some(2_000));
        assert_eq!((rate.ended_at(19), rate.ended_at(59)), (100, 100));
        assert_eq!((rate.time_at(24, 10, 5), rate.time_at(24, 10, 6)), (None, Some(12_000)));
        assert_eq!(rate.time_at(59, 10, 60), Some(6_000));
        assert_eq!(rate.time_at(69, 10, 60), Some(12_000), "half of them are out of the window");
        assert_eq!((rate.time_at(500, 10, 60), rate.ended_at(500)), (None, 0));
        rate.count_at(500, 1);
        assert_eq!(rate.time_at(500, 1, 60), Some(60_000));
    }
}
