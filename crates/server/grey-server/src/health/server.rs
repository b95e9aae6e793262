//! All that a server knows of its own health and that of other nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use grey_api::health::Condition;
use grey_api::{ErrorCode, Problem};
use grey_node::blobs::Blobs;
use grey_node::membership::Role;
use grey_node::node_client::send_troubles;
use grey_node::troubles::observations::{damaged_files, expiring_certificate, low_space};
use grey_node::troubles::{Trouble, Troubles, wire};
use grey_proof::Digest;
use grey_replica::Replica;
use grey_trust::IdentityHandle;
use grey_wire::{BlobScan, CheckFiles, HealthReply, ReportTroublesRequest, decode_digest};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use super::fitness::{Defects, RecentDefects, defects, is_fitter};
use super::peers::{Peer, Peers};
use super::workers::WorkerReports;
use crate::control_client::ControlClient;
use crate::history_damage;
use crate::messages::Message;
use crate::threads::{DiskRoom, ServerThreads, disk_floor_bytes};

/// The most committed entries that a ready server may still have to apply.
const READY_BEHIND: u64 = 1_000;

/// The free space below which a server warns. It refuses large files at twice the floor, so the warning has to come
/// earlier, and on a large disk much earlier.
fn server_margin_bytes(total_bytes: u64) -> u64 {
    (4 * disk_floor_bytes(total_bytes)).max(total_bytes / 50)
}

pub struct ServerHealth {
    troubles: Troubles,
    control: ControlClient,
    role: watch::Receiver<Role>,
    data_dir: PathBuf,
    disk: Arc<DiskRoom>,
    blobs: Arc<Blobs>,
    recent: Mutex<RecentDefects>,
    /// A local cluster has neither other servers nor a certificate.
    peers: Option<Peers>,
    pub identity: Option<IdentityHandle>,
    pub workers: WorkerReports,
}

impl ServerHealth {
    pub fn new(
        threads: &ServerThreads,
        troubles: Troubles,
        data_dir: PathBuf,
        blobs: Arc<Blobs>,
        cluster: Option<(Peers, IdentityHandle)>,
    ) -> ServerHealth {
        let (peers, identity) = cluster.unzip();
        ServerHealth {
            troubles,
            control: threads.control_client(),
            role: threads.role.clone(),
            data_dir,
            disk: threads.room.clone(),
            blobs,
            recent: Mutex::default(),
            peers,
            identity,
            workers: WorkerReports::default(),
        }
    }

    /// The troubles of this server, after a fresh look at its disk and its certificate.
    pub(crate) fn own(&self) -> Vec<Trouble> {
        let full = self.disk.refusal().map(|problem| problem.detail);
        let refuses =
            || self.blobs.local.holds_back().then(|| "its disk has no room for a large file".to_owned());
        let filling = low_space(&self.data_dir, server_margin_bytes).or_else(refuses);
        self.troubles.set(Condition::FilesDamaged, damaged_files(&self.blobs.local));
        // The view of a follower may be behind, and still need files that the others have deleted.
        let leads = self.role.borrow().leads;
        let lost = self.blobs.census.findings().losses.detail();
        self.troubles.set(Condition::FilesLost, lost.filter(|_| leads));
        self.troubles.set(Condition::HistoryDamaged, history_damage::damage().clone());
        self.troubles.set(Condition::DiskFull, full);
        self.troubles.set(Condition::DiskFilling, filling);
        self.troubles
            .set(Condition::CertificateExpiring, self.identity.as_ref().and_then(expiring_certificate));
        self.troubles.list()
    }

    fn remember(&self, own: &[Trouble]) -> Defects {
        self.recent.lock().with(defects(own), Instant::now())
    }

    /// The other servers by number. Only the leader and unfit servers know them.
    pub(crate) fn others(&self) -> BTreeMap<u64, Peer> {
        self.peers.as_ref().map(|peers| peers.known().clone()).unwrap_or_default()
    }

    /// Brings the knowledge of other nodes up to date. Call this periodically.
    pub(crate) async fn refresh(&self) {
        drop(self.workers.current(Instant::now()));
        let was_unfit = !self.remember(&self.own()).is_empty();
        let leads = self.role.borrow().leads;
        match &self.peers {
            Some(peers) if leads || was_unfit => peers.ask_all(None).await,
            Some(peers) => peers.known().clear(),
            None => {}
        }
        if leads && !self.blobs.is_disk_a_cache() {
            let lacking = self.others().into_iter().filter(|(_, peer)| peer.awaits_files());
            // The control thread has ended if this fails.
            drop(self.control.sender.send(Message::AwaitFiles(lacking.map(|(number, _)| number).collect())));
        }
    }

    /// The last scans of this server and of the others that answer, by number.
    pub fn scans(&self, own: u64) -> BTreeMap<u64, BlobScan> {
        let answering = self.others().into_iter().filter(|(_, peer)| peer.answers);
        let scans = answering.filter_map(|(number, peer)| Some((number, peer.scan?)));
        scans.chain([(own, self.blobs.census.scan())]).collect()
    }

    /// Has all servers check their files, unless they have done so for this check.
    pub async fn request_check(&self, check: CheckFiles) {
        self.blobs.census.request_check(check);
        if let Some(peers) = &self.peers {
            peers.ask_all(Some(check)).await;
        }
    }

    /// Whether the disk of this server or of another one is nearly full.
    pub fn lacks_disk_space(&self) -> bool {
        let mut troubles = self.others().into_values().flat_map(|peer| peer.troubles).chain(self.own());
        troubles.any(|one| matches!(one.condition, Condition::DiskFull | Condition::DiskFilling))
    }

    fn in_step_and(&self, holds: impl Fn(&Peer) -> bool) -> Vec<u64> {
        let found = self.others().into_iter().filter(|(_, peer)| peer.is_in_step && holds(peer));
        found.map(|(number, _)| number).collect()
    }

    /// Asks the other servers, and returns those that are fit to lead.
    pub(crate) async fn fit_servers(&self) -> Vec<u64> {
        if let Some(peers) = &self.peers {
            peers.ask_all(None).await;
        }
        self.in_step_and(|peer| defects(&peer.troubles).is_empty())
    }

    /// The servers that have been fitter for a while than this one is now.
    pub(crate) fn fitter_servers(&self) -> Vec<u64> {
        let own = defects(&self.own());
        self.in_step_and(|peer| is_fitter(&peer.recent_defects, &own))
    }

    async fn in_step(&self) -> Result<(), Problem> {
        let role = *self.role.borrow();
        let read = |replica: &Replica| {
            (replica.state().applied_index(), replica.commit_index(), replica.is_leader_silent())
        };
        let (applied, committed, is_leader_silent) = self.control.read_local(read).await?;
        let role = if is_leader_silent { Role { leader: 0, ..role } } else { role };
        not_ready(role, applied, committed).map_or(Ok(()), Err)
    }

    /// Whether a load balancer should send clients here. An unfit server declines only in favour of a fitter one, so
    /// that a fault of all servers leaves the API reachable.
    pub async fn readiness(&self) -> Result<(), Problem> {
        self.in_step().await?;
        // A rollout replaces the next server once this one is ready.
        if !self.role.borrow().leads && !self.blobs.is_disk_a_cache() && !self.blobs.census.scan().has_passed
        {
            let problem = Problem::new(ErrorCode::Unavailable, "this server does not have all files yet");
            return Err(problem.hint("`grey node list` shows its progress"));
        }
        let own = defects(&self.own());
        let has_fitter = !self.in_step_and(|peer| is_fitter(&defects(&peer.troubles), &own)).is_empty();
        let is_alone = self.peers.as_ref().is_none_or(|peers| peers.others().is_empty());
        match (self.disk.refusal(), own.first()) {
            (Some(problem), _) if has_fitter || is_alone => Err(problem),
            // The request needs no token, so the answer has no detail.
            (_, Some(condition)) if has_fitter => {
                let detail = format!("this server has the condition `{}`", condition.name());
                Err(Problem::new(ErrorCode::Unavailable, detail).hint("`grey doctor` says how to fix it"))
            }
            _ => Ok(()),
        }
    }

    /// The answer to another server.
    pub(crate) async fn reply(&self) -> HealthReply {
        let (in_step, own) = (self.in_step().await.is_ok(), self.own());
        let recently_unfit =
            self.remember(&own).iter().map(|condition| condition.name().to_owned()).collect();
        HealthReply {
            troubles: wire::encode(own),
            in_step,
            recently_unfit,
            blob_scan: Some(self.blobs.census.scan()),
        }
    }

    /// Takes the report of the worker `caller`, or one that another server has forwarded.
    pub(crate) async fn take_report(
        &self,
        caller: Option<Digest>,
        report: ReportTroublesRequest,
    ) -> Result<(), Status> {
        let worker = caller.map_or_else(|| decode_digest(&report.worker), Ok);
        let worker = worker.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let role = *self.role.borrow();
        if role.leads {
            self.workers.replace(worker, &report.troubles, Instant::now());
            return Ok(());
        }
        let troubles = wire::encode(wire::decode(&report.troubles));
        drop(report);
        if let Some(peers) = self.peers.as_ref().filter(|_| caller.is_some())
            && let Some(leader) = peers.others().into_iter().find(|place| place.number == role.leader)
            && send_troubles(
                &peers.servers,
                &leader,
                ReportTroublesRequest { troubles, worker: worker.0.to_vec().into() },
            )
            .await
        {
            return Ok(());
        }
        Err(Status::failed_precondition("this server does not lead, and no leader took the report"))
    }
}

/// The reason why a server is not ready, if it is not.
fn not_ready(role: Role, applied_index: u64, commit_index: u64) -> Option<Problem> {
    let unavailable = |detail: String| Some(Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(200));
    if !role.leads && role.leader == 0 {
        return unavailable("this server knows no leader".to_owned());
    }
    let behind = commit_index.saturating_sub(applied_index);
    if behind > READY_BEHIND {
        return unavailable(format!("this server is {behind} entries behind; the limit is {READY_BEHIND}"));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_ready_when_it_leads_or_follows_closely() {
        let role = |leads, leader| Role { leads, leader };
        for (role, applied_index, commit_index, ready) in [
            (role(true, 1), 10, 10, true),
            (role(false, 2), 10, 10, true),
            (role(false, 2), 10, 10 + READY_BEHIND, true),
            (role(false, 2), 10, 11 + READY_BEHIND, false),
            (role(false, 0), 10, 10, false),
        ] {
            assert_eq!(not_ready(role, applied_index, commit_index).is_none(), ready, "{role:?}");
        }
    }
}
