//! The files by which the client and the build task talk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The output with the stand-ins that the build has opened, separated by NUL. The other outputs count only if it is empty.
pub const NEEDS: &str = "needs";
/// The input with the [`Order`].
pub(crate) const ORDER_FILE: &str = "order.json";
/// The input with the content of all [`Item::Packed`], in their order. A task has too few inputs to give each its own.
pub(super) const PACK_FILE: &str = "sources";
/// The names in [`VersionFacts`].
pub(super) const SCM_FILE: &str = ".git_archival.txt";
pub(super) const DUNAMAI_FILE: &str = ".git_archival.json";
pub(super) const PDM_VARIABLE: &str = "PDM_BUILD_SCM_VERSION";

/// Paths are relative to the project, which is itself the empty path.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Order {
    /// The position of each file by its time of modification, for a build that compares times.
    pub(super) ranks: BTreeMap<String, u32>,
    /// The path of the project in its repository, if a version depends on that repository.
    pub(super) place: String,
    /// The directory whose settings uv reads.
    pub(super) directory: String,
    /// Further arguments of uv.
    pub(super) arguments: Vec<String>,
    pub(super) packages: Vec<Package>,
    /// The outputs besides [`NEEDS`].
    pub(super) outputs: Vec<String>,
    pub(super) items: Vec<(String, Item)>,
}

impl Order {
    /// Whether an author's order asks for the same work. The version from Git's tags stays the author's word.
    pub(super) fn is_like(&self, signed: &Order) -> bool {
        let is_version = |facts: &VersionFacts| {
            facts.files.keys().all(|name| [SCM_FILE, DUNAMAI_FILE].contains(&name.as_str()))
                && facts.variables.keys().all(|name| name == PDM_VARIABLE)
        };
        let place = |package: &Package| (package.path.clone(), package.editable);
        self.packages.iter().map(place).eq(signed.packages.iter().map(place))
            && signed.packages.iter().all(|package| is_version(&package.version))
            && (&self.directory, &self.arguments, &self.outputs)
                == (&signed.directory, &signed.arguments, &signed.outputs)
            && !signed.place.starts_with('/')
            && signed.place.split('/').all(|name| name != "..")
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Package {
    pub(super) path: String,
    pub(super) editable: bool,
    pub(super) version: VersionFacts,
}

/// The replacement of `.git` for a backend that takes the version from there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VersionFacts {
    /// Files for the top of the repository, by name.
    pub(super) files: BTreeMap<String, String>,
    pub(super) variables: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Item {
    Directory,
    Link(String),
    StandIn { executable: bool },
    Packed { executable: bool, size_bytes: u64 },
    Input { executable: bool, name: String },
}
