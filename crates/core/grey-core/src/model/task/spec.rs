//! The specification of a task, as submissions, rows and assignments encode it.

pub use grey_proof::BlobReference;
use serde::{Deserialize, Serialize};

use super::constraint::{Constraints, Devices};
use super::options::SpecOptions;
use crate::model::ids::TaskId;

/// Resources in integers, as a task requires, a worker has or a tenant uses them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Resources {
    /// Thousandths of a CPU core.
    pub cpu_millicores: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Scratch disk in bytes.
    pub disk_bytes: u64,
}

impl Resources {
    /// Whether `self` fits into `room` in every dimension.
    pub fn fits(&self, room: &Resources) -> bool {
        self.cpu_millicores <= room.cpu_millicores
            && self.memory_bytes <= room.memory_bytes
            && self.disk_bytes <= room.disk_bytes
    }

    /// The sum, or `None` if a dimension would overflow.
    pub fn checked_add(&self, other: &Resources) -> Option<Resources> {
        Some(Resources {
            cpu_millicores: self.cpu_millicores.checked_add(other.cpu_millicores)?,
            memory_bytes: self.memory_bytes.checked_add(other.memory_bytes)?,
            disk_bytes: self.disk_bytes.checked_add(other.disk_bytes)?,
        })
    }

    /// The difference, or `None` if a dimension would fall below zero.
    pub fn checked_sub(&self, other: &Resources) -> Option<Resources> {
        Some(Resources {
            cpu_millicores: self.cpu_millicores.checked_sub(other.cpu_millicores)?,
            memory_bytes: self.memory_bytes.checked_sub(other.memory_bytes)?,
            disk_bytes: self.disk_bytes.checked_sub(other.disk_bytes)?,
        })
    }

    pub(crate) fn saturating_add(&self, other: &Resources) -> Resources {
        Resources {
            cpu_millicores: self.cpu_millicores.saturating_add(other.cpu_millicores),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            disk_bytes: self.disk_bytes.saturating_add(other.disk_bytes),
        }
    }

    pub(crate) fn saturating_sub(&self, other: &Resources) -> Resources {
        Resources {
            cpu_millicores: self.cpu_millicores.saturating_sub(other.cpu_millicores),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
            disk_bytes: self.disk_bytes.saturating_sub(other.disk_bytes),
        }
    }
}

/// The executor of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExecutorKind {
    /// A native process on the worker.
    Process,
    /// No program. The task succeeds at once, which measures the control plane.
    Noop,
}

impl ExecutorKind {
    /// The name in task files, statements and metrics.
    pub fn name(self) -> &'static str {
        match self {
            ExecutorKind::Process => "process",
            ExecutorKind::Noop => "noop",
        }
    }
}

/// A file that is placed into the task's working directory before the start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputFile {
    /// Relative path below the working directory, without `..`.
    pub path: String,
    pub blob: BlobReference,
    /// Whether the owner may execute it.
    pub executable: bool,
}

/// The number of retries, by cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retries {
    /// Retries after a failure of the task itself: exit status, timeout or limit.
    pub failure: u16,
    /// Retries after the loss of its worker, or a failure of the worker.
    pub infrastructure: u16,
}

impl Default for Retries {
    fn default() -> Retries {
        Retries { failure: 0, infrastructure: 5 }
    }
}

/// The encoding of one task, or of the template of a run of equal tasks. [`TaskSpec::task`] is its model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// The user's name for the task within the job; may be empty.
    pub name: String,
    pub executor: ExecutorKind,
    /// Program and arguments; empty only for `noop`.
    pub command: Vec<String>,
    /// Environment variables, sorted by name, no name twice.
    pub environment: Vec<(String, String)>,
    /// Standard input. Empty if unset.
    pub stdin: Option<BlobReference>,
    /// Files that are placed into the working directory.
    pub inputs: Vec<InputFile>,
    /// Patterns of output files to store, relative to `GREY_OUT`.
    pub outputs: Vec<String>,
    /// Resources of one attempt.
    pub resources: Resources,
    /// Devices that an attempt has for itself, sorted by name.
    pub devices: Vec<Devices>,
    /// Requirements for the worker.
    pub constraints: Constraints,
    /// The priority from 0 to 255, higher first.
    pub priority: u8,
    pub retries: Retries,
    /// The timeout of an attempt by the worker's monotonic clock, in milliseconds.
    pub timeout_ms: u64,
    /// The limit for stdout, stderr and the output files of an attempt together, in bytes.
    pub output_limit_bytes: u64,
    /// The task's options. They are stored and sent separately, because the encoding of the fields above never
    /// changes.
    #[serde(skip)]
    pub options: SpecOptions,
}

impl TaskSpec {
    /// Adds the file of a task's item to its inputs, unless a directory among them has it, too.
    pub fn add_file_of_item(&mut self, file: Option<InputFile>) {
        let is_given = |file: &InputFile| {
            self.inputs.iter().any(|given| given.path == file.path && given.blob == file.blob)
        };
        let file = file.filter(|file| !is_given(file));
        self.inputs.extend(file);
    }

    /// Whether an attempt needs more of its worker than a slot.
    pub(crate) fn needs_room(&self) -> bool {
        self.resources != Resources::default() || !self.devices.is_empty()
    }

    /// The blobs of its standard input, its input files and their times, its trees and layers, and the indexes of its directories.
    pub fn blobs(&self) -> impl Iterator<Item = BlobReference> + '_ {
        let trees = self.options.trees.iter().flatten().map(|tree| tree.blob);
        let layers =
            self.options.image_layers.iter().chain(&self.options.environment_layers).flatten().copied();
        let files =
            self.inputs.iter().map(|input| input.blob).chain(self.options.input_times.as_deref().copied());
        self.stdin.into_iter().chain(files).chain(trees).chain(layers).chain(self.indexes())
    }

    /// The size of its input files and directories, without archives and images.
    pub fn input_bytes(&self) -> u64 {
        let files = self.inputs.iter().map(|input| input.blob).chain(self.stdin).map(|blob| blob.size_bytes);
        let directories =
            self.options.directories.iter().flatten().map(|directory| directory.content.size_bytes);
        files.chain(directories).fold(0, u64::saturating_add)
    }

    /// The blobs that list the content of its directories, and the parts of its environment.
    pub fn indexes(&self) -> impl Iterator<Item = BlobReference> + '_ {
        let directories = self.options.directories.iter().flatten().map(|directory| directory.content.index);
        directories.chain(self.index_of_parts())
    }

    /// The first layer of its environment, if that lists archives.
    pub fn index_of_parts(&self) -> Option<BlobReference> {
        self.options.environment_parts?;
        self.options.environment_layers.as_ref()?.first().copied()
    }

    /// The position of a task in its array. `group` is the first task of its group.
    pub fn index_of(&self, group: TaskId, task: TaskId) -> u32 {
        let distance = u32::try_from(task.0.saturating_sub(group.0)).unwrap_or(u32::MAX);
        self.options.array_part.as_ref().map_or(distance, |part| part.index_of(distance))
    }
}

/// Values for the fields that a task leaves unset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskDefaults {
    /// Resources of one attempt.
    pub resources: Resources,
    /// Timeout of an attempt in milliseconds.
    pub timeout_ms: u64,
    /// Output limit of an attempt in bytes.
    pub output_limit_bytes: u64,
    /// Priority, 0–255.
    pub priority: u8,
}

/// The variable with the due time of a run, in UTC.
pub(crate) const DUE_VARIABLE: &str = grey_variables::DUE;

impl TaskSpec {
    /// The feature level that must be in force for the task. Earlier versions refuse the variable of scheduled runs.
    pub(crate) fn feature_level(&self) -> u16 {
        let of_options = self.tail_level();
        let is_due = |(name, _): &(String, String)| name == DUE_VARIABLE;
        if self.environment.iter().any(is_due) { of_options.max(19) } else { of_options }
    }
}

/// The resources of `count` equal tasks.
pub(crate) fn multiplied(resources: &Resources, count: u32) -> Option<Resources> {
    let count = u64::from(count);
    Some(Resources {
        cpu_millicores: resources.cpu_millicores.checked_mul(count)?,
        memory_bytes: resources.memory_bytes.checked_mul(count)?,
        disk_bytes: resources.disk_bytes.checked_mul(count)?,
    })
}

/// The number of times that `resources` fits into `room`. At least 1, because the caller has checked that it fits.
pub(crate) fn times_fitting(resources: &Resources, room: &Resources) -> u32 {
    let times = |need: u64, have: u64| have.checked_div(need).unwrap_or(u64::MAX);
    let lowest = times(resources.cpu_millicores, room.cpu_millicores)
        .min(times(resources.memory_bytes, room.memory_bytes))
        .min(times(resources.disk_bytes, room.disk_bytes));
    u32::try_from(lowest).unwrap_or(u32::MAX).max(1)
}
