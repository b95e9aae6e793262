//! The pools that autoscalers have reported lately. They decide nothing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_core::{Demand, Shape};
use parking_lot::{Mutex, MutexGuard};

/// The most pools of a report, and the most that a server remembers.
pub const MAX_POOLS: usize = 64;
/// The time for which a report counts.
const VALID: Duration = Duration::from_secs(60);
/// The characters that are kept of a failure.
const MAX_FAILURE_CHARACTERS: usize = 1_000;

struct Report {
    shape: Shape,
    is_starting: bool,
    failure: Option<String>,
    at: Instant,
}

#[derive(Default)]
pub struct ReportedPools(Mutex<BTreeMap<String, Report>>);

impl ReportedPools {
    fn valid(&self) -> MutexGuard<'_, BTreeMap<String, Report>> {
        let mut pools = self.0.lock();
        pools.retain(|_, report| report.at.elapsed() < VALID);
        pools
    }

    /// Notes the shape of a pool's machines, whether some are starting, and its failure.
    pub fn report(&self, name: &str, shape: &Shape, is_starting: bool, failure: Option<&str>) {
        let mut pools = self.valid();
        pools.remove(name);
        if pools.len() >= MAX_POOLS && (is_starting || failure.is_some()) {
            pools.retain(|_, report| report.is_starting || report.failure.is_some());
        }
        if pools.len() < MAX_POOLS {
            let failure = failure.map(|text| text.chars().take(MAX_FAILURE_CHARACTERS).collect());
            pools.insert(
                name.to_owned(),
                Report { shape: shape.clone(), is_starting, failure, at: Instant::now() },
            );
        }
    }

    /// A pool whose machines could run a task, and whether some are starting. Such a pool comes first.
    pub fn find(&self, task: &Demand) -> Option<(String, bool)> {
        let pools = self.valid();
        let suited = pools.iter().filter(|(_, report)| report.shape.takes(task));
        suited
            .min_by_key(|(_, report)| !report.is_starting)
            .map(|(name, report)| (name.clone(), report.is_starting))
    }

    /// The names of the pools whose machines fail, each with the reason.
    pub(crate) fn failing(&self) -> Vec<(String, String)> {
        self.valid()
            .iter()
            .filter_map(|(name, report)| Some((name.clone(), report.failure.clone()?)))
            .collect()
    }
}
