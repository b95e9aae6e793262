//! Requests and responses about jobs and tasks.

pub(crate) mod cache;
mod constraints;
pub(crate) mod environments;
mod events;
pub(crate) mod notes;
pub(crate) mod overview;
pub(crate) mod queue;
pub(crate) mod rerun;
pub(crate) mod resources;
mod results;
pub(crate) mod runs;
pub(crate) mod verification;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::constraints::ConstraintsRequest;
pub use self::events::EventMessage;
use self::overview::JobTally;
use self::resources::TaskResources;
pub use self::results::{ContentStatus, FileStatus, StreamName, TaskResult};
use self::verification::{TaskVerification, VerdictCounts};
use super::directories::DirectoryRequest;
use super::disconnect::DisconnectedAttempt;
use super::samples::UsageSample;
use super::samples::gpus::GpuUsage;
use super::surroundings::{MountRequest, TreeRequest};
use super::tenant_trust::MappedUser;
use super::webhooks::WebhookStatus;
use super::words::{
    CachePolicy, EstimateSource, ExecutorName, JobState, NetworkName, TaskState, VerifyPolicy, WarningSignal,
};
use crate::problem::Problem;

/// Number of retries of a task, by cause of the failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetriesRequest {
    /// Retries after a failure of the task itself; 0 when left out.
    #[serde(default)]
    pub failure: u16,
    /// Retries after the loss of the worker; 5 when left out.
    #[serde(default = "default_infrastructure_retries")]
    pub infrastructure: u16,
}

fn default_infrastructure_retries() -> u16 {
    5
}

/// An uploaded blob, named by its digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BlobRequest {
    /// SHA-256.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
    /// Length in bytes.
    pub size_bytes: u64,
}

/// A file that the worker puts into the task's working directory before the start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InputRequest {
    /// Relative path, without `..`.
    #[schema(min_length = 1, max_length = 1024)]
    pub path: String,
    /// SHA-256 of the uploaded file.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
    /// Length in bytes.
    pub size_bytes: u64,
    /// Whether it may be executed.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub executable: bool,
}

/// Output files of other tasks, put into one directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OutputsRequest {
    /// The name of tasks of the same job. If no task of the job has that name, completed tasks of earlier jobs: `t7`,
    /// `t9..t12`, all of a job as in `j7`, or those with one name as in `j7/split`.
    pub task: String,
    /// The directory for the files: a relative path without `..`, or `.` for the paths at which they were written.
    #[schema(min_length = 1, max_length = 1024)]
    pub path: String,
}

/// A new timeout for tasks that have not finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TimeoutRequest {
    /// Maximum run time of an attempt in milliseconds, from its start. An attempt that has run longer is stopped at
    /// once.
    #[schema(minimum = 1, maximum = 2_592_000_000_i64)]
    pub timeout_ms: u64,
}

/// The result of a changed timeout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TimeoutChanged {
    /// Number of changed tasks.
    pub tasks: u64,
    /// The new timeout in milliseconds.
    pub timeout_ms: u64,
}

/// The way in which a task gets the standard input of its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OfferedInput {
    /// The client sends it over the channel of the task.
    Streamed,
    /// The task fails if it reads.
    Withheld,
}

/// The order of the modification times of a task's inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TimeOrderRequest {
    /// A digest that is the same for all lists of times in this order.
    pub digest: String,
    /// Whether the inputs have a file of `make`, Snakemake or ninja. The order then counts for runs that were not watched.
    pub has_build_file: bool,
}

impl TaskRequest {
    /// The pattern of all new and changed files.
    pub const EVERYTHING: &str = "**";

    /// Whether it has patterns or paths of outputs.
    pub fn has_outputs(&self) -> bool {
        !self.outputs.is_empty() || !self.optional_outputs.is_empty() || !self.output_paths.is_empty()
    }

    /// Whether it keeps all new and changed files, and names none.
    pub fn keeps_everything(&self) -> bool {
        self.outputs.is_empty() && self.optional_outputs == [Self::EVERYTHING]
    }

    /// Whether its working directory begins as a copy of a project.
    pub fn has_project(&self) -> bool {
        self.directories.iter().any(|directory| directory.path.is_empty())
    }

    /// Lets it keep all that it writes if it names no outputs, unless a second run would be compared by those files.
    pub fn keep_unnamed_outputs(&mut self) {
        let is_compared = self.verify.is_some() || self.reproducible;
        if !self.has_outputs() && !is_compared && self.executor.as_deref() != Some("noop") {
            self.optional_outputs.push(Self::EVERYTHING.to_owned());
        }
    }

    /// Leaves out the fields that a cluster below the feature level 38 lacks, unless a wrong result could follow.
    pub fn drop_hints(&mut self) {
        self.time_order.take_if(|order| !order.has_build_file);
        self.private_inputs.clear();
        self.absent_files.clear();
        self.output_directories = false;
        self.commit = None;
        self.expected_ms = None;
    }

    /// Gives it a timeout unless it has one. Such a timeout is only a cap, and says nothing about its duration.
    pub fn cap_time(&mut self, timeout_ms: u64) {
        if self.timeout_ms.is_none() {
            self.timeout_ms = Some(timeout_ms);
            self.expected_ms.get_or_insert(0);
        }
    }
}

/// A task to run. Omitted fields get the tenant's defaults.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskRequest {
    /// A name within the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 128)]
    pub name: Option<String>,
    /// `process` when left out, or `noop`, which runs nothing and measures the control plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<ExecutorName>)]
    pub executor: Option<String>,
    /// Program and arguments. The program `@grey` is the binary of the worker.
    #[serde(default)]
    #[schema(max_items = 4096)]
    pub command: Vec<String>,
    /// Environment variables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Secrets of the tenant that the task gets in environment variables of the same names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub secrets: Vec<String>,
    /// Secrets of the tenant that the task gets as files of the same names in the directory `GREY_SECRETS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub secret_files: Vec<String>,
    /// Environment variables that are stored encrypted, only until the job finishes. No record or proof has them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_env: BTreeMap<String, String>,
    /// The directory in which the program starts: an absolute path on the worker, or a path below the task's own
    /// directory. At the isolation level `full`, a directory of the worker must lie in a mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 1024)]
    pub workdir: Option<String>,
    /// Standard input; empty when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdin: Option<BlobRequest>,
    /// Files for the working directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 1024)]
    pub inputs: Vec<InputRequest>,
    /// Patterns of files to keep, relative to `GREY_OUT`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub outputs: Vec<String>,
    /// Patterns of files to keep if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub optional_outputs: Vec<String>,
    /// Exact paths of files, symlinks and directories in the working directory to keep, instead of patterns. Their
    /// parent directories are created before the task starts. A path that the task does not create is not an error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub output_paths: Vec<String>,
    /// Whether a task that is cancelled while it runs keeps the output files that it has written so far.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub keep_on_cancel: bool,
    /// Whether files of `optional_outputs` that cannot be kept are dropped with a note, instead of failing the task. It
    /// has no effect beside `outputs`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub best_effort_outputs: bool,
    /// Whether the result has a list of changes, for `GET /v1/tasks/{id}/changes`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub list_changes: bool,
    /// The modification times of `inputs`, and then of the entries of each of `directories`. Each list is its length and
    /// its times in nanoseconds since 1970, all as 8 little-endian bytes. It has no effect with `verify` or
    /// `reproducible`, nor with `cache` unless the task has `time_order`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_times: Option<BlobRequest>,
    /// The order of `input_times`, for a task with `cache`. If a run has used `make`, Snakemake or ninja, only tasks with
    /// the same order take its result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_order: Option<TimeOrderRequest>,
    /// Paths of inputs that only their owner may use, at most 4 KiB. A path that ends with `/` includes everything below
    /// it, and `/` alone stands for all inputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub private_inputs: Vec<String>,
    /// Paths that the client has and the task lacks, at most 4 KiB. A task with `cache` fails if it looks for one of
    /// them, and does not create it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_files: Vec<String>,
    /// Whether the directories above the patterns of outputs are created before the task starts.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub output_directories: bool,
    /// The value of `GREY_COMMIT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The client has data for standard input. With `streamed`, it sends the data over the task's channel. With
    /// `withheld`, the task fails if it reads. It excludes `stdin` and `channel`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offered_input: Option<OfferedInput>,
    /// Whether the task finds in `~/.cache` what your earlier tasks have left there on its worker. It has no effect with
    /// `cache`, `verify` or `reproducible`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub download_cache: bool,
    /// Whether the worker removes your download cache before the task starts.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub purge_download_cache: bool,
    /// Directories of any size for the working directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub directories: Vec<DirectoryRequest>,
    /// CPU in thousandths of a core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 281_474_976_710_656_i64)]
    pub cpu_millicores: Option<u64>,
    /// Memory in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 281_474_976_710_656_i64)]
    pub memory_bytes: Option<u64>,
    /// Scratch disk in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 281_474_976_710_656_i64)]
    pub disk_bytes: Option<u64>,
    /// The most processes and threads of an attempt at the same time. It requires the isolation level `limits`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 4_194_304)]
    pub processes: Option<u32>,
    /// The most open files of each process. It requires the isolation level `limits`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 16, maximum = 1_048_576)]
    pub open_files: Option<u32>,
    /// Network at the isolation level `full`; none when left out. `none` and `internet` require this level. `host`
    /// needs an operator's permission at this level. Below it, every task has the network of its worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<NetworkName>)]
    pub network: Option<String>,
    /// 0–255, higher first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 255)]
    pub priority: Option<u8>,
    /// Maximum run time of an attempt in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 2_592_000_000_i64)]
    pub timeout_ms: Option<u64>,
    /// The main process gets `warn_signal` this long before the timeout, in milliseconds; 60,000 if only that is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 2_592_000_000_i64)]
    pub warn_before_ms: Option<u64>,
    /// The signal before the timeout; `USR1` if only `warn_before_ms` is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<WarningSignal>)]
    pub warn_signal: Option<String>,
    /// Whether an attempt that creates the file `GREY_REQUEUE` returns the task to the queue, without using a retry.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub requeue: bool,
    /// Time between `SIGTERM` and `SIGKILL` when an attempt is stopped, in milliseconds; 2,000 when left out, at most
    /// 600,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 600_000)]
    pub stop_grace_ms: Option<u64>,
    /// Time for which an attempt goes on after its worker has lost contact with the cluster, in milliseconds. When left
    /// out, the operator's default, or else the time that the attempt has run, up to 10 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 2_592_000_000_i64)]
    pub disconnect_ms: Option<u64>,
    /// The time that it is expected to need until an attempt of its job has finished, in milliseconds; 0 if that is
    /// unknown. A worker that shuts down sooner does not take it. When left out, the `timeout_ms` of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 2_592_000_000_i64)]
    pub expected_ms: Option<u64>,
    /// The most that an attempt may write, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 1_099_511_627_776_i64)]
    pub output_limit_bytes: Option<u64>,
    /// Number of retries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<RetriesRequest>,
    /// Number of identical tasks; 1 when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 1_000_000)]
    pub count: Option<u32>,
    /// Number of devices of each kind for exclusive use by an attempt. The workers' operators name the kinds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, u32>,
    /// GPUs in thousandths: whole GPUs, or a fraction of one, which is shared only with tasks of the same tenant. Grey
    /// does not enforce the fraction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 1_024_000)]
    pub gpu_milli: Option<u64>,
    /// Words that the name of each GPU must contain, such as `a100`. Without a number of GPUs, the task gets 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 128)]
    pub gpu_model: Option<String>,
    /// The minimum memory of each GPU in bytes. Without a number of GPUs, the task gets 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 281_474_976_710_656_i64)]
    pub gpu_memory_bytes: Option<u64>,
    /// Number of identical tasks that start together or not at all, and stop together. It excludes `count` and items.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 1024)]
    pub gang: Option<u32>,
    /// Whether the task writes checkpoints to `GREY_STATE`. Its next attempt finds the latest one there.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub resume: bool,
    /// Whether other tasks may preempt it; true when left out. False needs a guarantee or an allowance of the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preemptible: Option<bool>,
    /// Whether a lost worker or an expired lease fails the task, instead of starting it again. It excludes `retries`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub at_most_once: bool,
    /// Whether it may preempt tasks of its own tenant that have a lower priority.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub preempt: bool,
    /// Whether users may start programs in it and connect to its ports; true when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enter: Option<bool>,
    /// Whether its standard input is a socket over which it receives connections from clients. Its proof says so, and
    /// it is never cached.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub channel: bool,
    /// Lets each attempt list, submit and cancel jobs of its tenant in the name of its submitter. Grey's clients find
    /// the connection by themselves. The task never uses the cache.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub api_access: bool,
    /// Requirements on the worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub constraints: Option<ConstraintsRequest>,
    /// The `GREY_ITEM` of each of `count` tasks: an uploaded list with `count` lines. A line is a JSON text, or an
    /// object with `path`, `digest`, `size_bytes` and `executable` that names a file for the working directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub items: Option<BlobRequest>,
    /// Further input files for each of the `count` items.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub item_inputs: Vec<Vec<InputRequest>>,
    /// `GREY_ITEM` of the first of `count` tasks. It increases by 1 with each further task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_item: Option<i64>,
    /// The name of tasks whose output files are the items: each becomes a task that gets this file. Until they have
    /// finished, 1 task stands for the array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub items_from: Option<String>,
    /// Names of arrays with the same items. Each item becomes a task that waits only for the tasks with this item, and
    /// gets only their files from `inputs_from`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items_after: Vec<String>,
    /// Members of the items, whose texts are JSON objects. Each becomes the variable `GREY_ITEM_NAME`, and replaces
    /// `{name}` in the command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 512)]
    pub columns: Vec<String>,
    /// Whether the item replaces `{}`, `{.}`, `{/}`, `{//}` and `{/.}` in the command, as in GNU parallel.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub placeholders: bool,
    /// Whether `columns` and `placeholders` also apply to the values of `env` and to outputs.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub placeholders_everywhere: bool,
    /// Whether a task with an item goes without `GREY_INDEX`, so that the cache finds its result at any position.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub no_index: bool,
    /// Whether the array of `items_from` succeeds without files. It is then 1 completed task without a result.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub allow_empty: bool,
    /// Whether the array of `items_from` runs on the files of the successful tasks if others fail. Tasks that need the
    /// whole array are then cancelled.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub keep_going: bool,
    /// Names of tasks of the same job that must finish first, with any result. The task gets the files of those that
    /// succeeded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after_any: Vec<String>,
    /// `on` takes an earlier result with the same key while all that it read is unchanged, unless the task has secrets,
    /// mounts or a granted network. `strict` means the same. `always` needs only the same key. `refresh` runs the task,
    /// and its result replaces an earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<CachePolicy>)]
    pub cache: Option<String>,
    /// Names of tasks of the same job that must succeed first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Output files of other tasks. The task waits for those of the same job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs_from: Vec<OutputsRequest>,
    /// `always` runs the task again on a worker of another owner once it has finished, and compares the results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<VerifyPolicy>)]
    pub verify: Option<String>,
    /// Whether each run gives the same exit code, standard output and files, so that the cluster may run it again to
    /// check its worker.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub reproducible: bool,
    /// Directories of the worker that the task sees. They require the isolation level `full`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub mounts: Vec<MountRequest>,
    /// Uploaded archives whose files the task sees. They require the isolation level `full`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 15)]
    pub trees: Vec<TreeRequest>,
    /// An uploaded container image, whose files the task sees instead of the worker's programs. It requires the
    /// isolation level `full`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<BlobRequest>,
    /// Uploaded layers that `image` names by their digests and does not contain. Images share them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub image_layers: Vec<BlobRequest>,
    /// The archives of the task's environment, the lowest first: uploads, or output files of the tenant. They work at
    /// every isolation level.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 4)]
    pub environment_layers: Vec<BlobRequest>,
    /// The CPU architecture that the worker must have, such as `x86_64` or `aarch64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
}

impl TaskRequest {
    /// As the program of a command, this stands for the binary of the worker.
    pub const OWN_BINARY: &str = "@grey";

    /// A command that begins with this word gets further arguments from standard input, as with `xargs -0`.
    pub const XARGS: &str = "@xargs";

    /// The most bytes of these arguments, each with its final NUL. Linux takes as much with its usual stack limit.
    pub const MAX_XARGS_BYTES: u64 = 2 << 20;

    /// The number of tasks that it stands for, unless other tasks give it its items.
    pub fn tasks(&self) -> u32 {
        self.gang.or(self.count).unwrap_or(1)
    }
}

impl JobRequest {
    /// A job with this label is cancelled when no long poll has waited for it for that time, such as `30s`.
    pub const CLIENT_TIMEOUT_LABEL: &str = "grey.client-timeout";

    /// Leaves out the fields that a cluster below the feature level 38 lacks, unless a wrong result could follow.
    pub fn drop_hints(&mut self) {
        self.description = None;
        self.tasks.iter_mut().for_each(TaskRequest::drop_hints);
    }
}

/// A job of tasks, accepted as a whole or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JobRequest {
    /// A name.
    #[serde(default)]
    #[schema(max_length = 128)]
    pub name: String,
    /// The tenant that owns the job; `default` when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The most tasks of the job that run at once; no limit when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    /// Cancel the remaining tasks when more tasks than this have failed permanently; never when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u32>,
    /// Refuse the job if the tenant's quota has no room now for all of its tasks, or for `parallel` of them.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub within_quota: bool,
    /// Jobs that must succeed before this one starts, such as `j12`. If a task of them fails, this job is cancelled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub after: Vec<String>,
    /// Jobs that must finish before this one starts, with any result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub after_any: Vec<String>,
    /// Jobs that must finish without success before this one starts. If one succeeds, this job is cancelled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub after_failure: Vec<String>,
    /// URL that gets a signed request when the job has finished. The operator must allow its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 2048)]
    pub notify: Option<String>,
    /// The tenant's secret that signs this request; when left out, `WEBHOOK_SECRET` if the tenant has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 128)]
    pub notify_secret: Option<String>,
    /// The task file and the flags from which a client has made the job, for `grey job publish`. The cluster only stores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 65_536)]
    pub description: Option<String>,
    /// The tasks, in the order of their ids.
    #[schema(min_items = 1, max_items = 10_000)]
    pub tasks: Vec<TaskRequest>,
}

/// An accepted job. It is on the disks of a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobCreated {
    /// The job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// Its first task. The others follow without a gap, except behind an array with `items_from`.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub first_task: String,
    /// How many tasks.
    pub tasks: u32,
    /// Whether an earlier submission under the same idempotency key made it.
    pub duplicate: bool,
    /// The ways in which it may differ from what its user expects, such as a task that cannot run yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// A job made of tasks of a stream: one line of the answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamedJob {
    /// The job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// Its first task; the others follow without a gap.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub first_task: String,
    /// How many tasks.
    pub tasks: u32,
    /// Whether an earlier stream under the same idempotency key made it.
    pub duplicate: bool,
    /// Number of its first line in the stream, from 1.
    pub first_line: u64,
    /// Number of its last line in the stream.
    pub last_line: u64,
    /// Warnings, such as of a task that cannot run yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The result of a stream: the last line of the answer. An answer without it is incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamEnd {
    /// Accepted lines: those of the jobs. Send the lines after them again.
    pub lines: u64,
    /// Jobs made of these lines.
    pub jobs: u64,
    /// Tasks of these jobs.
    pub tasks: u64,
    /// The reason why the stream ended before its last line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// Number of tasks of a job in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct JobCounts {
    /// Waiting.
    pub pending: u64,
    /// Placed and not started.
    pub assigned: u64,
    /// Started.
    pub running: u64,
    /// Succeeded.
    pub completed: u64,
    /// Failed permanently.
    pub failed: u64,
    /// Cancelled.
    pub cancelled: u64,
}

/// A job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobStatus {
    /// The job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub id: String,
    /// Its name; may be empty.
    pub name: String,
    /// For a job without a name: the command of its first task as one line, cut after 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Its work as its submitter has counted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tally: Option<JobTally>,
    /// The tenant that owns the job.
    pub tenant: String,
    /// The submitter: the name of a token, or `owner` for jobs that came over the node's own socket.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub submitter: String,
    /// The id of the person who owns it. `GET /v1/identity` lists the ids of the caller. Servers of 0.5.0 do not
    /// send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// The Unix user of its tasks, if its submitter is mapped to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<MappedUser>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Its state.
    #[serde(default)]
    #[schema(value_type = JobState)]
    pub state: String,
    /// Whether all its tasks have finished.
    pub ended: bool,
    /// Number of its tasks in each state.
    pub counts: JobCounts,
    /// Its first task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub first_task: String,
    /// How many tasks.
    pub tasks: u32,
    /// When it was accepted, by the server's clock.
    pub created_at_ms: u64,
    /// When its last task finished, by the worker's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at_ms: Option<u64>,
    /// Whether a user has deleted its logs, output files and inputs.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub content_deleted: bool,
    /// The size of its logs and output files that are stored, without small ones. Its inputs count for its tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
    /// Its completed tasks that were cache hits, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cached: Option<u64>,
    /// The number of earlier jobs that it still waits for, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_jobs: Option<u64>,
    /// The job of which it repeats only some tasks, if it is such a rerun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partial_rerun_of: Option<String>,
    /// Its verified tasks by verdict, if there are any. Lists of jobs do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerdictCounts>,
    /// The delivery of its webhook, if it has one. Lists of jobs do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<WebhookStatus>,
}

/// A page of jobs, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobList {
    /// The jobs.
    pub jobs: Vec<JobStatus>,
    /// Give it as `before` to see the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskStatus {
    /// The task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub id: String,
    /// Its job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// Its name within the job; may be empty.
    pub name: String,
    /// Its position in its array, as in `GREY_INDEX`. A rerun keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    /// Its item in its array, as in `GREY_ITEM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
    /// The tenant that owns the task.
    pub tenant: String,
    /// Its Unix user, if its submitter is mapped to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<MappedUser>,
    /// `pending`, `assigned`, `running`, `completed`, `failed` or `cancelled`.
    #[schema(value_type = TaskState)]
    pub state: String,
    /// The reason for the state, where the state alone does not explain it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The attempt in flight, or the latest one that has finished; 0 when there is none, for example after a
    /// cancellation before the first attempt.
    pub attempt: u32,
    /// The number of the worker that holds the attempt, such as `w3`. It is not the name of its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The name of the node that holds the attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Program and arguments.
    pub command: Vec<String>,
    /// The command with its item in place of the placeholders, if it has any. Lists of tasks do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filled_command: Option<Vec<String>>,
    /// The result of the latest finished attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<TaskResult>,
    /// The files and streams of a cancelled task with `keep_on_cancel`. They are not a result: they have no proof, and
    /// neither later tasks nor the cache get them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<Box<TaskResult>>,
    /// Whether `kept` is still to come, because the cancelled attempt has not stopped or its files are on their way.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub awaits_files: bool,
    /// Whether the task is cancelled, and its processes may still run.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stopping: bool,
    /// The person who has cancelled the task, and how far it had got.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<Box<queue::Cancellation>>,
    /// The verification of its result by re-execution, if there is one. Lists of tasks do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<TaskVerification>,
    /// Its resources and limits. Lists of tasks do not have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<TaskResources>,
    /// The time since the start of its running attempt, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_ms: Option<u64>,
    /// The longest time for which its running attempt goes on without contact, in milliseconds; absent while that is the
    /// lease of 3 s. Lists of tasks do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerance_ms: Option<u64>,
    /// Names the latest attempt whose last checkpoint did not reach the cluster, and the reason. Lists of tasks do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped_checkpoint: Option<String>,
    /// Present while the cluster waits for an attempt whose worker has lost contact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnected: Option<DisconnectedAttempt>,
    /// The latest sample of its running attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<UsageSample>,
    /// The use of GPUs by the attempt that `attempt` names; absent if they were not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu: Option<Box<GpuUsage>>,
}

impl TaskStatus {
    /// Whether the task is in a final state.
    pub fn ended(&self) -> bool {
        matches!(self.state.as_str(), "completed" | "failed" | "cancelled")
    }

    /// The result of the attempt that `attempt` names. It has none while it runs, or if its worker was lost.
    pub fn last_result(&self) -> Option<&TaskResult> {
        self.result.as_ref().filter(|result| result.attempt == self.attempt)
    }
}

/// An explanation of a task's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskExplanation {
    /// The task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// Its state, as in its status.
    #[schema(value_type = TaskState)]
    pub state: String,
    /// The reason for the state, where the state alone does not explain it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// For a waiting task: whether a worker of the cluster could run it when idle. Otherwise the task waits until such
    /// a worker joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feasible: Option<bool>,
    /// For a waiting task: a pool of an autoscaler whose machines could run it, even if it has none now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Number of tasks of the same tenant before it in the queue; absent when it is in no queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ahead: Option<u64>,
    /// Whether `ahead` is a lower bound: the server counts tasks up to a limit.
    pub ahead_is_lower_bound: bool,
    /// Estimated wait in milliseconds; absent without data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_wait_ms: Option<u64>,
    /// The source of the estimate: `durations` of finished tasks of the same job, at its current parallelism; `rate` at
    /// which attempts ended in the last minute; `running_times` of running tasks, which make it a lower bound; or the
    /// `share` of the cluster that the tenant has while several tenants wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<EstimateSource>)]
    pub estimated_from: Option<String>,
    /// For a task with `cache`: the origin of its result, or its differences from its last run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cache: Vec<String>,
    /// Whether the task has missed the cache only because its item has moved within its array.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub only_index_differs: bool,
}

/// A page of tasks, lowest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskList {
    /// The tasks.
    pub tasks: Vec<TaskStatus>,
    /// Give it as `from` to see the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The result of a cancellation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CancelResponse {
    /// Tasks that it cancelled.
    pub cancelled: u64,
    /// Tasks that had already finished.
    pub already_ended: u64,
}
