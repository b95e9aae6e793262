//! The row of the cluster as a whole.

use grey_proof::{Digest, LogTree};
use serde::{Deserialize, Serialize};

use crate::model::{NEWEST_FEATURE_LEVEL, OLDEST_FEATURE_LEVEL};
use crate::state::State;

/// The row of the cluster as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Meta {
    /// The cluster's identity. Unset until the bootstrap.
    pub cluster: Option<Digest>,
    /// The feature level in force; 0 until the bootstrap.
    pub feature_level: u16,
    /// Wall clock at the founding, milliseconds since 1970.
    pub founded_at_ms: u64,
    /// Cluster time of the last applied entry, in milliseconds.
    pub time_ms: u64,
    /// Wall clock of the server that received the latest submission, cancel or command with a requester, milliseconds
    /// since 1970, or the time of a later result that has stopped a job. No placement depends on it.
    pub wall_ms: u64,
    /// Jobs submitted so far.
    pub jobs_submitted: u64,
    /// Tasks submitted so far.
    pub tasks_submitted: u64,
    /// Workers registered so far.
    pub workers_registered: u32,
    /// Numbers assigned to servers so far.
    pub servers_numbered: u64,
    /// Placements that were dropped because they were stale.
    pub stale_placements: u64,
    /// Results that were refused because of another attempt or a cancel.
    pub refused_results: u64,
    /// Quarantines and open breakers that were refused because there were too many. The cause probably lies elsewhere.
    pub quarantine_alerts: u64,
    /// Entries whose effects were discarded because of a broken invariant.
    pub internal_bugs: u64,
    /// The frontier of the cluster's log of reports.
    pub log: LogTree,
}

impl State {
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Growing numbers are far below their maximum, and the frontier of the log's tree matches its size.
    pub(crate) fn check_meta(&self) -> Result<(), String> {
        let meta = &self.meta;
        let grows = [
            self.applied_index,
            meta.jobs_submitted,
            meta.tasks_submitted,
            meta.servers_numbered,
            meta.log.size(),
        ];
        if grows.into_iter().any(|number| number > grey_proof::MAX_INTEGER) || !meta.log.is_whole() {
            return Err(
                "a number of the cluster as a whole is impossible, or its log has another edge".to_owned()
            );
        }
        let founded = meta.cluster.is_some();
        if founded != (OLDEST_FEATURE_LEVEL..=NEWEST_FEATURE_LEVEL).contains(&meta.feature_level) {
            return Err(format!("feature level {} is in force", meta.feature_level));
        }
        let first = self.groups.values().map(|group| group.tasks.end().0).max().unwrap_or(0);
        if first > meta.tasks_submitted.saturating_add(1) {
            return Err("there are tasks that were never submitted".to_owned());
        }
        Ok(())
    }
}
