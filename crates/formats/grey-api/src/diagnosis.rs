//! The health conditions that follow from the fields of a status. Servers begin with these.

use crate::health::Condition;
use crate::types::cluster::health::HealthStatus;
use crate::types::cluster::sampling::SamplingStatus;
use crate::types::cluster::servers::{ReplicationStatus, losses_in_words};
use crate::types::cluster::{ClusterStatus, WorkerStatus};

const DAY_MS: u64 = 24 * 3_600_000;
/// The last third of an issuing key's life.
const KEY_WARNING_MS: u64 = 30 * DAY_MS;

impl ClusterStatus {
    /// The health that the server has sent, or else all that follows from the other fields at the time `now_ms`.
    pub fn diagnosis(&self, now_ms: u64) -> HealthStatus {
        if let Some(health) = &self.health {
            return health.clone();
        }
        let mut health = HealthStatus::default();
        of_servers(self, now_ms, &mut health);
        // Only the leader of a cluster with nodes lists servers, and knows whether workers answer.
        if !self.servers.is_empty() {
            of_workers(self, &mut health);
        }
        for (condition, detail) in of_keys(self, now_ms).into_iter().chain(of_settings(self)) {
            if let Some(detail) = detail {
                health.add(condition, None, detail);
            }
        }
        if let Some(sampling) = &self.sampling {
            sampling.diagnose(&mut health);
        }
        health
    }
}

impl ReplicationStatus {
    /// The duration of its state and the entries that it lacks, as words that follow the name of the state.
    pub fn lag_in_words(&self, now_ms: u64) -> String {
        let so_far = match self.since_ms.map(|since_ms| now_ms.saturating_sub(since_ms) / 1_000) {
            None => String::new(),
            Some(seconds @ 0..120) => format!(" for {seconds} s"),
            Some(seconds @ 120..7_200) => format!(" for {} min", seconds / 60),
            Some(seconds @ 7_200..172_800) => format!(" for {} h", seconds / 3_600),
            Some(seconds) => format!(" for {} d", seconds / 86_400),
        };
        match self.behind_entries {
            0 => so_far,
            1 => format!("{so_far}, 1 entry behind"),
            entries => format!("{so_far}, {entries} entries behind"),
        }
    }
}

impl WorkerStatus {
    /// The condition and the words for a worker without slots, by its `closure`.
    pub fn closure_in_words(closure: Option<&str>) -> (Condition, &'static str) {
        match closure {
            Some("stopping") => (Condition::WorkerPaused, "stopping"),
            Some("disk_full") => (Condition::WorkerDiskFull, "disk full"),
            _ => (Condition::WorkerDiskFull, "disk full or stopping"),
        }
    }

    /// The condition and the words for a present worker that gets no tasks.
    pub fn takes_no_tasks(&self) -> Option<(Condition, &'static str)> {
        match self.tier.as_str() {
            _ if self.presence != "present" => None,
            "none" => Some((Condition::WorkerRefused, "refused by the trust policy")),
            "blocked" if !self.blocked => Some((Condition::WorkerPaused, "leaving")),
            _ if self.slots == 0 => Some(WorkerStatus::closure_in_words(self.closure.as_deref())),
            _ if self.cordoned => Some((Condition::WorkerPaused, "cordoned")),
            _ => self.quarantined.then_some((Condition::WorkerFailing, "quarantined")),
        }
    }
}

fn of_servers(status: &ClusterStatus, now_ms: u64, health: &mut HealthStatus) {
    let own = status.server_name.as_deref();
    let this = own.unwrap_or("this server");
    if status.leader.is_none() {
        health.add(Condition::NoLeader, own, format!("{this} knows no leader"));
    }
    if let Some(reason) = &status.refusing {
        health.add(
            Condition::DiskFull,
            own,
            format!("the disk of {this} is full, so it accepts no new work: {reason}"),
        );
    } else if status.storage.as_ref().is_some_and(|storage| storage.holds_back) {
        let detail =
            format!("the disk of {this} is nearly full: large inputs are refused, and large outputs wait");
        health.add(Condition::DiskFilling, own, detail);
    }
    for server in &status.servers {
        let (name, found) = (server.name.as_str(), &server.replication);
        for (state, condition) in [("lost", Condition::ServerLost), ("behind", Condition::ServerBehind)] {
            if found.state == state {
                health.add(condition, Some(name), format!("{name} is {state}{}", found.lag_in_words(now_ms)));
            }
        }
        if found.disk_full && server.server != status.server {
            health.add(Condition::DiskFull, Some(name), format!("the disk of {name} is full"));
        }
        if server.refused {
            let detail = format!("the trust policy refuses {name}, so its certificate expires within 1 h");
            health.add(Condition::ServerRefused, Some(name), detail);
        }
    }
    if status.losses_tolerated == Some(0) && status.voters.len() > 1 {
        health.add(Condition::NoLossTolerated, None, losses_in_words(0));
    }
}

fn of_workers(status: &ClusterStatus, health: &mut HealthStatus) {
    let mut takes_tasks = false;
    for worker in status.workers.iter().filter(|worker| !worker.blocked) {
        let name = worker.name.as_str();
        let (condition, state) = match (worker.takes_no_tasks(), worker.held) {
            (Some((condition, why)), _) => (condition, format!("takes no tasks: {why}")),
            _ if worker.presence == "present" => {
                takes_tasks = true;
                continue;
            }
            // A machine that was drained for maintenance is expected to be off.
            (None, 0) if worker.cordoned => (Condition::WorkerPaused, "is cordoned and off".to_owned()),
            (None, 0) => (Condition::WorkerLost, "is lost".to_owned()),
            (None, held) => {
                (Condition::WorkerLost, format!("is lost, and the cluster waits for its {held} attempt(s)"))
            }
        };
        health.add(condition, Some(name), format_args!("{name} {state}"));
    }
    if !takes_tasks && status.jobs_live > 0 {
        let detail = format!("{} job(s) are unfinished, and no worker takes tasks", status.jobs_live);
        health.add(Condition::NoWorkers, None, detail);
    } else if status.workers.iter().all(|worker| worker.blocked) {
        health.add(Condition::ClusterEmpty, None, "the cluster has no worker");
    }
}

/// Conditions, each with its detail if it holds.
type Checked = Vec<(Condition, Option<String>)>;

fn of_keys(status: &ClusterStatus, now_ms: u64) -> Checked {
    let issuing = status.issuing_key.as_ref();
    let expiring = issuing.and_then(|key| match key.not_after_ms.saturating_sub(now_ms) {
        0 => key.warning.clone(),
        left_ms @ ..=KEY_WARNING_MS => {
            Some(format!("the issuing key expires in {} day(s)", left_ms / DAY_MS))
        }
        _ => None,
    });
    let left = issuing.map(|key| key.servers_left).filter(|left| *left > 0);
    let exposed =
        left.map(|left| format!("{left} removal(s) or block(s) of servers that know the issuing key"));
    let secrets = status.secrets.as_ref().and_then(|key| {
        let locked = key.locked.then_some("tasks with secrets wait, because no server has their key");
        let reasons: Vec<&str> = locked.into_iter().chain(key.problem.as_deref()).collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    });
    vec![
        (Condition::KeyExpiring, expiring),
        (Condition::KeyExposed, exposed),
        (Condition::SecretsKeyUnusable, secrets),
    ]
}

fn of_settings(status: &ClusterStatus) -> Checked {
    let of_tenants =
        |count: Option<u64>, text: &str| count.map(|count| format!("tasks of {count} tenant(s) {text}"));
    let is_pressed = matches!(status.pressure.as_str(), "warning" | "critical" | "blocked");
    let newest = Some(status.understood_by_all).filter(|level| *level > status.feature_level);
    vec![
        (Condition::BackupOld, status.backup.as_ref().and_then(|backup| backup.warning.clone())),
        (Condition::Overloaded, is_pressed.then(|| format!("the pressure level is `{}`", status.pressure))),
        (Condition::GuaranteesUnmet, status.guarantee_warning.clone()),
        (Condition::IsolationUnavailable, status.isolation_warning.clone()),
        (Condition::QuotasUncapped, of_tenants(status.uncapped_tenants, "can use more than their quota")),
        (
            Condition::TenantsUnisolated,
            of_tenants(status.unisolated_tenants, "may read files of other tenants"),
        ),
        (Condition::UpgradePending, newest.map(|level| format!("every server understands level {level}"))),
    ]
}

impl SamplingStatus {
    /// Adds the conditions of sampling to `health`.
    pub fn diagnose(&self, health: &mut HealthStatus) {
        if let Some(warning) = &self.warning {
            health.add(
                if self.owners > 1 { Condition::SamplingWeak } else { Condition::SamplingBlind },
                None,
                warning,
            );
        }
        if self.suspected > 0 {
            health.add(
                Condition::WorkerOutvoted,
                None,
                format_args!("{} worker(s) were outvoted", self.suspected),
            );
        }
    }
}
