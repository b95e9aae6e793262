//! The troubles that workers report, which the leader believes within limits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use grey_api::health::Observer;
use grey_core::{State, TaskId};
use grey_node::node_client::REPORT_LIFETIME;
use grey_node::troubles::{Trouble, wire};
use grey_proof::Digest;
use grey_wire::NodeTrouble;
use parking_lot::Mutex;

/// The node of the worker that holds a task. Only that worker can speak of it.
pub(crate) fn holder(state: &State, task: TaskId) -> Option<Digest> {
    let worker = state.live().get(&task)?.phase.worker()?;
    Some(state.workers().get(&worker)?.node)
}

type Report = Arc<[Trouble]>;

/// The latest report of each worker with troubles, by its node.
#[derive(Default)]
pub struct WorkerReports(Mutex<BTreeMap<Digest, (Instant, Report)>>);

impl WorkerReports {
    pub(super) fn replace(&self, worker: Digest, troubles: &[NodeTrouble], now: Instant) {
        let mut troubles = wire::decode(troubles);
        troubles.retain(|one| one.condition.definition().observer == Observer::Nodes);
        let mut reports = self.0.lock();
        if troubles.is_empty() {
            reports.remove(&worker);
        } else {
            reports.insert(worker, (now, troubles.into()));
        }
    }

    /// Drops expired reports, and returns the others. The caller checks their tasks with [`holder`].
    pub fn current(&self, now: Instant) -> Vec<(Digest, Report)> {
        let mut reports = self.0.lock();
        reports.retain(|_, (at, _)| now.saturating_duration_since(*at) < REPORT_LIFETIME);
        reports.iter().map(|(worker, (_, report))| (*worker, report.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_is_bounded_and_expires() {
        let reports = WorkerReports::default();
        let now = Instant::now();
        let stuck =
            |task| NodeTrouble { condition: "transfer_stuck".to_owned(), task, detail: String::new() };
        reports.replace(Digest::ZERO, &(0..1_000).map(stuck).collect::<Vec<_>>(), now);
        assert_eq!(reports.current(now + REPORT_LIFETIME / 2)[0].1.len(), wire::MAX_TROUBLES);
        assert!(reports.current(now + REPORT_LIFETIME).is_empty());
    }
}
