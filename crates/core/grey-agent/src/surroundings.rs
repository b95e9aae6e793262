//! The surroundings of an attempt, beside its own files and the machine's programs. Below the isolation level `full`,
//! it has only an environment.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// Prepared by the worker, and shown by the executor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Surroundings {
    /// Directories of the machine.
    pub directories: Vec<SharedDirectory>,
    /// Unpacked archives.
    pub trees: Vec<ShownTree>,
    /// The layers of its environment, the lowest first. At the level `full`, they are among `trees`, too.
    pub layers: Vec<ShownLayer>,
    /// Device nodes.
    pub devices: Vec<ShownDevice>,
    /// Device nodes of the machine that it must not see at the level `limits`.
    pub hidden_nodes: Vec<PathBuf>,
    /// Files and directories of the devices' drivers, read-only.
    pub files: Vec<ShownFile>,
    /// The directory in which the program starts; unset, it is the attempt's own.
    pub start: Option<PathBuf>,
    /// The working directory of the image, if the image's own command starts beside the task's files instead.
    pub skipped_start: Option<PathBuf>,
    /// The entry point of the image, if the task's command has replaced it.
    pub replaced_entrypoint: Vec<String>,
}

impl Surroundings {
    /// As the first word of a command, this stands for the entry point of the task's image.
    pub const ENTRYPOINT_WORD: &str = "@entrypoint";

    /// Whether the attempt sees nothing more than others.
    pub fn is_empty(&self) -> bool {
        *self == Surroundings::default()
    }
}

/// A directory of the machine that several attempts may see. Its identity proves that the path still leads to it: below
/// a file system that has vanished, there are other files of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedDirectory {
    /// Its path, without symbolic links.
    pub source: PathBuf,
    /// The number of its file system.
    pub device: u64,
    pub inode: u64,
    /// The path at which the attempt sees it.
    pub place: PathBuf,
    pub writable: bool,
}

/// An unpacked archive, which attempts see read-only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownTree {
    /// The directory with its files.
    pub files: PathBuf,
    /// The path at which the attempt sees it. With `/`, it replaces the machine's programs.
    pub place: PathBuf,
}

/// An unpacked layer of an environment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownLayer {
    pub tree: ShownTree,
    /// Its variables, without those that the task sets itself.
    pub variables: BTreeMap<String, String>,
    /// The beginnings of lists such as `PATH`.
    pub paths: BTreeMap<String, String>,
    /// The stamp of its files, if no mount protects them.
    pub stamp: Option<[u8; 32]>,
}

/// A device node of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownDevice {
    pub source: PathBuf,
    /// The path at which the attempt sees it.
    pub place: PathBuf,
}

/// A file or directory of the machine that belongs to a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownFile {
    pub source: PathBuf,
    /// The path at which the attempt sees it.
    pub place: PathBuf,
}
