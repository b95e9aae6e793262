//! The pools in which machines are starting, as autoscalers have reported them lately. They only explain waits.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use grey_core::{Demand, Shape};

/// The most pools of a report, and the most that a server remembers.
pub(crate) const MAX_POOLS: usize = 64;
/// The time for which a report counts.
const VALID: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct StartingPools(Mutex<BTreeMap<String, (Shape, Instant)>>);

impl StartingPools {
    /// Notes the shape of a pool's starting machines, or that it has none.
    pub(crate) fn report(&self, name: &str, starting: Option<&Shape>) {
        let mut pools = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pools.retain(|known, (_, reported)| known != name && reported.elapsed() < VALID);
        if let Some(shape) = starting.filter(|_| pools.len() < MAX_POOLS) {
            pools.insert(name.to_owned(), (shape.clone(), Instant::now()));
        }
    }

    /// A pool whose starting machines could run a task.
    pub(crate) fn find(&self, task: &Demand) -> Option<String> {
        let pools = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found =
            pools.iter().find(|(_, (shape, reported))| reported.elapsed() < VALID && shape.takes(task));
        found.map(|(name, _)| name.clone())
    }
}
