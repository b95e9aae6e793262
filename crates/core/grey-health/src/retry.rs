//! Retries that do not add to an overload: a growing backoff with jitter for each call.

use crate::chance::Chance;
use crate::error::HealthError;
use crate::limits;
use crate::options::Checks;

/// Options of a [`Backoff`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackoffOptions {
    /// Upper limit of the wait before the first retry, in milliseconds; 1 to `longest_ms`. It doubles with each further
    /// retry.
    pub first_ms: u64,
    /// Upper limit of that doubling, in milliseconds; 1 to a day. A retry-after time is added to it.
    pub longest_ms: u64,
}

impl Default for BackoffOptions {
    fn default() -> BackoffOptions {
        BackoffOptions { first_ms: 100, longest_ms: 30_000 }
    }
}

impl BackoffOptions {
    /// Checks every bound.
    ///
    /// # Errors
    /// [`HealthError::Options`], which lists every option outside its bounds.
    pub fn validate(&self) -> Result<(), HealthError> {
        let mut checks = Checks::default();
        checks.within("first_ms", self.first_ms, 1..=self.longest_ms);
        checks.within("longest_ms", self.longest_ms, 1..=limits::OPTION_MS);
        checks.finish("back-off")
    }
}

/// The waits between the attempts of one call, uniform from 0 to a ceiling that doubles ("full jitter": Brooker,
/// "Exponential backoff and jitter", 2015). Jitter is added to a retry-after time, or all clients with the same time
/// would return together. The backoff sets no limit to the number of retries: the caller's deadline does.
///
/// ```
/// use grey_health::{Backoff, BackoffOptions, Chance};
///
/// let mut chance = Chance::seeded(1);
/// let mut backoff = Backoff::new(BackoffOptions::default())?;
/// assert!(backoff.wait_ms(None, &mut chance) <= 100);
/// assert!((5_000..=5_200).contains(&backoff.wait_ms(Some(5_000), &mut chance)));
/// # Ok::<(), grey_health::HealthError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backoff {
    options: BackoffOptions,
    ceiling_ms: u64,
}

impl Backoff {
    /// A backoff before its first retry.
    ///
    /// # Errors
    /// [`HealthError::Options`].
    pub fn new(options: BackoffOptions) -> Result<Backoff, HealthError> {
        options.validate()?;
        let ceiling_ms = options.first_ms;
        Ok(Backoff { options, ceiling_ms })
    }

    /// The wait before the next retry, in milliseconds.
    pub fn wait_ms(&mut self, retry_after_ms: Option<u64>, chance: &mut Chance) -> u64 {
        let jitter_ms = chance.at_most(self.ceiling_ms);
        self.ceiling_ms = self.ceiling_ms.saturating_mul(2).min(self.options.longest_ms);
        retry_after_ms.unwrap_or(0).saturating_add(jitter_ms)
    }

    /// Records a success: the next wait is as short as the first one.
    pub fn reset(&mut self) {
        self.ceiling_ms = self.options.first_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_its_cap_and_restarts_after_success() {
        let mut longest = [0; 6];
        for seed in 0..2_000 {
            let mut chance = Chance::seeded(seed);
            let mut backoff = Backoff::new(BackoffOptions { first_ms: 100, longest_ms: 500 }).unwrap();
            for (retry, longest) in longest.iter_mut().enumerate() {
                if retry == 5 {
                    backoff.reset();
                }
                *longest = backoff.wait_ms(None, &mut chance).max(*longest);
            }
        }
        let ceilings = [100, 200, 400, 500, 500, 100];
        for (longest, ceiling) in longest.iter().zip(ceilings) {
            assert!(*longest <= ceiling && *longest > ceiling * 95 / 100, "{longest} of {ceiling}");
        }
    }

    #[test]
    fn backoff_respects_retry_after_and_adds_jitter() {
        let mut met = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let mut backoff = Backoff::new(BackoffOptions::default()).unwrap();
            met.insert(backoff.wait_ms(Some(7_000), &mut Chance::seeded(seed)));
        }
        assert!(met.len() > 30 && met.iter().all(|wait| (7_000..=7_100).contains(wait)));
        let mut backoff = Backoff::new(BackoffOptions::default()).unwrap();
        assert_eq!(backoff.wait_ms(Some(u64::MAX), &mut Chance::seeded(1)), u64::MAX);
    }

    #[test]
    fn options_validation_reports_every_problem() {
        BackoffOptions::default().validate().unwrap();
        let wrong = BackoffOptions { first_ms: 5, longest_ms: 0 };
        assert!(
            matches!(wrong.validate(), Err(HealthError::Options { problems, .. }) if problems.len() == 2)
        );
    }
}
