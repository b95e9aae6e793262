//! Workers that come and go: tokens for templates, and the demand for more workers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request for a join token that admits several workers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkerTokenRequest {
    /// Validity in milliseconds, at most 5 years.
    #[schema(minimum = 1)]
    pub valid_ms: u64,
    /// The number of workers that it admits; without a limit if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1)]
    pub uses: Option<u32>,
    /// Labels that its workers get. They replace a worker's own labels with the same keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The only tenants whose tasks its workers run; all if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<String>,
    /// The owner of its workers, which their proofs show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Whether its workers have only these labels, and none of their own.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub exact_labels: bool,
}

/// The terms of a join token for several workers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkerTokenStatus {
    /// The number of workers that it can still admit; absent without a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses_left: Option<u32>,
    /// The number of workers in the cluster that have joined with it.
    pub workers: u64,
    /// Labels that its workers get.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The only tenants whose tasks its workers run; all if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<String>,
    /// The owner of its workers, which their proofs show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Whether its workers have only these labels, and none of their own.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub exact_labels: bool,
}

/// The result of revoking a join token together with its workers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkersRemoved {
    /// Digest of the token's secret.
    pub id: String,
    /// The number of workers that leave once their tasks have finished.
    pub workers: u64,
}

/// The resources that a worker offers, and to whom.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkerShape {
    /// CPU in thousandths of a core.
    pub cpu_millicores: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// The number of devices of each kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, u32>,
    /// Its labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The only tenants whose tasks it runs; all if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<String>,
    /// The time until its deadline in milliseconds, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_left_ms: Option<u64>,
}

/// Tasks of a tenant that have the same requirements, and wait only for a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DemandKind {
    /// Their tenant.
    pub tenant: String,
    /// Their number.
    pub tasks: u64,
    /// The CPU of each task, in thousandths of a core.
    pub cpu_millicores: u64,
    /// Memory of each task in bytes.
    pub memory_bytes: u64,
    /// The devices of each task by kind. A fraction of a GPU counts as 1.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, u32>,
    /// The labels that a worker must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The number of tasks that must start together, if they are members of gangs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gang: Option<u32>,
    /// Whether each member of a gang needs a worker of its own.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub distinct_workers: bool,
    /// Alternative sets of labels, of which a worker must have 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub any_labels: Vec<BTreeMap<String, String>>,
    /// Whether only workers with certain names can run the tasks, so that further machines do not help.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub named_workers: bool,
    /// The time that each task is expected to need in milliseconds, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_ms: Option<u64>,
    /// A worker must belong to one of these owners, if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<String>,
}

/// The tasks that no present worker has room for, without those that wait for a quota, a limit or other tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DemandList {
    /// The demand by kind of task. Of very many jobs, only the first ones count.
    pub kinds: Vec<DemandKind>,
}

/// A pool of machines that an autoscaler can start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MachinePool {
    /// Its name, which explanations of waiting tasks show.
    pub name: String,
    /// The resources and labels of the largest worker that it starts.
    pub shape: WorkerShape,
    /// The owner of its workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The most machines that it can give to waiting tasks, including those that are idle or starting.
    pub available: u32,
    /// The number of its machines that are starting.
    pub starting: u32,
    /// Why its machines fail, if they do. The cluster's health shows the first 1,000 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Whether it starts machines only for tasks with devices.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub devices_only: bool,
    /// The most machines that it can request as one, if its machines wait in a queue. A gang then gets all at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub most_together: Option<u32>,
    /// Its machines that are idle or starting. Waiting tasks fill them before new ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<PoolMachine>,
}

/// A machine of a pool that is idle or starting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolMachine {
    /// The resources and labels of its worker.
    pub shape: WorkerShape,
    /// Whether its worker has yet to join.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub starting: bool,
    /// Whether it is needed only while a task with devices waits.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub devices_only: bool,
    /// The progress of its start, such as the state of its job in Slurm. Waiting tasks show the first 1,000 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<String>,
}

/// The pools of an autoscaler. Earlier ones get the waiting tasks first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MachinePools {
    /// At most 64 pools, with at most 10,000 available machines together.
    pub pools: Vec<MachinePool>,
    /// Whether the pools may have been corrected, so that their earlier workers say nothing about the next ones.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub changed: bool,
}

/// The machines that the waiting tasks would fill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MachinesWanted {
    /// Their number for each pool of the request, in its order.
    pub machines: Vec<u32>,
    /// The details for each pool of the request, in its order.
    #[serde(default)]
    pub plans: Vec<PoolPlan>,
}

/// The machines of a pool that the waiting tasks need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolPlan {
    /// For each of the pool's `machines`, whether a waiting task would use it.
    pub needed: Vec<bool>,
    /// For each further machine, the resources that its tasks would use.
    pub new: Vec<WorkerShape>,
    /// For each gang, the number of further machines that must start together. They come first in `new`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub together: Vec<u32>,
}
