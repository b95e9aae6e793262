//! Turns the fill of a buffer into a level that senders can act on.

use crate::error::HealthError;
use crate::limits;
use crate::options::Checks;

/// The fill level of a buffer, with its meaning for senders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Send at the usual rate.
    Normal,
    /// Send more slowly.
    Warning,
    /// Send only little.
    Critical,
    /// Send nothing.
    Blocked,
}

impl Level {
    /// The stable name for logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Level::Normal => "normal",
            Level::Warning => "warning",
            Level::Critical => "critical",
            Level::Blocked => "blocked",
        }
    }
}

/// The sending rate that a level allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Advice {
    /// Send at a fraction of the usual rate.
    Send {
        /// In thousandths; 1 to 1,000.
        rate_permille: u64,
    },
    /// Send nothing.
    Reject {
        /// The time until the next attempt, in milliseconds.
        retry_after_ms: u64,
    },
}

/// Options of a [`Backpressure`]. Fills are in thousandths of the limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackpressureOptions {
    /// `Warning` begins at this fill; above `hysteresis_permille`, below `critical_permille`.
    pub warning_permille: u64,
    /// `Critical` begins at this fill; below `blocked_permille`.
    pub critical_permille: u64,
    /// `Blocked` begins at this fill; at most 1,000.
    pub blocked_permille: u64,
    /// A level ends only when the fill is more than this below the level's beginning; 0 to 500.
    pub hysteresis_permille: u64,
    /// The rate at `Warning`, in thousandths of the usual one; `critical_rate_permille` to 1,000.
    pub warning_rate_permille: u64,
    /// The rate at `Critical`, in thousandths of the usual one; 1 to 1,000.
    pub critical_rate_permille: u64,
    /// The retry-after time at `Blocked`, in milliseconds; 1 to a day.
    pub retry_after_ms: u64,
}

impl Default for BackpressureOptions {
    fn default() -> BackpressureOptions {
        BackpressureOptions {
            warning_permille: 600,
            critical_permille: 800,
            blocked_permille: 950,
            hysteresis_permille: 100,
            warning_rate_permille: 500,
            critical_rate_permille: 100,
            retry_after_ms: 1_000,
        }
    }
}

impl BackpressureOptions {
    /// Checks every bound.
    ///
    /// # Errors
    /// [`HealthError::Options`], which lists every option outside its bounds.
    pub fn validate(&self) -> Result<(), HealthError> {
        let mut checks = Checks::default();
        let below = |bound: u64| bound.saturating_sub(1);
        checks.within("hysteresis_permille", self.hysteresis_permille, 0..=500);
        let warnings = self.hysteresis_permille.saturating_add(1)..=below(self.critical_permille);
        checks.within("warning_permille", self.warning_permille, warnings);
        checks.within("critical_permille", self.critical_permille, 1..=below(self.blocked_permille));
        checks.within("blocked_permille", self.blocked_permille, 1..=1_000);
        checks.within(
            "warning_rate_permille",
            self.warning_rate_permille,
            self.critical_rate_permille..=1_000,
        );
        checks.within("critical_rate_permille", self.critical_rate_permille, 1..=1_000);
        checks.within("retry_after_ms", self.retry_after_ms, 1..=limits::OPTION_MS);
        checks.finish("backpressure")
    }
}

/// The fill of a buffer in thousandths, by count or by bytes, whichever is higher. A limit of 0 is always full.
///
/// ```
/// assert_eq!(grey_health::fill_permille((50, 100), (1_000, 4_000)), 500);
/// ```
pub fn fill_permille(count_of_limit: (u64, u64), bytes_of_limit: (u64, u64)) -> u64 {
    let part = |(used, limit): (u64, u64)| {
        let permille = (u128::from(used) * 1_000).checked_div(u128::from(limit)).unwrap_or(1_000);
        u64::try_from(permille).unwrap_or(u64::MAX)
    };
    part(count_of_limit).max(part(bytes_of_limit))
}

/// The level of one buffer, with hysteresis. It rises as soon as the fill reaches a level, and falls only when the fill
/// is clearly below it, so that the advice to senders does not flap.
///
/// ```
/// use grey_health::{Advice, Backpressure, BackpressureOptions, Level};
///
/// let mut pressure = Backpressure::new(BackpressureOptions::default())?;
/// assert_eq!(pressure.update(800), Level::Critical);
/// assert_eq!(pressure.update(700), Level::Critical);
/// assert_eq!(pressure.update(699), Level::Warning);
/// assert_eq!(pressure.advice(), Advice::Send { rate_permille: 500 });
/// # Ok::<(), grey_health::HealthError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backpressure {
    options: BackpressureOptions,
    level: Level,
}

impl Backpressure {
    /// Starts at `Level::Normal`.
    ///
    /// # Errors
    /// [`HealthError::Options`].
    pub fn new(options: BackpressureOptions) -> Result<Backpressure, HealthError> {
        options.validate()?;
        Ok(Backpressure { options, level: Level::Normal })
    }

    /// Records the present fill (see [`fill_permille`]), and returns the level.
    pub fn update(&mut self, fill_permille: u64) -> Level {
        let reached = self.level_from(fill_permille);
        let kept = self.level_from(fill_permille.saturating_add(self.options.hysteresis_permille));
        self.level = reached.max(self.level.min(kept));
        self.level
    }

    /// The level of another fill by the same options, without hysteresis.
    pub fn level_at(&self, fill_permille: u64) -> Level {
        self.level_from(fill_permille)
    }

    /// The level as of the last update.
    pub fn level(&self) -> Level {
        self.level
    }

    /// The advice for the present level.
    pub fn advice(&self) -> Advice {
        self.advice_for(self.level)
    }

    /// The advice for a given level.
    pub fn advice_for(&self, level: Level) -> Advice {
        match level {
            Level::Normal => Advice::Send { rate_permille: 1_000 },
            Level::Warning => Advice::Send { rate_permille: self.options.warning_rate_permille },
            Level::Critical => Advice::Send { rate_permille: self.options.critical_rate_permille },
            Level::Blocked => Advice::Reject { retry_after_ms: self.options.retry_after_ms },
        }
    }

    fn level_from(&self, permille: u64) -> Level {
        match permille {
            permille if permille >= self.options.blocked_permille => Level::Blocked,
            permille if permille >= self.options.critical_permille => Level::Critical,
            permille if permille >= self.options.warning_permille => Level::Warning,
            _ => Level::Normal,
        }
    }
}

impl Default for Backpressure {
    fn default() -> Backpressure {
        Backpressure { options: BackpressureOptions::default(), level: Level::Normal }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_level_rises_at_once_and_falls_with_hysteresis() {
        let mut pressure = Backpressure::new(BackpressureOptions::default()).unwrap();
        let steps = [
            (599, Level::Normal),
            (600, Level::Warning),
            (500, Level::Warning),
            (499, Level::Normal),
            (950, Level::Blocked),
            (850, Level::Blocked),
            (849, Level::Critical),
            (950, Level::Blocked),
            (550, Level::Warning),
            (u64::MAX, Level::Blocked),
            (0, Level::Normal),
        ];
        for (fill, expected) in steps {
            assert_eq!(pressure.update(fill), expected, "at {fill}");
            assert_eq!(pressure.level(), expected);
        }
    }

    #[test]
    fn each_level_advises_send_rate_or_rejection() {
        let mut pressure = Backpressure::new(BackpressureOptions::default()).unwrap();
        let cases = [
            (0, Advice::Send { rate_permille: 1_000 }),
            (600, Advice::Send { rate_permille: 500 }),
            (800, Advice::Send { rate_permille: 100 }),
            (1_000, Advice::Reject { retry_after_ms: 1_000 }),
        ];
        for (fill, expected) in cases {
            pressure.update(fill);
            assert_eq!(pressure.advice(), expected);
        }
    }

    #[test]
    fn the_fill_is_the_fuller_of_count_and_bytes() {
        assert_eq!(fill_permille((1, 3), (0, 1)), 333);
        assert_eq!(fill_permille((0, 3), (u64::MAX, u64::MAX)), 1_000);
        assert_eq!(fill_permille((0, 0), (0, 1)), 1_000);
        assert_eq!(fill_permille((u64::MAX, 1), (0, 1)), u64::MAX);
    }

    #[test]
    fn options_validation_reports_every_problem() {
        let wrong = BackpressureOptions {
            warning_permille: 100,
            blocked_permille: 1_001,
            warning_rate_permille: 50,
            ..BackpressureOptions::default()
        };
        let Err(HealthError::Options { problems, .. }) = wrong.validate() else { panic!("they passed") };
        let fields: Vec<&str> = problems.iter().map(|problem| problem.field).collect();
        assert_eq!(fields, ["warning_permille", "blocked_permille", "warning_rate_permille"]);
    }
}
