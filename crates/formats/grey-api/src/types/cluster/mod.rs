//! The status of a cluster and of its workers.

pub(crate) mod authority;
pub(crate) mod backup;
pub(crate) mod capacity;
pub(crate) mod clock;
pub(crate) mod health;
pub(crate) mod partitions;
pub(crate) mod preemption;
pub(crate) mod sampling;
pub(crate) mod scaling;
pub(crate) mod servers;
pub(crate) mod trust;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::authority::IssuingKeyStatus;
use self::backup::BackupStatus;
use self::health::HealthStatus;
use self::preemption::Preemption;
use self::sampling::SamplingStatus;
use self::servers::ServerStatus;
use crate::types::disconnect::DisconnectSetting;
use crate::types::page::CommitTimes;
use crate::types::retention::RetentionStatus;
use crate::types::secrets::SecretsKeyStatus;
use crate::types::storage::StorageStatus;
use crate::types::words::{
    ClosureName, NetworkName, PresenceName, PressureLevel, RootClassName, SandboxName, TierName,
};

/// A worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkerStatus {
    /// Its number.
    pub id: String,
    /// The node's identity.
    pub node: String,
    /// The host's name.
    pub name: String,
    /// The sandbox that the worker can enforce.
    #[schema(value_type = SandboxName)]
    pub sandbox: String,
    /// Whether it takes the tasks of people who are neither operators nor mapped: it separates them, or it trusts all
    /// submitters.
    #[serde(default)]
    pub takes_separated: bool,
    /// Whether it can be reached: `present` or `lost`.
    #[serde(default)]
    #[schema(value_type = PresenceName)]
    pub presence: String,
    /// Whether an operator has cordoned or drained it, so that it gets no new tasks.
    #[serde(default)]
    pub cordoned: bool,
    /// Whether it is in quarantine, and gets no new tasks.
    #[serde(default)]
    pub quarantined: bool,
    /// Whether it is on probation after a quarantine.
    #[serde(default)]
    pub on_probation: bool,
    /// Whether an operator has blocked its node. Servers refuse it, so it counts as `lost`.
    #[serde(default)]
    pub blocked: bool,
    /// Attempts that it holds.
    pub held: u32,
    /// Running attempts. Other held attempts start within moments, or wait until a running one finishes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running: Option<u32>,
    /// Number of attempts that the worker asks for.
    pub slots: u32,
    /// The reason why `slots` is 0, if the worker names one: `stopping` or `disk_full`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<ClosureName>)]
    pub closure: Option<String>,
    /// CPU in thousandths of a core.
    pub cpu_millicores: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// CPU that the held attempts ask for, in thousandths of a core. It exceeds the worker's CPU when some attempts
    /// wait for others.
    #[serde(default)]
    pub asked_cpu_millicores: u64,
    /// Memory in bytes that the held attempts ask for.
    #[serde(default)]
    pub asked_memory_bytes: u64,
    /// The worker's trust tier.
    #[serde(default)]
    #[schema(value_type = TierName)]
    pub tier: String,
    /// Its labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The owner that its join token has named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The address at which the members of a gang reach each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Its devices by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, DeviceStatus>,
}

/// Devices of a kind that a worker has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceStatus {
    /// Number of devices.
    pub count: u32,
    /// Number that the held attempts ask for. It exceeds `count` when some attempts wait for others.
    pub asked_for: u64,
}

/// The state of the cluster, reported by this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// The cluster's identity.
    pub cluster: String,
    /// The class of the cluster's root: `local`, `lab` or `production`.
    #[schema(value_type = RootClassName)]
    pub class: String,
    /// Version of this node.
    pub version: String,
    /// This server's number.
    pub server: u64,
    /// This server's name; absent in a local cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// The leader's number; null when this server knows no leader.
    #[serde(default)]
    pub leader: Option<u64>,
    /// The term.
    pub term: u64,
    /// Servers that vote, by their numbers.
    #[serde(default)]
    pub voters: Vec<u64>,
    /// Servers that receive the log and do not vote yet.
    #[serde(default)]
    pub learners: Vec<u64>,
    /// Replication state of the servers. Only the leader has it; absent in answers of other servers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<ServerStatus>,
    /// Number of further servers that the cluster can lose without stopping. Only the leader has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub losses_tolerated: Option<u64>,
    /// Number of further servers that can be lost without the loss of a file. Only the leader has it. Absent while no
    /// server is known to have all files, and with a bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_losses_tolerated: Option<u64>,
    /// The feature level in force, which limits the formats that servers write.
    #[serde(default)]
    pub feature_level: u16,
    /// Minimum isolation level of all tasks, if one is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<SandboxName>)]
    pub least_isolation: Option<String>,
    /// Widest network of tenants without a setting of their own, if one is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<NetworkName>)]
    pub widest_network: Option<String>,
    /// How long tasks keep running on a disconnected worker, if a default or a maximum is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnect: Option<DisconnectSetting>,
    /// Whether its own setting forbids entering running tasks.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub forbids_entering: bool,
    /// Whether only its owner and the administrators may change a job, in tenants without a setting of their own.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub enforces_ownership: bool,
    /// Whether every tenant sees the outlines of all unfinished jobs.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub public_queue: bool,
    /// The times of preemption; absent while it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preemption: Option<Preemption>,
    /// The reason why the cluster cannot keep the guarantees of its tenants, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guarantee_warning: Option<String>,
    /// The state of sampling, while it is on or a worker is suspected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sampling: Option<SamplingStatus>,
    /// The separation or the minimum isolation level that no worker enforces, so that tasks wait for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolation_warning: Option<String>,
    /// Number of tenants whose tasks may run without separation, and so may read files of other tenants.
    /// Absent if there is none, or only 1 tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unisolated_tenants: Option<u64>,
    /// Number of tenants whose tasks can use more memory or CPUs than their quota, because the caps are off or
    /// their isolation level is below `limits`. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncapped_tenants: Option<u64>,
    /// The newest feature level that every server understands.
    #[serde(default)]
    pub understood_by_all: u16,
    /// The half-life of past usage in fair shares, in milliseconds; absent if past usage counts forever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_half_life_ms: Option<u64>,
    /// The key that issues certificates; absent in a local cluster, which has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuing_key: Option<IssuingKeyStatus>,
    /// Automatic backups; absent when none are configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// Where files are stored, and who stores the most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageStatus>,
    /// The key of the tenants' secrets; absent while there are no secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secrets: Option<SecretsKeyStatus>,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Hash of the state at that index: equal on every server.
    pub state_hash: String,
    /// Reports of results and audit records in the cluster's log.
    pub reports: u64,
    /// Jobs submitted so far. A restored cluster skips 1,000,000,000 numbers, which count here.
    pub jobs_submitted: u64,
    /// Tasks submitted so far. A restored cluster skips 1,000,000,000 numbers, which count here.
    pub tasks_submitted: u64,
    /// Jobs that have not finished.
    pub jobs_live: u64,
    /// Placements that were dropped because the state had changed.
    pub stale_placements: u64,
    /// Results that were refused.
    pub refused_results: u64,
    /// Attempts that finished within the last minute, or since this server started if that is later.
    #[serde(default)]
    pub attempts_ended_in_last_minute: u64,
    /// Times of the latest commits. Absent until this server has led and committed something.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_times: Option<CommitTimes>,
    /// Pressure level of this server's admission control: `normal`, `warning`, `critical` or `blocked`.
    #[serde(default)]
    #[schema(value_type = PressureLevel)]
    pub pressure: String,
    /// The reason why this server refuses new work; absent when it accepts work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusing: Option<String>,
    /// The health conditions that hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthStatus>,
    /// Retention of finished jobs, and its disk usage.
    pub retention: RetentionStatus,
    /// Its workers.
    pub workers: Vec<WorkerStatus>,
    /// This node's data directory.
    pub data_dir: String,
    /// Id of this node's process.
    pub process_id: u32,
}
