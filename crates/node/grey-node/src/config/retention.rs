//! Retention times for the data of ended jobs.

pub use grey_core::Retained;
use grey_core::{RetentionRow, limits};
use grey_document::{Section, words};

use crate::error::NodeError;

pub const SECOND_MS: u64 = 1_000;
pub(crate) const DAY_MS: u64 = 24 * 3_600 * SECOND_MS;

/// Retention times of a node, in milliseconds after the end of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Standard output and standard error that are blobs.
    pub logs_ms: u64,
    /// Output files that are blobs.
    pub results_ms: u64,
    /// Records of jobs, tasks, attempts and reports, with proofs and with output that is small enough to be in them.
    pub history_ms: u64,
    /// Input files of jobs that have ended, and uploaded blobs that no job uses.
    pub inputs_ms: u64,
    /// Audit records.
    pub audit_ms: u64,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention::of(&RetentionRow::default())
    }
}

/// A time for people: the largest unit in which it is a whole number.
pub fn shown(time_ms: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(DAY_MS, "d"), (3_600_000, "h"), (60_000, "m"), (SECOND_MS, "s")];
    let unit = UNITS.iter().find(|(unit_ms, _)| time_ms >= *unit_ms && time_ms.is_multiple_of(*unit_ms));
    unit.map_or_else(|| format!("{time_ms}ms"), |(unit_ms, name)| format!("{}{name}", time_ms / unit_ms))
}

impl Retention {
    /// The cluster's times.
    pub fn of(row: &RetentionRow) -> Retention {
        Retention {
            logs_ms: row.time_ms(Retained::Logs),
            results_ms: row.time_ms(Retained::Results),
            history_ms: row.time_ms(Retained::History),
            inputs_ms: row.time_ms(Retained::Inputs),
            audit_ms: row.time_ms(Retained::Audit),
        }
    }

    /// The defaults, with some times replaced.
    pub fn with(times_ms: &[(Retained, u64)]) -> Retention {
        let mut row = RetentionRow::default();
        row.times_ms.extend(times_ms.iter().copied());
        Retention::of(&row)
    }

    pub fn time_ms(&self, retained: Retained) -> u64 {
        match retained {
            Retained::Logs => self.logs_ms,
            Retained::Results => self.results_ms,
            Retained::History => self.history_ms,
            Retained::Inputs => self.inputs_ms,
            Retained::Audit => self.audit_ms,
        }
    }

    /// Refuses times that are too short or too long, and logs and results that outlive the records which
    /// refer to them.
    pub fn check(&self) -> Result<(), NodeError> {
        match self.problems("--retain-").first() {
            Some((name, problem)) => {
                Err(NodeError::Retention { reason: format!("--retain-{name} {problem}") })
            }
            None => Ok(()),
        }
    }

    /// The name of each wrong time, with the rest of a sentence about it. Names in the sentence begin with `prefix`.
    fn problems(&self, prefix: &str) -> Vec<(&'static str, String)> {
        let mut found = Vec::new();
        for (name, given_ms, shortest_ms) in [
            ("logs", self.logs_ms, limits::MIN_RETENTION_MS),
            ("results", self.results_ms, limits::MIN_RETENTION_MS),
            ("history", self.history_ms, limits::MIN_RETENTION_MS),
            ("inputs", self.inputs_ms, limits::MIN_INPUT_RETENTION_MS),
            ("audit", self.audit_ms, limits::MIN_RETENTION_MS),
        ] {
            if !(shortest_ms..=limits::RETENTION_MS).contains(&given_ms) {
                let (given, shortest, longest) =
                    (shown(given_ms), shown(shortest_ms), shown(limits::RETENTION_MS));
                found.push((name, format!("is {given}; it must be from {shortest} to {longest}")));
            }
        }
        for (name, given_ms) in [("logs", self.logs_ms), ("results", self.results_ms)] {
            if given_ms > self.history_ms {
                let (given, history) = (shown(given_ms), shown(self.history_ms));
                found.push((
                    name,
                    format!("is {given}; it must not be longer than {prefix}history, which is {history}"),
                ));
            }
        }
        found
    }
}

/// Reads the table `[server.retention]`.
pub(super) fn retention(mut section: Section<'_>) -> Retention {
    let retention = Retention::with(&given_times(&mut section));
    for (key, problem) in retention.problems("") {
        section.wrong(key, format!("it {problem}"));
    }
    section.end();
    retention
}

/// Reads the times that this table has, in milliseconds, without their bounds.
pub(super) fn given_times(section: &mut Section<'_>) -> Vec<(Retained, u64)> {
    let mut times = Vec::new();
    for (key, retained) in [
        ("logs", Retained::Logs),
        ("results", Retained::Results),
        ("history", Retained::History),
        ("inputs", Retained::Inputs),
        ("audit", Retained::Audit),
    ] {
        if let Some(time_ms) = section.parsed(key, words::retention_ms) {
            times.push((retained, time_ms));
        }
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_retention_is_refused_with_value_and_limit() {
        let usual = Retention::default();
        usual.check().unwrap();
        for (wrong, said) in [
            (Retention { logs_ms: 999, ..usual }, "--retain-logs is 999ms; it must be from 1s to 36525d"),
            (Retention { history_ms: u64::MAX, ..usual }, "it must be from 1s to 36525d"),
            (
                Retention { inputs_ms: DAY_MS - 60_000, ..usual },
                "--retain-inputs is 1439m; it must be from 1d",
            ),
            (
                Retention { results_ms: 91 * DAY_MS, ..usual },
                "--retain-results is 91d; it must not be longer than --retain-history, which is 90d",
            ),
        ] {
            let refused = wrong.check().unwrap_err().to_string();
            assert!(refused.contains(said), "{refused}");
        }
    }
}
