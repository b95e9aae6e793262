//! Types beside proofs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The execution key of an attempt: the digest of its command, environment and inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExecutionKey {
    /// The task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// Number of the attempt.
    pub attempt: u32,
    /// The key.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub exec_key: String,
    /// The secret salt under which the proof has the key. Absent if the proof has version 1, which has the key itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[0-9a-f]{32}$")]
    pub exec_salt: Option<String>,
}
