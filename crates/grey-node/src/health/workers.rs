//! The troubles of workers: a worker repeats them while they last, and the leader believes them within limits.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use grey_api::health::{Condition, Observer};
use grey_core::{State, TaskId};
use grey_proof::Digest;
use grey_wire::{NodeTrouble, ReportTroublesRequest};
use tokio::time::timeout;

use super::observations::{expiring_certificate, low_space, worker_margin_bytes};
use super::wire;
use crate::membership::ServerPlace;
use crate::node_client::{ClusterLink, Servers};
use crate::troubles::Trouble;

/// A worker without troubles looks at its disk and certificate at this interval, and sends nothing.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// A report ends after this time, because its worker may be gone. It outlasts 2 servers that do not answer.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);
const _: () = assert!(REPORT_INTERVAL.as_secs() + 2 * SEND_TIMEOUT.as_secs() < REPORT_LIFETIME.as_secs());

/// The node of the worker that holds a task. Only that worker can speak of it.
pub(crate) fn holder(state: &State, task: TaskId) -> Option<Digest> {
    let worker = state.live().get(&task)?.phase.worker()?;
    Some(state.workers().get(&worker)?.node)
}

type Report = Arc<[Trouble]>;

/// The latest report of each worker with troubles, by its node.
#[derive(Default)]
pub(crate) struct WorkerReports(Mutex<BTreeMap<Digest, (Instant, Report)>>);

impl WorkerReports {
    pub(super) fn replace(&self, worker: Digest, troubles: &[NodeTrouble], now: Instant) {
        let mut troubles = wire::decode(troubles);
        troubles.retain(|one| one.condition.definition().observer == Observer::Nodes);
        let mut reports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if troubles.is_empty() {
            reports.remove(&worker);
        } else {
            reports.insert(worker, (now, troubles.into()));
        }
    }

    /// Drops expired reports, and returns the others. The caller checks their tasks with [`holder`].
    pub(crate) fn current(&self, now: Instant) -> Vec<(Digest, Report)> {
        let mut reports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reports.retain(|_, (at, _)| now.saturating_duration_since(*at) < REPORT_LIFETIME);
        reports.iter().map(|(worker, (_, report))| (*worker, report.clone())).collect()
    }
}

/// Whether a server has taken a report.
pub(super) async fn send(servers: &Servers, place: &ServerPlace, report: ReportTroublesRequest) -> bool {
    let sending = async {
        let mut client = servers.to(place).await.ok()?;
        Some(client.report_troubles(report).await.map_or_else(|status| status.code(), |_| tonic::Code::Ok))
    };
    match timeout(SEND_TIMEOUT, sending).await.ok().flatten() {
        Some(tonic::Code::Ok) => true,
        // The connection works, but the server is of an earlier version, or reaches no leader.
        Some(tonic::Code::Unimplemented | tonic::Code::FailedPrecondition) => false,
        _ => {
            servers.failed(place.number);
            false
        }
    }
}

/// Reports the troubles of this worker, until it ends. Any server takes them, because the way to the leader may be the
/// trouble.
pub(crate) async fn report_troubles(link: ClusterLink, data_dir: PathBuf) {
    let mut last_server = 0;
    let observe = || {
        link.troubles.set(Condition::WorkerDiskFilling, low_space(&data_dir, worker_margin_bytes));
        link.troubles.set(Condition::CertificateExpiring, expiring_certificate(&link.identity));
    };
    loop {
        if timeout(IDLE_INTERVAL, link.troubles.until_any()).await.is_err() {
            observe();
            continue;
        }
        // The connections end with the troubles, so that a healthy worker has none of them.
        let (servers, mut is_troubled) = (link.servers(), true);
        while is_troubled {
            observe();
            let report =
                ReportTroublesRequest { troubles: wire::encode(link.troubles.list()), ..Default::default() };
            is_troubled = !report.troubles.is_empty();
            let mut places = servers.places();
            places.sort_by_key(|place| place.number != last_server);
            for place in places {
                if send(&servers, &place, report.clone()).await {
                    last_server = place.number;
                    break;
                }
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_is_bounded_and_expires() {
        let (reports, now) = (WorkerReports::default(), Instant::now());
        let stuck =
            |task| NodeTrouble { condition: "transfer_stuck".to_owned(), task, detail: String::new() };
        reports.replace(Digest::ZERO, &(0..1_000).map(stuck).collect::<Vec<_>>(), now);
        assert_eq!(reports.current(now + REPORT_LIFETIME / 2)[0].1.len(), wire::MAX_TROUBLES);
        assert!(reports.current(now + REPORT_LIFETIME).is_empty());
    }
}
