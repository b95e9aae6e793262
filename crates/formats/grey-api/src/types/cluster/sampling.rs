//! Checks of workers by sample: the operator's setting, and the findings about each worker.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A change of the setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SamplingRequest {
    /// Whether a secret sample of reproducible tasks runs again on workers of other owners.
    pub on: bool,
    /// The minimum share of a worker's results that is checked, in millionths; initially 20000. When left out, it is
    /// unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 1000000)]
    pub floor_ppm: Option<u32>,
}

/// The state of sampling, which runs some tasks again to check their workers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SamplingStatus {
    /// Whether samples are drawn.
    pub on: bool,
    /// The lowest share of a worker's results that is checked, in millionths; absent while sampling is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor_ppm: Option<u32>,
    /// Number of owners with a present worker. A worker without an owner counts as one.
    pub owners: u64,
    /// Number of outvoted workers that an operator has neither cleared nor blocked.
    pub suspected: u64,
    /// Present if there are too few owners to check a result, or to outvote a worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The findings about all workers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReputationList {
    /// Suspected workers first, and then by name.
    pub workers: Vec<WorkerReputation>,
}

/// The findings of re-executions about a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkerReputation {
    /// Identity of the worker's node.
    pub id: String,
    /// The name of that node, while it belongs to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its owner, if its join token names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The share of its reproducible results that is checked, in millionths; 0 while sampling is off.
    pub rate_ppm: u32,
    /// Number of its results that another owner has reproduced.
    pub reproduced: u64,
    /// Number of its results for which all other owners agreed on a different result.
    pub outvoted: u64,
    /// Whether there is evidence against it, so that all its reproducible results are checked.
    pub suspected: bool,
    /// Whether an operator has blocked it.
    pub blocked: bool,
    /// The tasks and arrays in which it was outvoted.
    pub evidence: Vec<OutvotedTask>,
}

/// A task or an array in which a worker was outvoted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutvotedTask {
    /// The tenant.
    pub tenant: String,
    /// The job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// The latest such task. Its verification has the results of all workers.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// Number of such tasks in its array.
    pub count: u64,
}
