//! The manifest of a layer of an environment. Clients and builds write it, and workers read it.
//!
//! A layer is a tar archive, which may be compressed with gzip or zstd. Its root is a prefix, with `bin`, `lib` and so
//! on. The worker keeps modification times in whole seconds, and does not rewrite symlinks, so these should be relative.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The output of a build that is a layer.
pub const LAYER_FILE: &str = "layer.tar";
/// The output of a build that is a layer in parts: an index of archives that do not overlap. It has the form of the index
/// of a directory, with only files.
pub const LAYER_INDEX: &str = "layer.index";
/// The size of the largest such index, which has about 9,000 parts.
pub const MAX_LAYER_INDEX_BYTES: u64 = 1 << 20;
/// The name of the manifest in the root of a layer. It may have any position in the archive.
pub const MANIFEST: &str = "grey-layer.json";
/// The directory in the root of a layer whose files each attempt gets like inputs. They replace files of the project.
/// A symlink in it whose target is `$GREY_ENVIRONMENT` leads to the first layer.
pub const PROJECT_DIRECTORY: &str = "project";
/// The variable with the root of an attempt's inputs.
pub const PROJECT_VARIABLE: &str = grey_variables::PROJECT;
/// The variable with the path of the first layer.
pub const ENVIRONMENT_VARIABLE: &str = grey_variables::ENVIRONMENT;
/// The length of a prefix that leaves room for the path of any usual worker in binary files. Conda uses the same.
pub const PREFIX_BYTES: usize = 255;

/// A worker refuses a member that it does not know, because the layer may not work without it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LayerManifest {
    /// The CPU that its programs need, as `std::env::consts::ARCH` names it. Unset, any will do.
    pub architecture: Option<String>,
    /// The absolute path that stands for the layer's root in its files and variables, without a `/` at its end.
    pub prefix: String,
    /// An absolute path that stands for the root of the task's first layer, in the same places.
    pub base_prefix: Option<String>,
    /// Text files that have a prefix, relative to the root. The worker mends a `#!` line that becomes too long or gets
    /// a space.
    pub text_files: Vec<String>,
    /// Files that have a prefix in C strings. These are padded with NUL, so the worker's path cannot be longer.
    pub binary_files: Vec<String>,
    /// Variables of tasks. Those of later layers and of the task win. `$GREY_PROJECT` in a value is replaced.
    pub variables: BTreeMap<String, String>,
    /// Directories that go in front of a list such as `PATH`, those of later layers first. They may have
    /// `$GREY_PROJECT`, too.
    pub paths: BTreeMap<String, Vec<String>>,
}
