//! The resources of a task, with the defaults of its tenant.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ContentStatus, RetriesRequest};
use crate::types::words::SandboxName;

/// Resources that a task asks for, and limits of its attempts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskResources {
    /// CPU in thousandths of a core.
    pub cpu_millicores: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Scratch disk in bytes.
    pub disk_bytes: u64,
    /// Maximum run time of an attempt in milliseconds.
    pub timeout_ms: u64,
    /// The most that an attempt may write, in bytes.
    pub output_limit_bytes: u64,
    /// 0–255, higher first.
    pub priority: u8,
    /// Number of retries by cause.
    pub retries: RetriesRequest,
    /// Number of devices of each kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, u32>,
    /// Labels that the worker must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Its further rules for workers, each in words. Long lists of names are cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placement: Vec<String>,
    /// The CPU architecture that the worker must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// The lowest isolation level of the worker.
    #[schema(value_type = SandboxName)]
    pub sandbox: String,
    /// The layers of its environment, in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub environment_layers: Vec<ContentStatus>,
}
