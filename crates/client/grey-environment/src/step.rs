//! The tasks that build an environment, as plain data. The client runs them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

pub use grey_image_manifest::layer::{LAYER_FILE, LAYER_INDEX};
use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::recipe::Kind;

/// The first argument of `grey` inside of a build task.
pub const BUILD_ARGUMENT: &str = "build-environment";
/// The output that holds a [`Report`].
pub const REPORT_FILE: &str = "report.json";
/// The output with the versions that a build has chosen; empty if the user's files fix all. As an input, it makes a build
/// choose the same.
pub const RESOLUTION_FILE: &str = "resolution.json";

/// The input with the [`crate::installed::Versions`] that a build prefers wherever the files leave it a choice.
pub const PREFERENCES_FILE: &str = "preferences.json";
/// The output with the [`Lock`] of a source that has none.
pub const LOCK_FILE: &str = "lock.json";

/// The output that describes the parts of a layer, for a later build.
pub const PARTS_FILE: &str = "parts.json";
/// The input with the [`PARTS_FILE`] of an earlier build. With it, a build writes its layer in parts.
pub(crate) const EARLIER_PARTS_FILE: &str = "earlier-parts.json";
/// Its content for a build that takes nothing from another.
pub(crate) const NO_EARLIER_PARTS: &[u8] = b"{}";
/// The directory of outputs with the parts that the earlier build lacks.
pub(crate) const PARTS_DIRECTORY: &str = "parts";

/// A lock file with the packages of a build.
#[derive(Debug, Serialize, Deserialize)]
pub struct Lock {
    /// Its path from the project's root.
    pub path: String,
    pub content: String,
}

/// A task that is always cached, and whose program is the worker's own binary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// Its name for people, such as `packages of uv.lock`.
    pub name: String,
    /// The arguments after the program. The first is [`BUILD_ARGUMENT`].
    pub arguments: Vec<String>,
    /// Files by their path in the task's directory.
    pub inputs: BTreeMap<String, Content>,
    /// Variables that must reach neither a log nor the cache key.
    pub secrets: BTreeMap<String, Secret>,
    /// The files that it writes to `$GREY_OUT`.
    pub outputs: Vec<String>,
    /// Those that it may write.
    pub optional_outputs: Vec<String>,
    /// Whether it runs at the path at which tasks see their project.
    pub is_in_project: bool,
    /// Whether it runs in the environment of the layers that earlier steps have made.
    pub in_environment: bool,
}

impl Step {
    /// The same step for packages, with a layer in parts. It takes those that have not changed from the build whose
    /// [`PARTS_FILE`] is `earlier`.
    pub fn in_parts(&self, earlier: Option<Content>) -> Step {
        let mut step = self.clone();
        let earlier = earlier.unwrap_or_else(|| Content::Bytes(NO_EARLIER_PARTS.to_vec()));
        step.inputs.insert(EARLIER_PARTS_FILE.to_owned(), earlier);
        // A worker of 0.5.0 ignores that input, and writes a whole layer.
        step.outputs.retain(|output| output != LAYER_FILE);
        step.optional_outputs.extend([LAYER_FILE, LAYER_INDEX, PARTS_FILE].map(str::to_owned));
        step.optional_outputs.push(format!("{PARTS_DIRECTORY}/*"));
        step
    }

    /// The files of this machine among its inputs.
    pub fn files(&self) -> Vec<PathBuf> {
        let file =
            |content: &Content| if let Content::File(path) = content { Some(path.clone()) } else { None };
        self.inputs.values().filter_map(file).collect()
    }
}

/// A step that runs the build backends of the project's packages. `ProjectBuild` adds the files that these read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CodeStep {
    pub(crate) step: Step,
    /// Whether each package is editable, by its path.
    pub(crate) packages: BTreeMap<String, bool>,
}

/// The content of an input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// These bytes.
    Bytes(Vec<u8>),
    /// A file of this machine.
    File(PathBuf),
    /// The output of this name from the latest earlier step that has one.
    Output(String),
    /// A blob that the cluster has, and its size in bytes.
    Stored(Digest, u64),
}

impl Content {
    /// The text of a file that the client has read.
    pub(crate) fn text(&self) -> Option<String> {
        match self {
            Content::Bytes(bytes) => String::from_utf8(bytes.clone()).ok(),
            Content::File(_) | Content::Output(_) | Content::Stored(..) => None,
        }
    }
}

/// A value that is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(..)")
    }
}

/// The steps that make an environment. Its layers are their outputs named [`LAYER_FILE`] or [`LAYER_INDEX`], in
/// this order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub(crate) kind: Kind,
    /// The local files that decide about the packages.
    pub files: Vec<PathBuf>,
    /// The first step, if only their build backends know the dependencies of the project's packages.
    pub metadata: Option<CodeStep>,
    /// The step that installs the dependencies.
    pub packages: Step,
    /// Its inputs, without what they say about this machine. While they stay the same, so should its resolution.
    pub requirements: BTreeMap<String, Content>,
    /// The last step, for tasks that get the project's files.
    pub project: Option<CodeStep>,
    /// Settings of the user that stay behind. They are shown if a step fails, because they may be the cause.
    pub hints: Vec<String>,
    /// Reasons why the environment may differ from the user's own. Every run shows them.
    pub warnings: Vec<String>,
    /// The versions of Python that the build asks for.
    pub pythons: Vec<String>,
    /// Whether an index of the user may take the place of those in `uv.lock`.
    pub has_mirror: bool,
    /// Whether a lock file fixes the packages.
    pub has_lock: bool,
    /// How the packages depend on the GPUs of the machine that builds them.
    pub gpu_detection: Option<GpuDetection>,
}

/// A choice of packages that needs a GPU, which a build does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GpuDetection {
    /// The backend of PyTorch is `auto`.
    TorchBackend,
    /// Conda's packages for CUDA need its version.
    Cuda,
}

/// The choices that a build has made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The version of Python, if the environment has one.
    pub python: Option<String>,
    /// The number of packages.
    pub packages: usize,
    /// The packages whose version no file has fixed, as `name==version`.
    pub resolved: Vec<String>,
    /// Warnings for every run, such as that the lock file is out of date.
    pub warnings: Vec<String>,
    /// The warnings of the tools.
    pub tool_warnings: Vec<String>,
    /// The packages that were not checked against a hash in the user's files. Released workers do not record them.
    pub unchecked: Option<Vec<String>>,
    /// Whether `unchecked` has each package whose hash the installer has not enforced. Workers of 0.5.0 count every
    /// hash that is written down.
    pub enforces_hashes: bool,
    /// The packages that were built from their sources. Released workers do not record them.
    pub built: Option<Vec<String>>,
    /// The versions of the Python packages.
    pub installed: BTreeMap<String, String>,
    /// The size of the parts of its layer, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts_bytes: Option<u64>,
}
