//! The versions that connected workers have reported to this server.

use std::collections::BTreeMap;
use std::sync::Arc;

use grey_core::NodeVersion;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

/// The latest connection of each worker, and the version in its first message.
type ByWorker = BTreeMap<Digest, (u64, Option<NodeVersion>)>;

#[derive(Debug, Clone, Default)]
pub struct WorkerVersions(Arc<Mutex<ByWorker>>);

impl WorkerVersions {
    fn by_worker(&self) -> MutexGuard<'_, ByWorker> {
        self.0.lock()
    }

    /// `version` is `None` for a worker that reports none.
    pub(crate) fn connected(&self, worker: Digest, connection: u64, version: Option<NodeVersion>) {
        self.by_worker().insert(worker, (connection, version));
    }

    pub(crate) fn disconnected(&self, worker: &Digest, connection: u64) {
        let mut by_worker = self.by_worker();
        // The worker may have reconnected.
        if by_worker.get(worker).is_some_and(|(latest, _)| *latest == connection) {
            by_worker.remove(worker);
        }
    }

    pub fn of(&self, worker: &Digest) -> Option<NodeVersion> {
        self.by_worker().get(worker)?.1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_that_of_the_latest_connection() {
        let (versions, worker) = (WorkerVersions::default(), Digest::of(b"worker"));
        versions.connected(worker, 1, Some(NodeVersion::newest("old")));
        versions.connected(worker, 2, Some(NodeVersion::newest("new")));
        versions.disconnected(&worker, 1);
        assert_eq!(versions.of(&worker), Some(NodeVersion::newest("new")));
        versions.disconnected(&worker, 2);
        assert_eq!(versions.of(&worker), None);
    }
}
