//! Partitions: named sets of workers, with time limits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The definition of a partition. Workers with the label `partition=NAME` are always in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartitionSettings {
    /// Whether it has all workers. It excludes `workers` and `any_labels`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub all: bool,
    /// The names of its workers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 10_000)]
    pub workers: Vec<String>,
    /// Alternative sets of labels. Its workers have all labels of at least 1 set, and one of the names if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub any_labels: Vec<BTreeMap<String, String>>,
    /// The longest timeout of its tasks, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 2_592_000_000_i64)]
    pub max_timeout_ms: Option<u64>,
    /// The timeout of its tasks that have none, in milliseconds; else the tenant's default, up to the maximum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 2_592_000_000_i64)]
    pub default_timeout_ms: Option<u64>,
    /// Whether it gets the tasks that name no partition. It replaces the previous default.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub default: bool,
    /// Whether several nodes of a Slurm job may run on the same worker.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub shared_nodes: bool,
}

/// The rules of a partition for its tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionTerms {
    /// Its name.
    pub name: String,
    /// The longest timeout of its tasks, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_timeout_ms: Option<u64>,
    /// The timeout of its tasks that have none, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_timeout_ms: Option<u64>,
    /// Whether it gets the tasks that name no partition.
    pub default: bool,
    /// Whether several nodes of a Slurm job may run on the same worker.
    pub shared_nodes: bool,
}

/// A partition, as operators see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionStatus {
    /// Its name.
    pub name: String,
    /// Its definition. It is empty if only labels of workers name the partition.
    pub settings: PartitionSettings,
    /// The number of its workers.
    pub workers: u64,
}

/// The partitions of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionList {
    /// Sorted by name.
    pub partitions: Vec<PartitionStatus>,
}
