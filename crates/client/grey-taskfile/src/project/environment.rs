//! The environment that a task asks for. The command line turns it into layers, because that needs a cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value as Json;

use crate::keys::options::Options;

pub(super) const ENVIRONMENT_KEYS: [&str; 8] =
    ["environment", "setup", "extras", "groups", "all_packages", "python", "index_strategy", "tools"];

/// The source of an environment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum EnvironmentChoice {
    /// No packages of Python or conda. The task may still have a setup.
    None,
    /// The project's lock file, or for a command any source. Without one, the task has no environment.
    IfLocked,
    /// The file of packages at the top of the project. Without one, the task has no environment.
    IfAtTop,
    /// The nearest file that lists dependencies. There must be one.
    Auto,
    /// The environment on this machine.
    Local,
    /// The environment at this path of the machine that runs the task, as it is.
    InPlace(PathBuf),
    File(PathBuf),
}

/// The key `setup`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct WantedSetup {
    pub command: Vec<String>,
    #[serde(default)]
    pub files: Vec<String>,
    /// Whether it has come with the project, and its user has not accepted it.
    #[serde(skip)]
    pub needs_acceptance: bool,
}

impl WantedSetup {
    /// Reads the value of the key, whose shape the reader has checked.
    pub fn of(value: &Json, needs_acceptance: bool) -> Option<WantedSetup> {
        Some(WantedSetup { needs_acceptance, ..WantedSetup::deserialize(value).ok()? })
    }
}

/// The source of a task that has a project, and no key about its environment.
#[derive(Clone, Copy)]
pub(crate) enum DefaultSource {
    None,
    LockFile,
    AtTop,
}

/// The keys of a task about its environment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WantedEnvironment {
    pub choice: EnvironmentChoice,
    /// The directory on this machine that matches the one in which the program starts.
    pub directory: PathBuf,
    /// The project that the task gets.
    pub project: Option<PathBuf>,
    pub extras: Vec<String>,
    pub groups: Vec<String>,
    pub all_packages: bool,
    pub python: Option<String>,
    pub index_strategy: Option<String>,
    pub tools: BTreeMap<String, String>,
    pub setup: Option<WantedSetup>,
    /// Whether the task stands in for the shell, so that the shell's environment counts.
    pub is_command: bool,
}

impl WantedEnvironment {
    /// Takes its keys out of the options of a task. Paths in them are relative to `base`.
    pub(crate) fn take(
        options: &mut Options,
        base: &Path,
        project: Option<&Path>,
        default: DefaultSource,
        has_own_setup: bool,
    ) -> Option<WantedEnvironment> {
        let values = ENVIRONMENT_KEYS.map(|key| options.remove(key));
        let has_details =
            values.iter().skip(2).flatten().any(|value| *value != false && *value != Json::Array(Vec::new()));
        let [source, setup, extras, groups, all_packages, python, index_strategy, tools] = values;
        let text = |key: &str| options.get(key).and_then(Json::as_str);
        let choice = match source.as_ref().and_then(Json::as_str) {
            _ if text("executor") == Some("noop") => return None,
            Some("none") => EnvironmentChoice::None,
            Some("auto") => EnvironmentChoice::Auto,
            Some("local") => EnvironmentChoice::Local,
            Some(file) => EnvironmentChoice::File(base.join(file)),
            None if has_details => EnvironmentChoice::Auto,
            // An image brings its own packages, which an environment would hide.
            None if project.is_none() || text("image").is_some() => EnvironmentChoice::None,
            None => match default {
                DefaultSource::None => EnvironmentChoice::None,
                DefaultSource::LockFile => EnvironmentChoice::IfLocked,
                DefaultSource::AtTop => EnvironmentChoice::IfAtTop,
            },
        };
        let setup = setup.and_then(|value| WantedSetup::of(&value, !has_own_setup));
        if choice == EnvironmentChoice::None && setup.is_none() {
            return None;
        }
        let workdir = text("workdir").filter(|path| !path.starts_with('/'));
        let start =
            project.zip(workdir).map(|(project, below)| project.join(below)).filter(|path| path.is_dir());
        // Flags have an empty base, so that their paths stay as the user wrote them.
        let base = if base.as_os_str().is_empty() { Path::new(".") } else { base };
        let directory = start.unwrap_or_else(|| project.unwrap_or(base).to_owned());
        Some(WantedEnvironment {
            choice,
            directory,
            project: project.map(Path::to_owned),
            extras: typed(extras),
            groups: typed(groups),
            all_packages: typed(all_packages),
            python: typed(python),
            index_strategy: typed(index_strategy),
            tools: typed(tools),
            setup,
            is_command: false,
        })
    }
}

/// A value whose shape the reader has checked.
fn typed<T: Default + serde::de::DeserializeOwned>(value: Option<Json>) -> T {
    value.and_then(|value| serde_json::from_value(value).ok()).unwrap_or_default()
}
