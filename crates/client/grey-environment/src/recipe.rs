//! The inputs with which a client tells a worker what to build.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The input with the [`Recipe`].
pub(crate) const RECIPE_FILE: &str = "recipe.json";
/// The input with the [`ToolSettings`].
pub(crate) const SETTINGS_FILE: &str = "settings.json";
/// The directory of inputs that stands for the project's root.
pub(crate) const FILES_DIRECTORY: &str = "files";
/// The section `pip` of an `environment.yml`, in the directory in which the tool runs.
pub(crate) const PIP_SECTION_FILE: &str = "grey-pip-section.txt";
/// The requirements that stand for a `setup.py`, or that the user has installed beside a source, in the same directory.
pub(crate) const REQUIREMENTS_FILE: &str = "grey-requirements.txt";
/// The revision of the recipes for Poetry and conda. Up to 0.5.0, uv and pixi installed their packages.
pub(crate) const OWN_TOOL_REVISION: u32 = 1;
/// The output of the step `metadata`: the core metadata of local packages, by their path.
pub(crate) const METADATA_FILE: &str = "metadata.json";
/// The secret variable with the [`Credentials`].
pub(crate) const CREDENTIALS_VARIABLE: &str = "PACKAGE_INDEX_CREDENTIALS";
/// Stands for a version that comes from the code or from Git. It meets the lower bounds that plugins set on a project.
pub(crate) const UNKNOWN_VERSION: &str = "9999";

/// The kind of file that names the packages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// `uv.lock` with its `pyproject.toml`.
    #[default]
    Uv,
    /// A requirements file of pip, or a package that pip installs.
    Requirements,
    /// A script with inline metadata (PEP 723).
    Script,
    /// `pixi.lock` with its manifest.
    Pixi,
    /// `poetry.lock` with its `pyproject.toml`.
    Poetry,
    /// `pylock.toml` (PEP 751).
    Pylock,
    /// Conda's `environment.yml`, or `conda-lock.yml`.
    Conda,
}

/// Optional dependencies. `*` stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Extras of the project.
    pub extras: Vec<String>,
    /// Dependency groups beyond the default ones, or the name of one environment of pixi.
    pub groups: Vec<String>,
    /// Whether all members of a workspace of uv are installed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_packages: bool,
}

/// The task of a step. Paths are relative to [`FILES_DIRECTORY`]. A new member is left out while it is unused, so that
/// builds keep their cache keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Recipe {
    pub kind: Kind,
    /// The directory in which the tool runs.
    pub directory: String,
    /// The requirements file, the script, the manifest of pixi, or the `environment.yml`.
    pub file: String,
    pub lock: Option<String>,
    pub selection: Selection,
    /// Versions of Python as uv takes them. The first one that can be had is used.
    pub pythons: Vec<String>,
    /// The index that a requirements file names.
    pub index_url: Option<String>,
    /// The packages whose version a requirements file or a script fixes.
    pub pinned: Vec<String>,
    /// The core metadata of each local package, or `None` if only its build backend knows it.
    pub stubs: BTreeMap<String, Option<String>>,
    /// Whether the files have hashes that uv skips unless it is told otherwise. A worker of 0.5.0 does not tell it, so
    /// this keeps its builds from being reused, and it refuses the recipe.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_skippable_hashes: bool,
    /// Keeps builds that other tools have made from being reused.
    #[serde(skip_serializing_if = "is_zero")]
    pub revision: u32,
    /// Whether the manifest of pixi has tasks, which only pixi itself can run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_tasks: bool,
    /// Whether the environment of the user's shell has chosen the source, or added to it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_shell: bool,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Recipe {
    /// The path of a file in the directory in which the tool runs.
    pub fn path_of(&self, name: &str) -> String {
        format!("{}/{name}", self.directory).trim_start_matches('/').to_owned()
    }
}

/// The user's settings of the tools, without credentials.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ToolSettings {
    pub variables: BTreeMap<String, String>,
    /// The content of `uv.toml`.
    pub uv: toml::Table,
    /// The content of pixi's `config.toml`.
    pub pixi: toml::Table,
    /// Directories of the worker that may have the tools or Python.
    pub search_path: Vec<PathBuf>,
    /// The directory with the Pythons that uv has installed for the user.
    pub uv_pythons: Option<PathBuf>,
    /// The same of pyenv.
    pub pyenv_pythons: Option<PathBuf>,
    /// The chosen versions of the tools.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub versions: BTreeMap<String, String>,
    /// The content of `.condarc`.
    #[serde(skip_serializing_if = "toml::Table::is_empty")]
    pub conda: toml::Table,
    /// The options of the pip that conda runs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pip: BTreeMap<String, String>,
    /// The texts of the files that variables such as `UV_CONSTRAINT` name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
}

/// The secret part of the settings.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Credentials {
    pub hosts: BTreeMap<String, Login>,
    /// Variables about the connection, which must not be in the cache key: timeouts, and proxies with their passwords.
    pub proxies: BTreeMap<String, String>,
    /// The files that a tool needs with the logins in their URLs, by their paths from the project's root.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
}

/// The name and value of a secret variable that gives a build nothing.
pub fn no_credentials() -> (String, String) {
    (CREDENTIALS_VARIABLE.to_owned(), serde_json::json!(Credentials::default()).to_string())
}

/// The credentials for one host, in the format of pixi's `credentials.json`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Login {
    #[serde(rename = "BasicHTTP")]
    Basic {
        username: String,
        password: String,
    },
    BearerToken(String),
    CondaToken(String),
}
