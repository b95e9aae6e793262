//! The workers that a task accepts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::words::{RequiredTier, SandboxName};

/// Requirements on the worker of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConstraintsRequest {
    /// Labels that the worker must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The lowest trust tier of the worker: `software` when left out, `measured-tpm`, `hardware-degraded`, `hardware`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RequiredTier>)]
    pub tier: Option<String>,
    /// The lowest isolation level of the worker: `none` when left out, `process-group`, `pid-namespace`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<SandboxName>)]
    pub sandbox: Option<String>,
    /// The partition that the worker must be in; the default partition when left out. An unknown one is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 128)]
    pub partition: Option<String>,
    /// Names of workers. The task runs only on one of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 10_000)]
    pub workers: Vec<String>,
    /// Names of workers on which the task must not run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 10_000)]
    pub avoid_workers: Vec<String>,
    /// Alternative sets of labels. The worker must have all labels of at least 1 set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub any_labels: Vec<BTreeMap<String, String>>,
    /// Whether to run only on a worker whose CPUs the task reserves in full, so that no other task can reserve any.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub whole_worker: bool,
    /// Whether each member of a gang needs a worker of its own. Workers with the same name count as 1.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub distinct_workers: bool,
    /// The key of a label that the workers of all members of a gang must have, with the same value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 128)]
    pub same_label: Option<String>,
    /// Names of workers that must each get a member of the gang. Further members may run elsewhere.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 1024)]
    pub include_workers: Vec<String>,
}
