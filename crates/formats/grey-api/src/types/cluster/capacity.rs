//! The workers of a cluster, as a tenant sees them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::partitions::PartitionTerms;

use crate::types::tenant_trust::MappedUser;

/// The machines on which a tenant's tasks can run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Capacity {
    /// The tenant.
    pub tenant: String,
    /// The Unix user as whom the tasks of the caller run, if an operator has mapped the caller to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<MappedUser>,
    /// Whether its tasks may have the network of their worker.
    pub host_network: bool,
    /// Whether its tasks may have `api_access`; always true.
    #[serde(default)]
    pub api_access: bool,
    /// Whether its tasks may have `at_most_once`; always true.
    #[serde(default)]
    pub at_most_once: bool,
    /// Whether the first of a task's `environment_layers` may be an index of parts.
    #[serde(default)]
    pub environment_parts: bool,
    /// Whether the caller may change only its own jobs in this tenant.
    #[serde(default)]
    pub enforces_ownership: bool,
    /// The lowest isolation level at which its tasks run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sandbox: Option<String>,
    /// Whether no further worker can join, as in a local cluster.
    pub fixed: bool,
    /// Its workers. Those that differ only in their names are listed together.
    pub workers: Vec<EqualWorkers>,
    /// Whether tasks can have all `constraints`; always true.
    #[serde(default)]
    pub placement: bool,
    /// The partitions, sorted by name, including those that only the label `partition` of its workers names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionTerms>,
}

impl Capacity {
    /// The partition of a task that names this one, or none.
    pub fn partition(&self, named: Option<&str>) -> Option<&PartitionTerms> {
        self.partitions.iter().find(|terms| named.map_or(terms.default, |name| name == terms.name))
    }
}

/// Workers of the same size, labels and use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct EqualWorkers {
    /// The names of their nodes.
    pub names: Vec<String>,
    /// Whether they are in contact with the cluster.
    pub present: bool,
    /// Whether they take tasks.
    pub open: bool,
    /// The CPU of each worker, in thousandths of a core.
    pub cpu_millicores: u64,
    /// The part of that CPU that tasks have reserved.
    pub held_cpu_millicores: u64,
    /// Memory of each in bytes.
    pub memory_bytes: u64,
    /// The number of devices of each kind.
    pub devices: BTreeMap<String, u32>,
    /// The part of the memory that tasks have reserved, if the caller may see the jobs of all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_memory_bytes: Option<u64>,
    /// The devices that tasks have reserved, if the caller may see the jobs of all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_devices: Option<BTreeMap<String, u32>>,
    /// The labels that their operator has given them.
    pub labels: BTreeMap<String, String>,
    /// The highest isolation level that they offer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sandbox: Option<String>,
    /// Their owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The architecture of their CPUs, such as `x86_64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// The names of their partitions, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<String>,
}
