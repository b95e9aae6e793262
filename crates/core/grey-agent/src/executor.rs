//! The port through which the agent's shell runs attempts. Implementations live in `grey-exec`.

use core::fmt;
use core::time::Duration;
use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use grey_core::{
    Abilities, AttemptId, AttemptResult, BlobReference, DirectoryReference, Note, NoteKind, Outcome,
    Resources, ResultFields, Sample, SandboxLevel, TaskSpec, Tolerance, Usage, UsageSource,
};
use grey_proof::Digest;

use crate::surroundings::Surroundings;

/// The secret file with the connection of a task with `api_access`. No secret of a tenant can have this name.
pub const CONTEXT_FILE: &str = ".context.json";

/// The values of a task's secrets, by name.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretValues {
    /// For environment variables.
    pub variables: Vec<(String, Vec<u8>)>,
    /// For files.
    pub files: Vec<(String, Vec<u8>)>,
}

impl fmt::Debug for SecretValues {
    /// Writes no value, so that none gets into a log.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.variables.len().saturating_add(self.files.len());
        write!(formatter, "SecretValues({count})")
    }
}

/// The store that has the blobs of an [`Execution`]. Its calls block the thread.
pub trait InputStore: fmt::Debug + Send + Sync {
    /// Puts an intact copy into the place of a damaged blob.
    ///
    /// # Errors
    /// No intact copy is available, or `is_stopped` has become true.
    fn repair(&self, blob: BlobReference, is_stopped: &dyn Fn() -> bool) -> io::Result<()>;

    /// Gives a blob another name. The store would take any other new link for a change of the blob.
    ///
    /// # Errors
    /// The errors of the system.
    fn link(&self, digest: &Digest, name: &Path) -> io::Result<()>;

    /// Removes such a name.
    ///
    /// # Errors
    /// The errors of the system.
    fn unlink(&self, digest: &Digest, name: &Path) -> io::Result<()>;
}

/// One attempt to be run.
#[derive(Debug, Clone)]
pub struct Execution {
    pub attempt: AttemptId,
    /// Name of the tenant whose task it is.
    pub tenant: Arc<str>,
    /// The job's id as users write it.
    pub job: String,
    /// Position of the task within its group, from zero.
    pub index: u32,
    pub spec: Arc<TaskSpec>,
    /// Standard input as a file that may be read, already checked against its digest.
    pub stdin: Option<PathBuf>,
    /// The contents of the input files, in the order of `spec.inputs`. Only their stamps were checked.
    pub inputs: Vec<PathBuf>,
    /// The same for the blobs of its directories, with their indexes, and for the times of its inputs.
    pub blobs: BTreeMap<Digest, PathBuf>,
    /// Without a store, no input is shared, and a damaged one fails the attempt.
    pub store: Option<Arc<dyn InputStore>>,
    /// The secrets that `spec.options` names. An adopted attempt has received them already.
    pub secrets: SecretValues,
    pub surroundings: Surroundings,
    /// Resources of the worker that the attempt uses. The executor drops them when no process of it is left.
    pub held: Vec<Arc<dyn Any + Send + Sync>>,
    /// Data that the next worker gets back with the attempt, in case it outlives this one; opaque to an executor.
    pub record: Vec<u8>,
}

/// An attempt that an executor found, running or ended, and did not start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adoptable {
    pub attempt: AttemptId,
    /// The record of its [`Execution`]. It is untrusted, since another version may have written it.
    pub record: Vec<u8>,
    /// Its timeout in milliseconds, which may have changed since its start.
    pub timeout_ms: u64,
    /// The time since its start, in milliseconds.
    pub age_ms: u64,
}

/// A stream or file that an attempt left behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Captured {
    /// At most [`grey_core::limits::INLINE_OUTPUT_BYTES`] bytes.
    Inline(Vec<u8>),
    /// A file below the attempt's directory, valid until [`Executor::release`].
    File {
        path: PathBuf,
        size_bytes: u64,
        /// SHA-256 of it, computed while it was written or collected.
        digest: Digest,
    },
    /// Files that are too many to list, and the blobs with their content.
    Directory(Box<DirectoryReference>, Vec<Captured>),
}

/// An output file that a pattern asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CapturedFile {
    /// Path below `GREY_OUT`, raw bytes.
    pub path: Vec<u8>,
    /// Whether the owner may execute it.
    pub executable: bool,
    pub content: Captured,
}

/// A state that a task has completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteState {
    pub content: DirectoryReference,
    /// Its blobs, valid until [`Executor::drop_state`]. The task's user may be able to change them.
    pub blobs: Vec<Captured>,
    /// The time since the task has completed it.
    pub age: Duration,
}

/// The reason why a complete state is not taken.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The task is at fault.
    #[error("its state cannot be saved: {0}")]
    Refused(String),
    #[error("its state cannot be read: {0}")]
    Failed(#[from] std::io::Error),
}

/// How an attempt ended, with what it left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Executed {
    pub attempt: AttemptId,
    pub outcome: Outcome,
    /// The isolation that was enforced.
    pub sandbox: SandboxLevel,
    /// The source of `usage`.
    pub usage_source: UsageSource,
    /// Its times and resource usage.
    pub usage: Usage,
    pub stdout: Captured,
    pub stderr: Captured,
    /// Output files, sorted by path.
    pub files: Vec<CapturedFile>,
    /// A message for users, at most [`grey_core::limits::MESSAGE_BYTES`] bytes.
    pub message: String,
    /// The list of its reads is inline here, whatever its size.
    pub added: ResultFields,
}

/// Events of an executor. For each attempt, `Started` comes at most once, then `Finished` exactly once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorEvent {
    /// The program is running.
    Started(AttemptId),
    /// The attempt has ended and every process of it is gone.
    Finished(Box<Executed>),
    /// The executor has other abilities than before.
    Abilities(Abilities),
    /// The present use of resources by running attempts.
    Sampled(Vec<(AttemptId, Sample)>),
}

/// Receives the events of an executor. It must not block for long.
pub type EventSink = Arc<dyn Fn(ExecutorEvent) + Send + Sync>;

/// The capabilities of an executor on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capabilities {
    /// The isolation that it can enforce around every attempt.
    pub sandbox: SandboxLevel,
    /// Its resources for tasks.
    pub resources: Resources,
    pub abilities: Abilities,
    /// Facts for `grey doctor`: what is enforced and why something is not, one sentence each.
    pub notes: Vec<String>,
}

impl Capabilities {
    /// The highest isolation that a task can ask for.
    pub fn highest(&self) -> SandboxLevel {
        self.abilities.isolation(self.sandbox)
    }
}

/// Why a running attempt is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// A cancel was committed.
    Cancelled,
    /// The same, by Ctrl-C. The program gets `SIGINT`, and the longest grace or the time until the next stop.
    KeyboardInterrupt,
    /// The worker shuts down, or the cluster does not want the attempt: it ends as [`Outcome::Infrastructure`].
    Infrastructure,
    /// The worker's lease has ended: the attempt ends as [`AttemptResult::is_lease_expiry`] describes.
    LeaseEnded,
    /// The time of a drain is over. The attempt gets its stop grace, and ends as [`Outcome::Infrastructure`].
    Drained,
    /// The cluster interrupts the attempt. It gets this grace, and ends as [`Outcome::Interrupted`].
    Interrupted { grace_ms: u64 },
}

impl StopReason {
    /// The note of the stopped attempt.
    pub fn note(self) -> Option<Note> {
        (self == StopReason::LeaseEnded)
            .then(|| Note::new(NoteKind::LeaseExpired, AttemptResult::LEASE_EXPIRED))
    }

    /// The outcome of the stopped attempt.
    pub fn outcome(self) -> Outcome {
        match self {
            StopReason::Cancelled | StopReason::KeyboardInterrupt => Outcome::Cancelled,
            StopReason::Interrupted { .. } => Outcome::Interrupted,
            StopReason::Infrastructure | StopReason::LeaseEnded | StopReason::Drained => {
                Outcome::Infrastructure
            }
        }
    }
}

/// A stream of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutputStream {
    Stdout,
    Stderr,
    /// Both, in the order in which the worker has read them.
    Combined,
}

/// An output stream of a running attempt. It can be read to its end even after the attempt was released.
pub trait Tail: Send + Sync {
    /// Returns at most `most` bytes from `offset` on, and whether the stream ends after them. Does not block.
    fn read(&self, offset: u64, most: usize) -> std::io::Result<(Vec<u8>, bool)>;

    /// Calls `wake` once the stream has grown or ended, unless the reader has dropped it by then.
    fn wake_at_change(&self, wake: std::sync::Weak<dyn Fn() + Send + Sync>);
}

/// Runs attempts. Every accepted `start` is answered by exactly one `Finished`, whatever happens.
pub trait Executor: Send + Sync {
    /// The isolation, resources and task options of this executor. Only the options can change;
    /// [`ExecutorEvent::Abilities`] reports that.
    fn capabilities(&self) -> Capabilities;

    /// Starts an attempt and returns at once; a failure to start is a `Finished` too.
    fn start(&self, execution: Execution);

    /// Resumes an attempt that the executor found; answered as a start is.
    fn adopt(&self, execution: Execution);

    /// Sets the end of the lease, in nanoseconds since the machine's start, including sleep. Attempts end at that
    /// time or after their tolerance, even if this process has ended, unless a later call extends the lease. Without any
    /// call, no attempt outlives this process.
    fn hold_until(&self, lease_end_ns: u64);

    /// Lets a running attempt outlive the lease. Unknown attempts are ignored.
    fn tolerate(&self, attempt: AttemptId, tolerance: Tolerance);

    /// Stops every process of the attempt; unknown attempts are ignored.
    fn stop(&self, attempt: AttemptId, reason: StopReason);

    /// Changes an attempt's timeout, counted from its start. If it is over already, the attempt ends at once. Unknown
    /// attempts are ignored.
    fn change_timeout(&self, attempt: AttemptId, timeout_ms: u64);

    /// A stream of an attempt that has been started and has not finished.
    fn tail(&self, attempt: AttemptId, stream: OutputStream) -> Option<Arc<dyn Tail>>;

    /// The newest complete state of an attempt that is not released, unless it was dropped, with the output files so far.
    /// Takes time in proportion to their size.
    ///
    /// # Errors
    /// [`StateError`], also for a state above the task's output limit.
    fn take_state(&self, _attempt: AttemptId, _spec: &TaskSpec) -> Result<Option<CompleteState>, StateError> {
        Ok(None)
    }

    /// Removes the complete states that a newer one has replaced, but not the one that was taken. It must not overlap with
    /// [`Executor::take_state`].
    fn prune_states(&self, _attempt: AttemptId) {}

    /// Removes the state that was taken last.
    fn drop_state(&self, _attempt: AttemptId) {}

    /// Forgets an attempt and removes its directory. Called when its outputs are stored elsewhere, or not wanted. An
    /// attempt that was found and not adopted is ended first.
    fn release(&self, attempt: AttemptId);
}
