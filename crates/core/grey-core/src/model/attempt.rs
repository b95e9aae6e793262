//! Results of attempts.

use grey_proof::provenance::ManifestDigests;
use grey_proof::{Digest, Flag, ResultFile, ResultManifest};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::entering::{Entered, Influences};
use super::ids::{Epoch, TaskRange};
use super::level::COMMAND_LEVEL;
use super::level::{NOTES_LEVEL, SHELL_LEVEL};
use super::note::{Note, NoteKind};
use super::tagged::tagged_fields;
use super::tagged::tail::Tail;
use super::task::TimeOrder;
use super::task::{Architecture, BlobReference, DirectoryReference, SandboxLevel};
use super::unix_user::RunAs;

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The program ended by itself with this status.
    Exited(u8),
    /// A signal ended the program.
    Signaled(u8),
    /// The attempt reached its timeout.
    TimedOut,
    /// A cancel stopped it.
    Cancelled,
    /// The program wrote more than its output limit.
    OutputLimit,
    /// The program was killed for its memory use.
    OutOfMemory,
    /// The program was not found.
    CommandNotFound,
    /// The program was found and could not be executed.
    CommandNotExecutable,
    /// A declared output could not be collected safely, or is missing.
    OutputRefused,
    /// The worker could not run or lost the attempt. The task is not at fault.
    Infrastructure,
    /// Output files of other tasks cannot be laid out as the task asks.
    InputRefused,
    /// The cluster has stopped the attempt, for another task or together with its gang.
    Interrupted,
}

impl Outcome {
    /// The class that statements and results name.
    pub fn class(self) -> &'static str {
        match self {
            Outcome::Exited(_) => "exited",
            Outcome::Signaled(_) => "signaled",
            Outcome::TimedOut => "timed_out",
            Outcome::Cancelled => "cancelled",
            Outcome::OutputLimit => "output_limit",
            Outcome::OutOfMemory => "out_of_memory",
            Outcome::CommandNotFound => "command_not_found",
            Outcome::CommandNotExecutable => "command_not_executable",
            Outcome::OutputRefused => "output_refused",
            Outcome::Infrastructure => "infrastructure",
            Outcome::InputRefused => "input_refused",
            Outcome::Interrupted => "interrupted",
        }
    }

    /// The exit code that a shell would show: the status, 128 + signal, 124 for a timeout, 126, 127; 125 for the rest.
    pub fn exit_code(self) -> u8 {
        match self {
            Outcome::Exited(status) => status,
            Outcome::Signaled(signal) => 128u8.saturating_add(signal),
            Outcome::TimedOut => 124,
            Outcome::CommandNotExecutable => 126,
            Outcome::CommandNotFound => 127,
            Outcome::Cancelled => 130,
            Outcome::OutputLimit
            | Outcome::OutOfMemory
            | Outcome::OutputRefused
            | Outcome::InputRefused
            | Outcome::Interrupted
            | Outcome::Infrastructure => 125,
        }
    }

    /// Whether the program ended with status 0.
    pub fn is_success(self) -> bool {
        self == Outcome::Exited(0)
    }
}

/// The source of an attempt's usage figures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsageSource {
    /// No measurement, because no program ran.
    None,
    /// The kernel's resource usage of reaped processes. Children that a task hides from `wait` are missing.
    ResourceUsage,
    /// The cgroup of the attempt.
    ControlGroup,
}

impl UsageSource {
    /// The name in statements.
    pub fn name(self) -> &'static str {
        match self {
            UsageSource::None => "none",
            UsageSource::ResourceUsage => "rusage",
            UsageSource::ControlGroup => "cgroup",
        }
    }
}

/// Run time and resource usage of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Start by the worker's wall clock, milliseconds since 1970. No decision depends on it.
    pub started_at_ms: u64,
    /// Run time by the worker's monotonic clock, in microseconds.
    pub duration_us: u64,
    /// CPU time in microseconds.
    pub cpu_time_us: u64,
    /// Highest resident memory in bytes.
    pub peak_memory_bytes: u64,
}

impl Usage {
    /// End by the wall clock: the start plus the monotonic duration, in milliseconds since 1970.
    pub fn completed_at_ms(&self) -> u64 {
        self.started_at_ms.saturating_add(self.duration_us / 1_000)
    }
}

/// A stream or file of an attempt: small ones travel in the report, larger ones by digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// The bytes, at most [`crate::limits::INLINE_OUTPUT_BYTES`].
    Inline(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A blob that was durable before the report was sent.
    Blob(BlobReference),
    /// All output files of an attempt that has more than a result lists. Its path is [`OutputFile::WHOLE`].
    Directory(Box<DirectoryReference>),
}

impl Content {
    /// No bytes.
    pub const EMPTY: Content = Content::Inline(Vec::new());

    /// Length in bytes.
    pub fn size_bytes(&self) -> u64 {
        match self {
            Content::Inline(bytes) => bytes.len() as u64,
            Content::Blob(blob) => blob.size_bytes,
            Content::Directory(directory) => directory.size_bytes,
        }
    }

    /// SHA-256 of the bytes, or the digest of the directory.
    pub fn digest(&self) -> Digest {
        match self {
            Content::Inline(bytes) => Digest::of(bytes),
            Content::Blob(blob) => blob.digest,
            Content::Directory(directory) => directory.digest,
        }
    }
}

/// An output file that matches a pattern of its task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputFile {
    /// Path below `GREY_OUT`, as raw bytes.
    pub path: Vec<u8>,
    /// Whether the owner may execute it.
    pub executable: bool,
    pub content: Content,
}

impl OutputFile {
    /// The path of the output directory itself.
    pub const WHOLE: &[u8] = b".";
}

/// The common result of equal attempts: everything except their times and usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttemptResult {
    pub outcome: Outcome,
    /// The isolation that was enforced.
    pub sandbox: SandboxLevel,
    pub usage_source: UsageSource,
    /// Standard output.
    pub stdout: Content,
    /// Standard error.
    pub stderr: Content,
    /// Output files, sorted by path, no path twice.
    pub files: Vec<OutputFile>,
    /// The reason for the outcome, for people, if the outcome alone does not show it. At most 512 bytes.
    pub message: String,
    pub added: ResultFields,
}

tagged_fields! {
    pub struct ResultFields ends AttemptResult.added {
        /// The architecture of its worker, if its task has a [`ReadCheck`](crate::ReadCheck).
        architecture: Architecture = 1, since 36;
        /// Its reads, unless that check is off.
        reads: Box<Reads> = 2, since 36;
        /// Set if its assignment had the option `entered`.
        influences: Influences = 3, since 36;
        /// The option `run_as` of its task, which its statement names.
        run_as: Box<RunAs> = 4, since 36;
        /// The facts in its message. Without this field, the message is empty, or its worker could not send notes.
        notes: Vec<Note> = 5, since NOTES_LEVEL;
        /// The list of its changes, in an encoding of workers, if its task has the option `list_changes`.
        changes: Box<Content> = 6, since SHELL_LEVEL;
        /// The time for which its worker fetched inputs before the start, in milliseconds, if that took long.
        input_wait_ms: u32 = 7, since NOTES_LEVEL;
        /// The bytes that it has read of its streamed input, unless they are 0.
        stdin_read_bytes: u64 = 8, since COMMAND_LEVEL;
        /// The outputs that only their owner may use, if there are any.
        private_outputs: Box<[String]> = 9, since COMMAND_LEVEL;
        /// The option `time_order` of its task, with the finding whether it has mattered.
        time_order: Box<TimeOrder> = 10, since COMMAND_LEVEL;
        /// The paths that a cached task without a project has looked for in vain, if there are any.
        missing_inputs: Box<[String]> = 11, since COMMAND_LEVEL;
        /// The order of its standard output and standard error, in an encoding of workers, if they have alternated.
        stream_order: Box<Content> = 12, since COMMAND_LEVEL;
    }
}

impl ResultFields {
    /// The lists of its reads, of its changes, and of the order of its streams.
    pub fn lists(&self) -> impl Iterator<Item = &Content> {
        self.reads
            .iter()
            .map(|reads| &reads.list)
            .chain(self.changes.as_deref())
            .chain(self.stream_order.as_deref())
    }

    pub fn lists_mut(&mut self) -> impl Iterator<Item = &mut Content> {
        let reads = self.reads.iter_mut().map(|reads| &mut reads.list);
        reads.chain(self.changes.as_deref_mut()).chain(self.stream_order.as_deref_mut())
    }
}

/// The paths that an attempt has used outside of its inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reads {
    /// The paths with their states, in an encoding of workers. It is empty if there are none.
    pub list: Content,
    /// Whether the list has more than missing paths, the files of the distribution, and places that a search for its
    /// programs has passed. The attempt's statement says so.
    pub are_undeclared: bool,
    /// The reason why the result must not be used again, for people. At most 512 bytes.
    pub not_cached: Option<String>,
}

impl Reads {
    pub const NONE: Reads = Reads { list: Content::EMPTY, are_undeclared: false, not_cached: None };
}

/// The encoding of a result's [`UsageSource`]. Results stand in the middle of messages, where no tail can follow them, so
/// a further variant carries their tagged fields.
#[derive(Serialize, Deserialize)]
enum SourceAndFields<F> {
    None,
    ResourceUsage,
    ControlGroup,
    WithFields(UsageSource, F),
}

impl Serialize for AttemptResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let AttemptResult { outcome, sandbox, usage_source, stdout, stderr, files, message, added } = self;
        let source = match usage_source {
            _ if !added.is_empty() => SourceAndFields::WithFields(*usage_source, added),
            UsageSource::None => SourceAndFields::None,
            UsageSource::ResourceUsage => SourceAndFields::ResourceUsage,
            UsageSource::ControlGroup => SourceAndFields::ControlGroup,
        };
        (outcome, sandbox, source, stdout, stderr, files, message).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AttemptResult {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<AttemptResult, D::Error> {
        let (outcome, sandbox, source, stdout, stderr, files, message) =
            Deserialize::deserialize(deserializer)?;
        let (usage_source, added) = match source {
            SourceAndFields::None => (UsageSource::None, ResultFields::default()),
            SourceAndFields::ResourceUsage => (UsageSource::ResourceUsage, ResultFields::default()),
            SourceAndFields::ControlGroup => (UsageSource::ControlGroup, ResultFields::default()),
            SourceAndFields::WithFields(source, added) if !ResultFields::is_empty(&added) => (source, added),
            SourceAndFields::WithFields(..) => {
                return Err(serde::de::Error::custom("the list of fields is empty"));
            }
        };
        Ok(AttemptResult { outcome, sandbox, usage_source, stdout, stderr, files, message, added })
    }
}

impl AttemptResult {
    /// The text of its note of a kind that the core acts on.
    fn note(&self, kind: NoteKind) -> Option<&str> {
        match &self.added.notes {
            Some(notes) => notes.iter().find(|note| note.kind == kind).map(|note| note.text.as_str()),
            None => self.note_in_message(kind),
        }
    }

    /// Whether the worker returns the attempt, as with [`Revoked`](crate::Revoked), but with a reason that history keeps.
    pub fn is_return(&self) -> bool {
        self.outcome == Outcome::Infrastructure && self.note(NoteKind::Returned).is_some()
    }

    /// The message about its last checkpoint, if that was dropped.
    pub fn dropped_checkpoint(&self) -> Option<&str> {
        self.note(NoteKind::CheckpointDropped)
    }

    /// Whether the worker has ended the attempt because no leader answered. If the cluster still holds the attempt, no
    /// leader has missed the worker either: the servers were away, and neither task nor worker is at fault.
    pub fn is_lease_expiry(&self) -> bool {
        self.outcome == Outcome::Infrastructure && self.note(NoteKind::LeaseExpired).is_some()
    }

    pub fn has_undeclared_reads(&self) -> bool {
        self.added.reads.as_ref().is_some_and(|reads| reads.are_undeclared)
    }

    /// Whether it was entered, by the word of its worker.
    pub fn entered(&self) -> Entered {
        self.added.influences.map_or(Entered::Unknown, |influences| influences.entered)
    }

    /// The flags of its statement, in order.
    pub fn flags(&self) -> impl Iterator<Item = Flag> + use<> {
        let influences = self.added.influences;
        let flags = [
            (Flag::Entered, self.entered() == Entered::Yes),
            (Flag::NotEntered, self.entered() == Entered::No),
            (Flag::Channel, influences.is_some_and(|influences| influences.has_channel)),
            (Flag::Warning, influences.is_some_and(|influences| influences.has_warning)),
            (Flag::UndeclaredReads, self.has_undeclared_reads()),
        ];
        flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag))
    }

    /// The blobs among its streams, its files and its lists, streams first; `true` for a stream. Of a directory, it has
    /// only the index.
    pub fn blobs(&self) -> impl Iterator<Item = (bool, BlobReference)> + '_ {
        let streams = [&self.stdout, &self.stderr].into_iter().map(|content| (true, content));
        let files = self.files.iter().map(|file| (false, &file.content));
        let lists = self.added.lists().map(|list| (false, list));
        streams.chain(files).chain(lists).filter_map(|(is_stream, content)| match content {
            Content::Blob(blob) => Some((is_stream, *blob)),
            Content::Directory(directory) => Some((is_stream, directory.index)),
            Content::Inline(_) => None,
        })
    }

    /// The directory with its output files, if they are too many to list.
    pub fn directory(&self) -> Option<&DirectoryReference> {
        self.directories().next()
    }

    /// Every directory that it names. A faulty worker can name one in any place.
    pub(crate) fn directories(&self) -> impl Iterator<Item = &DirectoryReference> {
        let files = self.files.iter().map(|file| &file.content);
        files.chain([&self.stdout, &self.stderr]).filter_map(|content| match content {
            Content::Directory(directory) => Some(&**directory),
            Content::Inline(_) | Content::Blob(_) => None,
        })
    }

    /// The manifest whose digest the proof signs.
    pub fn manifest(&self) -> ResultManifest {
        ResultManifest {
            outcome_class: self.outcome.class().to_owned(),
            exit_code: match self.outcome {
                Outcome::Exited(status) => Some(i32::from(status)),
                Outcome::Signaled(signal) => Some(128 + i32::from(signal)),
                _ => None,
            },
            stdout_size_bytes: self.stdout.size_bytes(),
            stdout_digest: self.stdout.digest(),
            files: self
                .files
                .iter()
                .map(|file| ResultFile {
                    path: file.path.clone(),
                    executable: file.executable,
                    size_bytes: file.content.size_bytes(),
                    digest: file.content.digest(),
                })
                .collect(),
        }
    }
}

/// A run of neighbouring tasks whose attempts of the same epoch ended with the same result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finished {
    pub tasks: TaskRange,
    /// The epoch of all these attempts.
    pub epoch: Epoch,
    /// Their common result.
    pub result: AttemptResult,
    /// The usage of each task, in order.
    pub usage: Vec<Usage>,
    /// The manifest of each attempt, in order; empty for statements before version 3. They are stored and sent as
    /// [`WithManifests`], because the encoding of the fields above never changes.
    #[serde(skip)]
    pub manifests: Vec<ManifestDigests>,
}

/// The manifests of a list of runs. It is empty if no run has any.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ListedManifests(Vec<Vec<ManifestDigests>>);

/// The encoding of a value with runs: their manifests follow it, if there are any.
#[derive(Debug, Serialize, Deserialize)]
pub struct WithManifests<T>(pub T, #[serde(with = "super::tagged::tail")] pub ListedManifests);

impl ListedManifests {
    pub fn of<'a>(runs: impl Iterator<Item = &'a Finished> + Clone) -> ListedManifests {
        let has_any = runs.clone().any(|run| !run.manifests.is_empty());
        ListedManifests(runs.filter(|_| has_any).map(|run| run.manifests.clone()).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Restores the manifests of each run. Returns `None` if they are not those of these runs.
    pub fn put_into<'a>(self, runs: impl ExactSizeIterator<Item = &'a mut Finished>) -> Option<()> {
        let is_whole =
            self.is_empty() || (self.0.len() == runs.len() && self.0.iter().any(|run| !run.is_empty()));
        for (run, manifests) in runs.zip(self.0) {
            (manifests.is_empty() || manifests.len() == run.usage.len()).then_some(())?;
            run.manifests = manifests;
        }
        is_whole.then_some(())
    }
}

impl Tail for ListedManifests {
    type Item = Vec<ManifestDigests>;

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn of_items(items: Vec<Vec<ManifestDigests>>) -> Option<ListedManifests> {
        Some(ListedManifests(items))
    }
}
