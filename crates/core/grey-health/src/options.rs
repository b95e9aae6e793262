//! Checks of options. An error lists every problem at once, so that one correction is enough.

use core::fmt;
use core::ops::RangeInclusive;

use crate::error::HealthError;

/// An option outside its bounds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OptionProblem {
    /// The option's name.
    pub field: &'static str,
    pub given: u64,
    /// The lowest valid value. It may lie above `most`, because bounds may depend on other options.
    pub least: u64,
    /// The highest valid value.
    pub most: u64,
}

impl fmt::Display for OptionProblem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OptionProblem { field, given, least, most } = self;
        write!(formatter, "`{field}` is {given}; it must be between {least} and {most}")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Checks(Vec<OptionProblem>);

impl Checks {
    pub(crate) fn within(&mut self, field: &'static str, given: u64, bounds: RangeInclusive<u64>) {
        if !bounds.contains(&given) {
            self.0.push(OptionProblem { field, given, least: *bounds.start(), most: *bounds.end() });
        }
    }

    pub(crate) fn finish(self, part: &'static str) -> Result<(), HealthError> {
        if self.0.is_empty() { Ok(()) } else { Err(HealthError::Options { part, problems: self.0 }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_report_every_problem_at_once() {
        let mut checks = Checks::default();
        checks.within("window", 0, 1..=10);
        checks.within("peers", 5, 1..=10);
        checks.within("timeout_ms", 99, 1..=10);
        assert_eq!(
            checks.finish("detector").unwrap_err().to_string(),
            "invalid options of the detector: `window` is 0; it must be between 1 and 10; \
             `timeout_ms` is 99; it must be between 1 and 10"
        );
    }
}
