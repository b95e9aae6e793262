//! The results of attempts.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::samples::gpus::GpuUsage;

use super::notes::ResultNote;
use crate::types::directories::OutputDirectory;
use crate::types::words::{AttemptOutcome, SandboxName};

/// An output stream of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum StreamName {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
    /// Both, in the order in which the worker has read them.
    Combined,
}

impl StreamName {
    /// Its name in requests.
    pub fn name(self) -> &'static str {
        match self {
            StreamName::Stdout => "stdout",
            StreamName::Stderr => "stderr",
            StreamName::Combined => "combined",
        }
    }
}

impl std::fmt::Display for StreamName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A stream's length and digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContentStatus {
    /// Length in bytes.
    pub size_bytes: u64,
    /// SHA-256.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
}

/// An output file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FileStatus {
    /// Path below `GREY_OUT`, with replacements for bytes that are not UTF-8.
    pub path: String,
    /// The path's bytes in hexadecimal, if they are not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_hex: Option<String>,
    /// Its position among the files, which names it in `/outputs/{number}`.
    pub number: u32,
    /// Whether its owner may execute it.
    pub executable: bool,
    /// Length in bytes.
    pub size_bytes: u64,
    /// SHA-256.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
}

/// The result of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskResult {
    /// The task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// Its job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// Number of the attempt.
    pub attempt: u32,
    /// `exited`, `signaled`, `timed_out`, `cancelled`, `output_limit`, `out_of_memory`, `command_not_found`,
    /// `command_not_executable`, `output_refused`, `input_refused`, `interrupted` or `infrastructure`.
    #[schema(value_type = AttemptOutcome)]
    pub outcome: String,
    /// Exit code as in a shell: status, 124 for a timeout, 125 for a limit or Grey's failure, 126, 127, 128 + signal.
    pub exit_code: u8,
    /// A description of the outcome for users.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The facts in `message`, each with its kind. There is at least one if there is a message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<ResultNote>,
    /// The sandbox that the worker enforced.
    #[schema(value_type = SandboxName)]
    pub sandbox: String,
    /// The node that ran it.
    pub worker: String,
    /// The name of that node, while it belongs to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Start by the worker's clock, milliseconds since 1970.
    pub started_at_ms: u64,
    /// Run time in microseconds.
    pub duration_us: u64,
    /// CPU time in microseconds.
    pub cpu_time_us: u64,
    /// Highest resident memory in bytes.
    pub peak_memory_bytes: u64,
    /// The use of GPUs, which is not signed; absent if they were not measured, and for a cache hit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu: Option<Box<GpuUsage>>,
    /// Standard output.
    pub stdout: ContentStatus,
    /// Standard error.
    pub stderr: ContentStatus,
    /// Whether the list of `GET /v1/tasks/{id}/changes` has entries. Absent if the result has no such list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_changes: Option<bool>,
    /// Output files, sorted by path. More than 1,024 are in `directory` instead.
    pub files: Vec<FileStatus>,
    /// The output files, if they are too many to list. `GET /v1/tasks/{id}/outputs` has them as an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<OutputDirectory>,
    /// Paths of outputs that only their owner may use, in the form of `private_inputs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub private_outputs: Vec<String>,
    /// The bytes that the task has read of its streamed input. Absent if they are 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdin_read_bytes: Option<u64>,
    /// For a cache hit: the task that computed the result. Times, usage and the proof are those of its attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub cached_from: Option<String>,
    /// For a task with `cache`: whether it has used files of its worker beside those of the distribution. It is absent if
    /// the attempt was not watched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undeclared_reads: Option<bool>,
    /// For a task with `cache`: the reason why this result is not used again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_cached: Option<String>,
    /// For a task with `cache`: the CPU architecture of its worker, such as `x86_64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// Whether somebody started a program in the attempt or connected to one of its ports. This includes other members
    /// of its gang, and earlier attempts whose checkpoint it resumes. Absent if unknown, and for `noop`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entered: Option<bool>,
}

impl TaskResult {
    /// The value of `not_cached` for an entered attempt.
    pub const ENTERED: &str = "somebody entered the task while it ran";

    /// Whether it may lack something that its command would have left in a shell.
    pub fn is_incomplete(&self) -> bool {
        self.notes.iter().any(|note| note.kind.is_incomplete())
    }

    /// Whether it may be incomplete, or the task has written files that nothing keeps.
    pub fn has_lost_work(&self) -> bool {
        self.notes.iter().any(|note| note.kind.is_incomplete())
    }
}
