//! The rate limit for the tasks of a tenant.

use serde::{Deserialize, Serialize};

use super::rejection::Rejection;
use crate::model::limits;

/// Units of the backlog for 1 task. With 1,000, the units that drain in a millisecond equal the tasks that are allowed
/// in a second.
const TASK_UNITS: u128 = 1_000;

/// A rate and a burst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    /// Tasks a second in the long run; 1 to [`limits::RATE_TASKS_PER_SECOND`].
    pub tasks_per_second: u64,
    /// Tasks at once after a pause; 1 to [`limits::RATE_BURST_TASKS`]. A larger batch never fits.
    pub burst: u64,
}

impl RateLimit {
    /// Checks both limits.
    ///
    /// # Errors
    /// A [`Rejection::OutOfBounds`] for each wrong field.
    pub fn validate(&self) -> Result<(), Vec<Rejection>> {
        let bounds = [
            ("tasks_per_second", self.tasks_per_second, limits::RATE_TASKS_PER_SECOND),
            ("burst", self.burst, limits::RATE_BURST_TASKS),
        ];
        let wrong: Vec<Rejection> = bounds
            .into_iter()
            .filter(|(_, given, limit)| !(1..=*limit).contains(given))
            .map(|(field, given, limit)| Rejection::OutOfBounds {
                field: field.to_owned(),
                problem: if given == 0 { "is zero" } else { "is too large" }.to_owned(),
                limit,
            })
            .collect();
        if wrong.is_empty() { Ok(()) } else { Err(wrong) }
    }
}

/// The reason why tasks exceed a rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RateRefusal {
    /// The batch is larger than the burst, so it never fits.
    #[error("a batch has at most {burst} tasks under this rate; split it")]
    NeverFits {
        /// The largest batch.
        burst: u64,
    },
    /// The batch comes too early.
    #[error("too many tasks for the rate; they fit in {retry_after_ms} ms")]
    TooSoon {
        /// The time after which the batch fits if no other is accepted first, in milliseconds; at least 1.
        retry_after_ms: u64,
    },
}

/// The generic cell rate algorithm (ITU-T I.371, annex A) as a leaky bucket. It accepts exactly the same batches as
/// the form with a theoretical arrival time. The bucket uses integers for every rate, and it stores tasks, so a
/// changed rate or burst needs no conversion.
///
/// In any period, at most the burst plus the rate's tasks for that period are accepted. A batch of n tasks costs n. A
/// refused batch costs nothing: only an accepted one returns a new state, which the caller stores once all other
/// checks have passed too.
///
/// ```
/// use grey_core::{Gcra, RateLimit, RateRefusal};
///
/// let limit = RateLimit { tasks_per_second: 10, burst: 3 };
/// let full = Gcra::default().charged(limit, 3, 0)?;
/// assert_eq!(full.charged(limit, 1, 99), Err(RateRefusal::TooSoon { retry_after_ms: 1 }));
/// assert!(full.charged(limit, 1, 100).is_ok());
/// assert_eq!(full.charged(limit, 4, 60_000), Err(RateRefusal::NeverFits { burst: 3 }));
/// # Ok::<(), RateRefusal>(())
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gcra {
    /// Accepted tasks that have not drained, in thousandths of a task.
    backlog_milli: u64,
    /// The time of that backlog, in milliseconds of the caller's clock.
    as_of_ms: u64,
}

impl Gcra {
    /// The backlog at this time, in thousandths of a task. Nothing drains when time goes backwards.
    fn backlog_milli(&self, limit: RateLimit, now_ms: u64) -> u128 {
        let passed_ms = now_ms.saturating_sub(self.as_of_ms);
        let drained = u128::from(passed_ms) * u128::from(limit.tasks_per_second);
        u128::from(self.backlog_milli).saturating_sub(drained)
    }

    /// The state at this time. A later change of the limit does not change the drained part.
    #[must_use]
    pub(crate) fn settled(&self, limit: RateLimit, now_ms: u64) -> Gcra {
        let backlog_milli = u64::try_from(self.backlog_milli(limit, now_ms)).unwrap_or(u64::MAX);
        Gcra { backlog_milli, as_of_ms: now_ms.max(self.as_of_ms) }
    }

    /// The state after it accepts a batch.
    ///
    /// # Errors
    /// [`RateRefusal`]. Nothing is charged then.
    pub fn charged(&self, limit: RateLimit, tasks: u64, now_ms: u64) -> Result<Gcra, RateRefusal> {
        if tasks > limit.burst {
            return Err(RateRefusal::NeverFits { burst: limit.burst });
        }
        let backlog = self.backlog_milli(limit, now_ms).saturating_add(u128::from(tasks) * TASK_UNITS);
        let beyond = backlog.saturating_sub(u128::from(limit.burst) * TASK_UNITS);
        if tasks > 0 && beyond > 0 {
            let wait_ms = beyond.div_ceil(u128::from(limit.tasks_per_second.max(1)));
            return Err(RateRefusal::TooSoon { retry_after_ms: u64::try_from(wait_ms).unwrap_or(u64::MAX) });
        }
        let backlog_milli = u64::try_from(backlog).unwrap_or(u64::MAX);
        Ok(Gcra { backlog_milli, as_of_ms: self.as_of_ms.max(now_ms) })
    }

    /// The used tasks of the burst, rounded up.
    pub fn used(&self, limit: RateLimit, now_ms: u64) -> u64 {
        u64::try_from(self.backlog_milli(limit, now_ms).div_ceil(TASK_UNITS)).unwrap_or(u64::MAX)
    }

    /// Whether the backlog is empty, so that the state need not be stored.
    pub fn is_drained(&self, limit: RateLimit, now_ms: u64) -> bool {
        self.backlog_milli(limit, now_ms) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: RateLimit = RateLimit { tasks_per_second: 3, burst: 5 };

    #[test]
    fn rate_with_fractional_millisecond_interval_does_not_drift() {
        // At 3 tasks a second, the n-th task beyond the burst fits at ⌈n × 1000 / 3⌉ ms, for any n.
        let mut rate = Gcra::default().charged(LIMIT, 5, 0).unwrap();
        for number in 1..=3_000u64 {
            let fits_ms = (number * 1_000).div_ceil(3);
            assert_eq!(
                rate.charged(LIMIT, 1, fits_ms - 1),
                Err(RateRefusal::TooSoon { retry_after_ms: 1 }),
                "{number}"
            );
            rate = rate.charged(LIMIT, 1, fits_ms).unwrap();
        }
    }

    #[test]
    fn a_refusal_says_exactly_when_the_batch_fits() {
        let rate = Gcra::default().charged(LIMIT, 4, 1_000).unwrap();
        assert_eq!(rate.charged(LIMIT, 6, 1_000), Err(RateRefusal::NeverFits { burst: 5 }));
        let Err(RateRefusal::TooSoon { retry_after_ms }) = rate.charged(LIMIT, 3, 1_000) else { panic!() };
        assert_eq!(retry_after_ms, 667);
        assert!(rate.charged(LIMIT, 3, 1_000 + 666).is_err());
        assert!(rate.charged(LIMIT, 3, 1_000 + 667).is_ok());
        assert_eq!((rate.used(LIMIT, 1_000), rate.used(LIMIT, 1_334), rate.used(LIMIT, 9_000)), (4, 3, 0));
        assert!(rate.is_drained(LIMIT, 2_334) && !rate.is_drained(LIMIT, 2_333));
    }

    #[test]
    fn changed_rate_limit_applies_to_tasks_already_charged() {
        let rate = Gcra::default().charged(LIMIT, 5, 0).unwrap();
        let lower = RateLimit { tasks_per_second: 1, burst: 2 };
        assert_eq!(rate.charged(lower, 1, 0), Err(RateRefusal::TooSoon { retry_after_ms: 4_000 }));
        assert!(rate.charged(lower, 0, 0).is_ok(), "nothing fits always");
        let higher = RateLimit { tasks_per_second: 1, burst: 6 };
        assert!(rate.charged(higher, 1, 0).is_ok());
    }

    #[test]
    fn extreme_rates_and_times_neither_overflow_nor_panic() {
        let most = RateLimit { tasks_per_second: u64::MAX, burst: u64::MAX };
        let rate = Gcra::default().charged(most, u64::MAX, u64::MAX).unwrap();
        assert!(rate.charged(most, u64::MAX, 0).is_err(), "time that goes backwards drains nothing");
        let none = RateLimit { tasks_per_second: 0, burst: 1 };
        assert!(rate.charged(none, 1, u64::MAX).is_err());
    }

    #[test]
    fn rate_limit_validation_lists_every_error() {
        LIMIT.validate().unwrap();
        let wrong = RateLimit { tasks_per_second: 0, burst: u64::MAX };
        assert_eq!(wrong.validate().unwrap_err().len(), 2);
    }
}
