//! The description of a layer in parts that one build leaves for the next.

use std::collections::BTreeMap;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

/// The file that marks a `.dist-info` directory as a [`Skeleton`]. It is gone once a tool has replaced the package.
pub(super) const SKELETON_MARK: &str = "grey-skeleton";

/// One try of a build to install its packages.
pub(super) struct Pass {
    /// With it, the build writes its layer in parts.
    pub earlier: Option<Summary>,
    /// Whether the tool installs one package after another, so that a file of several always comes from the same.
    pub is_in_order: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Summary {
    /// The version of Python that has compiled the bytecode.
    pub python: Option<String>,
    /// By the name of their group of files.
    pub groups: BTreeMap<String, StoredGroup>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Part {
    pub digest: Digest,
    pub size_bytes: u64,
}

/// The files of one package, or some that belong to none.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredGroup {
    /// Those that have the prefix are a part of their own, because a worker rewrites them for each layer.
    pub files: Vec<Part>,
    pub bytecode: Option<Part>,
    pub text_files: Vec<String>,
    pub binary_files: Vec<String>,
    pub skeleton: Option<Skeleton>,
}

/// As much of a package of Python as lets a tool see it as installed.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Skeleton {
    /// Covers all that the user's files and settings say about the package.
    pub identity: Digest,
    /// The files of its `.dist-info` directory that tools read.
    pub metadata: BTreeMap<String, String>,
    /// The paths of its files in the prefix, and whether each is empty.
    pub paths: Vec<(String, bool)>,
    /// Whether its installer has enforced its hash.
    pub is_enforced: bool,
    /// Whether it was built from its sources.
    pub is_built: bool,
}

impl Summary {
    pub(super) fn without_skeletons(mut self) -> Summary {
        for group in self.groups.values_mut() {
            group.skeleton = None;
        }
        self
    }
}
