//! Retention and the cache under wrong clocks. Results are kept for a day and no run lasts that long, so none may
//! expire, whatever the clocks have said.

use grey_core::{Effect, HistoryRecord, JobRecord, Retained, State, StoredResult, Tier, Unusable};
use grey_proof::Digest;

use super::Checker;
use crate::fact::Fact;

/// Logs expire within a run, also while a clock is wrong. All other data is kept for a day.
pub const LOG_RETENTION_MS: u64 = 2_000;

/// The state after an entry and the jobs that it has ended, in runs whose leader releases data by its clocks.
fn ended<'a>(fact: &Fact<'a>) -> Option<(&'a State, bool, Vec<&'a JobRecord>)> {
    let Fact::Applied { first: true, index, state, applied, .. } = *fact else { return None };
    state.retention().filter(|row| row.time_ms(Retained::Logs) == LOG_RETENTION_MS)?;
    let records = applied.effects.iter().filter_map(|effect| match effect {
        Effect::History(HistoryRecord::Job(_, record)) => Some(&**record),
        _ => None,
    });
    // The state may be that after a later entry of the same turn.
    let is_exact = state.applied_index() == index;
    Some((state, is_exact, records.collect()))
}

/// No release covers the results of a job, and none covers anything of a job at its end.
#[derive(Default)]
pub struct Retention {
    has_begun: bool,
    earliest_end_ms: Option<u64>,
}

impl Checker for Retention {
    fn promise(&self) -> &'static str {
        "results-are-retained"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        let Some((state, is_exact, records)) = ended(fact) else { return Ok(()) };
        let released_ms = |kind| state.retention().map_or(0, |row| row.released_until_ms(kind));
        self.has_begun |= is_exact;
        for end_ms in records.iter().filter(|_| self.has_begun).map(|record| record.ended_at_ms) {
            if is_exact && Retained::ALL.into_iter().any(|kind| end_ms <= released_ms(kind)) {
                return Err(format!("a job ends at {end_ms}, which an earlier release covers"));
            }
            self.earliest_end_ms = Some(self.earliest_end_ms.unwrap_or(end_ms).min(end_ms));
        }
        match self.earliest_end_ms.filter(|end_ms| *end_ms <= released_ms(Retained::Results)) {
            Some(end_ms) => {
                Err(format!("the results of a job that ended at {end_ms} are released within a day"))
            }
            None => Ok(()),
        }
    }
}

/// The cache takes the result of each job that has just ended.
pub struct Cache;

impl Checker for Cache {
    fn promise(&self) -> &'static str {
        "cache-takes-new-results"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        let Some((state, true, records)) = ended(fact) else { return Ok(()) };
        for record in records {
            let task = record.info.tasks.first;
            let stored = StoredResult {
                tenant: "".into(),
                node: Digest::ZERO,
                certificate: Digest::ZERO,
                certified: None,
                holder: task,
                holder_ended_at_ms: Some(record.ended_at_ms),
                origin: task,
                has_stored_logs: false,
            };
            if state.unusable(&stored, Tier::Software) == Some(Unusable::Expired) {
                return Err(format!("the cache refuses the new result of {task} as expired"));
            }
        }
        Ok(())
    }
}
