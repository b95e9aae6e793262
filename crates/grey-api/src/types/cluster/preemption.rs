//! The operator's setting for preemption.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether waiting tasks may stop running attempts. In a request, omitted times stay while preemption is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Preemption {
    /// The setting.
    pub on: bool,
    /// The time for which a task waits before it preempts, in milliseconds; 1 minute at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 2_592_000_000_i64)]
    pub wait_ms: Option<u64>,
    /// The time for which a new attempt is safe, in milliseconds; 1 minute at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 2_592_000_000_i64)]
    pub min_run_ms: Option<u64>,
    /// An attempt that would lose more run time than this is safe, in milliseconds; 1 hour at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 2_592_000_000_i64)]
    pub max_age_ms: Option<u64>,
    /// The cap of a victim's stop grace, in milliseconds; at first the longest grace, 10 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 600_000)]
    pub max_grace_ms: Option<u64>,
}
