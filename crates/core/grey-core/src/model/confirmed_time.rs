//! The age of stored data. Dates come from clocks, which can be wrong. A stretch of the calendar counts as age only if a
//! machine's uptime has measured it, or if a majority of servers or an operator has confirmed the date.
//! docs/design/replication.md has the reasons.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

const HOUR_MS: u64 = 3_600_000;
/// Clocks agree if they differ by at most this.
pub const MAX_CLOCK_SKEW_MS: u64 = 60_000;
/// The leader confirms the time this often. A machine that is switched off loses the uptime since the last time.
const CONFIRM_INTERVAL_MS: u64 = HOUR_MS;
/// A date counts as passed once it has this age, even if nobody has confirmed it.
const SETTLED_AGE_MS: u64 = 30 * 24 * HOUR_MS;
/// Further gaps are merged.
const MAX_GAPS: usize = 64;

/// The time since a machine was booted, including its sleep. Nobody can set it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uptime {
    /// Set only if no other machine can have the same value.
    pub machine: Option<Digest>,
    pub boot: u64,
    pub elapsed_ms: u64,
}

impl Uptime {
    /// The time that has surely passed since an earlier reading.
    fn since(&self, earlier: &Uptime) -> u64 {
        if self.boot == earlier.boot {
            self.elapsed_ms.saturating_sub(earlier.elapsed_ms)
        } else if self.machine.is_some() && self.machine == earlier.machine {
            self.elapsed_ms
        } else {
            0
        }
    }
}

/// A reading of the leader's clocks, which advances [`ConfirmedTime`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmTime {
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    /// Whether this is the time of [`agreed_clock`].
    pub is_agreed: bool,
    pub uptime: Uptime,
}

/// The first of `clocks_ms` with which a majority of all `servers` agrees. One clock is no majority.
pub fn agreed_clock(clocks_ms: &[u64], servers: usize) -> Option<u64> {
    clocks_ms.iter().copied().find(|clock_ms| {
        let near = clocks_ms.iter().filter(|other_ms| other_ms.abs_diff(*clock_ms) <= MAX_CLOCK_SKEW_MS);
        near.count() > (servers / 2).max(1)
    })
}

/// Dates that have passed by the word of one clock alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Gap {
    from_ms: u64,
    until_ms: u64,
    /// Whether the machine was on, so that its clock must have been set.
    is_jump: bool,
}

impl Gap {
    fn length_ms(&self) -> u64 {
        self.until_ms.saturating_sub(self.from_ms)
    }
}

/// The date, and the parts of the past that do not count as age. Dates are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmedTime {
    /// Never before `confirmed_ms`.
    date_ms: u64,
    confirmed_ms: u64,
    /// Ascending, and none after `date_ms`.
    gaps: Vec<Gap>,
    /// Unset before the first reading.
    uptime: Option<Uptime>,
}

impl ConfirmedTime {
    /// The time before the first reading, in a cluster that has seen this date.
    pub(crate) fn unread(date_ms: u64) -> ConfirmedTime {
        ConfirmedTime { date_ms, confirmed_ms: 0, gaps: Vec::new(), uptime: None }
    }

    /// The time if a reading is beyond doubt.
    pub(crate) fn exactly(wall_ms: u64, uptime: Uptime) -> ConfirmedTime {
        ConfirmedTime { date_ms: wall_ms, confirmed_ms: wall_ms, gaps: Vec::new(), uptime: Some(uptime) }
    }

    /// The date of the last reading, unless that clock was behind the confirmed date.
    pub fn date_ms(&self) -> u64 {
        self.date_ms
    }

    /// A date that has surely passed. Only an operator moves it back.
    pub fn confirmed_ms(&self) -> u64 {
        self.confirmed_ms
    }

    /// The latest date that is surely this old.
    pub fn ago(&self, age_ms: u64) -> u64 {
        self.gaps.iter().rev().fold(self.date_ms.saturating_sub(age_ms), |at_ms, gap| {
            if at_ms < gap.until_ms { at_ms.saturating_sub(gap.length_ms()) } else { at_ms }
        })
    }

    /// The unconfirmed part of the largest jump of a running machine's clock.
    pub fn jump_ms(&self) -> u64 {
        let jumps = self.gaps.iter().filter(|gap| gap.is_jump);
        jumps.map(|gap| gap.until_ms.saturating_sub(gap.from_ms.max(self.confirmed_ms))).max().unwrap_or(0)
    }

    /// Whether a reading is worth an entry of the log.
    pub fn is_due(&self, reading: &ConfirmTime) -> bool {
        let Some(last) = &self.uptime else { return true };
        let next = self.after(reading);
        let uncounted_ms =
            |time: &ConfirmedTime| time.gaps.iter().map(Gap::length_ms).fold(0, u64::saturating_add);
        reading.uptime.since(last).max(next.date_ms.abs_diff(self.date_ms)) >= CONFIRM_INTERVAL_MS
            || uncounted_ms(self).abs_diff(uncounted_ms(&next)) > MAX_CLOCK_SKEW_MS
            || (reading.uptime.boot != last.boot && !reading.is_agreed)
    }

    /// The time after a reading.
    #[must_use]
    pub fn after(&self, reading: &ConfirmTime) -> ConfirmedTime {
        let (date_ms, uptime) = (reading.wall_ms.max(self.confirmed_ms), reading.uptime);
        let is_first = self.uptime.is_none();
        if reading.is_agreed || (is_first && date_ms <= self.date_ms.saturating_add(MAX_CLOCK_SKEW_MS)) {
            return ConfirmedTime::exactly(date_ms, uptime);
        }
        let passed_ms = self.uptime.map_or(0, |last| uptime.since(&last));
        // Without an allowance for rounding and drift, nearly every reading would leave a gap.
        let passed_ms = passed_ms.saturating_add(passed_ms / 10_000);
        let mut gaps = self.gaps.clone();
        gaps.retain(|gap| gap.from_ms < date_ms);
        if let Some(undone) = gaps.last_mut().filter(|gap| gap.until_ms > date_ms) {
            (undone.until_ms, undone.is_jump) = (date_ms, false);
        }
        let from_ms = self.date_ms.saturating_add(passed_ms);
        if from_ms < date_ms {
            let is_jump = self.uptime.is_some_and(|last| last.boot == uptime.boot);
            gaps.push(Gap { from_ms, until_ms: date_ms, is_jump });
        }
        if gaps.len() > MAX_GAPS {
            merge_one(&mut gaps, date_ms);
        }
        let confirmed_ms = if is_first { self.date_ms } else { self.confirmed_ms.saturating_add(passed_ms) };
        let mut next = ConfirmedTime { date_ms, confirmed_ms, gaps, uptime: Some(uptime) };
        next.confirmed_ms = confirmed_ms.max(next.ago(SETTLED_AGE_MS)).min(date_ms);
        next
    }
}

/// Moves one gap up to the next, which only makes the dates between them younger. It takes the one whose error is the
/// smallest part of its age.
fn merge_one(gaps: &mut Vec<Gap>, date_ms: u64) {
    let pairs = gaps.iter().copied().zip(gaps.iter().copied().skip(1)).enumerate();
    let cheapest = pairs.max_by_key(|(_, (gap, next))| {
        let error_ms = gap.length_ms().min(next.from_ms.saturating_sub(gap.until_ms));
        date_ms.saturating_sub(gap.from_ms).checked_div(error_ms).unwrap_or(u64::MAX)
    });
    let Some((place, (gap, next))) = cheapest else { return };
    let is_jump = if gap.length_ms() > next.length_ms() { gap.is_jump } else { next.is_jump };
    let merged =
        Gap { from_ms: next.from_ms.saturating_sub(gap.length_ms()), until_ms: next.until_ms, is_jump };
    gaps.splice(place..place.saturating_add(2), [merged]);
}
