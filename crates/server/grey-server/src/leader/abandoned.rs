//! Cancels the jobs with the label `grey.client-timeout` for which no client waits.
//!
//! Only the label is in the state. The time is counted in turns of this loop, and starts again after every outage: a
//! client that cannot reach the cluster has not left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use futures_util::future::join_all;
use grey_core::{Cancel, Command, JobId, Target, TaskId, TenantId};
use grey_node::clock::wall_ms;
use grey_replica::{FollowerState, Replica};

use crate::node::Node;
use crate::submission::client_timeout_ms;

const TURN_MS: u64 = 1_000;
/// The time for which a lost server counts as an outage. Its clients may know no other one.
const SERVER_OUTAGE_MS: u64 = 120_000;
/// These bound a turn on the control thread. Further jobs are watched when earlier ones have finished.
const MAX_NEW_JOBS: usize = 8_192;
const MAX_WATCHED_JOBS: usize = 32_768;
const MAX_CANCELS: usize = 256;

struct Watched {
    tenant: TenantId,
    timeout_ms: u64,
    alone_ms: u64,
}

#[derive(Default)]
struct Watch {
    term: u64,
    /// The first job whose labels are unread.
    next: JobId,
    jobs: BTreeMap<JobId, Watched>,
    /// Jobs that wait at the cache for a watched one.
    behind: BTreeMap<JobId, JobId>,
}

impl Watch {
    fn after_turn(
        mut self,
        replica: &Replica,
        (polled, behind): (BTreeSet<JobId>, BTreeMap<JobId, TaskId>),
    ) -> Watch {
        let state = replica.state();
        let is_outage = core::mem::replace(&mut self.term, replica.term()) != replica.term()
            || replica
                .followers()
                .any(|one| one.state == FollowerState::Lost && one.for_ms < SERVER_OUTAGE_MS);
        self.jobs.retain(|id, job| {
            job.alone_ms = if is_outage || polled.contains(id) { 0 } else { job.alone_ms + TURN_MS };
            state.jobs().contains_key(id)
        });
        for (id, job) in
            state.jobs().range(self.next..).take(MAX_NEW_JOBS.min(MAX_WATCHED_JOBS - self.jobs.len()))
        {
            self.next = JobId(id.0 + 1);
            if let Ok(Some(timeout_ms)) = client_timeout_ms(&job.info.labels) {
                self.jobs.insert(*id, Watched { tenant: job.info.tenant, timeout_ms, alone_ms: 0 });
            }
        }
        let equal = behind.into_iter().filter_map(|(job, task)| Some((job, state.group_of(task)?.1.job)));
        self.behind.extend(equal.take(MAX_WATCHED_JOBS - self.behind.len()));
        self.behind.retain(|job, ahead| {
            let alone_ms = self.jobs.get(job).map_or(0, |job| job.alone_ms);
            let ahead = self.jobs.get_mut(ahead).filter(|_| state.jobs().contains_key(job));
            ahead.map(|ahead| ahead.alone_ms = ahead.alone_ms.min(alone_ms)).is_some()
        });
        self
    }
}

/// Runs until the node ends.
pub async fn cancel_abandoned(node: Weak<Node>) {
    let mut watch = Watch::default();
    loop {
        // The turns measure the time, so none may be left out while a job is watched.
        if watch.jobs.is_empty() {
            grey_node::rest::pause(Duration::from_millis(TURN_MS)).await;
        } else {
            tokio::time::sleep(Duration::from_millis(TURN_MS)).await;
        }
        let Some(node) = node.upgrade() else { return };
        let (seen, before) = (node.waiters.take(), core::mem::take(&mut watch));
        if !node.live.leads() {
            continue;
        }
        watch = node
            .live
            .control
            .read_local(move |replica| before.after_turn(replica, seen))
            .await
            .unwrap_or_default();
        let mut cancels = Vec::new();
        for (id, job) in watch
            .jobs
            .iter_mut()
            .filter(|(_, job)| job.alone_ms >= job.timeout_ms.max(TURN_MS))
            .take(MAX_CANCELS)
        {
            tracing::info!(job = %id, "no client waits for the job, so it is cancelled");
            // After a failure, the next try comes a timeout later.
            job.alone_ms = 0;
            let cancel = Cancel { tenant: job.tenant, target: Target::Job(*id), wall_ms: wall_ms() };
            cancels.push(node.live.control.propose(Command::Cancel(cancel)));
        }
        join_all(cancels).await;
    }
}
