//! Types beside proofs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::words::NetworkName;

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

/// The inputs that an attempt got, as its signed statement covers them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskProvenance {
    /// Its first 1,000 inputs: those of its submission, the file of its item, and the files of other tasks.
    pub inputs: Vec<ProvenanceInput>,
    /// Number of its other inputs.
    pub more_inputs: u64,
    /// The tasks from which it got files.
    pub sources: Vec<ProvenanceSource>,
    /// Its network.
    #[schema(value_type = NetworkName)]
    pub network: String,
}

/// An input that an attempt got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProvenanceInput {
    /// Its place. It is empty for a project and for standard input, and `/` for an image.
    pub path: String,
    /// `file`, `executable`, `directory`, `archive` or `stdin`.
    pub kind: String,
    /// SHA-256.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
}

/// Tasks from which an attempt got files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProvenanceSource {
    /// The directory with their files; empty if it got only the file of its item.
    pub path: String,
    /// The first of them.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub first_task: String,
    /// How many tasks.
    pub tasks: u64,
}

/// A step of the search for the task that has produced a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Producer {
    /// The latest successful task with this output file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// Give it as `before` to search older results; absent at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}
