//! The pools in which machines start or fail, as autoscalers have reported them lately. They decide nothing.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use grey_core::{Demand, Shape};

/// The most pools of a report, and the most that a server remembers.
pub(crate) const MAX_POOLS: usize = 64;
/// The time for which a report counts.
const VALID: Duration = Duration::from_secs(60);
/// The characters that are kept of a failure.
const MAX_FAILURE_CHARACTERS: usize = 1_000;

struct Report {
    starting: Option<Shape>,
    failure: Option<String>,
    at: Instant,
}

#[derive(Default)]
pub(crate) struct StartingPools(Mutex<BTreeMap<String, Report>>);

impl StartingPools {
    fn valid(&self) -> MutexGuard<'_, BTreeMap<String, Report>> {
        let mut pools = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pools.retain(|_, report| report.at.elapsed() < VALID);
        pools
    }

    /// Notes the shape of a pool's starting machines and its failure, or that it has neither.
    pub(crate) fn report(&self, name: &str, starting: Option<&Shape>, failure: Option<&str>) {
        let mut pools = self.valid();
        pools.remove(name);
        if (starting.is_some() || failure.is_some()) && pools.len() < MAX_POOLS {
            let failure = failure.map(|text| text.chars().take(MAX_FAILURE_CHARACTERS).collect());
            pools
                .insert(name.to_owned(), Report { starting: starting.cloned(), failure, at: Instant::now() });
        }
    }

    /// A pool whose starting machines could run a task.
    pub(crate) fn find(&self, task: &Demand) -> Option<String> {
        let takes = |report: &Report| report.starting.as_ref().is_some_and(|shape| shape.takes(task));
        self.valid().iter().find(|(_, report)| takes(report)).map(|(name, _)| name.clone())
    }

    /// The names of the pools whose machines fail, each with the reason.
    pub(crate) fn failing(&self) -> Vec<(String, String)> {
        self.valid()
            .iter()
            .filter_map(|(name, report)| Some((name.clone(), report.failure.clone()?)))
            .collect()
    }
}
