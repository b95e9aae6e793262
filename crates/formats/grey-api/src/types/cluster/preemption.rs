//! The operator's setting for preemption.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether waiting tasks may stop running attempts. In a request, omitted times stay while preemption is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Preemption {
    /// The setting.
    pub on: bool,
    /// How long a task waits before it preempts another, in milliseconds; initially 1 minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 2_592_000_000_i64)]
    pub wait_ms: Option<u64>,
    /// How long a new attempt is protected from preemption, in milliseconds; initially 1 minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 2_592_000_000_i64)]
    pub min_run_ms: Option<u64>,
    /// An attempt is not preempted if it would lose more run time than this, in milliseconds; initially 1 hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 2_592_000_000_i64)]
    pub max_age_ms: Option<u64>,
    /// The most time that a preempted attempt gets to shut down, in milliseconds; initially the maximum of 10 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 600_000)]
    pub max_grace_ms: Option<u64>,
}
