//! Conda's `environment.yml` and `conda-lock.yml`. Micromamba gets them as they are, and Grey reads only the parts that
//! name other files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::outline::{Outline, joined};
use super::search::CONDA_FILES;
use super::{Source, parent, requirements};
use crate::error::EnvironmentError;
use crate::recipe::{OWN_TOOL_REVISION, PIP_SECTION_FILE, REQUIREMENTS_FILE, Selection};
use crate::text;

/// An `environment.yml`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Specification {
    pub name: Option<String>,
    dependencies: Vec<Value>,
    pub variables: Option<BTreeMap<String, String>>,
}

/// A `conda-lock.yml`.
#[derive(Deserialize, Serialize)]
pub(crate) struct CondaLock {
    pub version: u32,
    #[serde(default)]
    pub metadata: Value,
    pub package: Vec<LockedPackage>,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct LockedPackage {
    pub name: String,
    pub version: String,
    /// `conda` or `pip`.
    pub manager: String,
    pub platform: String,
    #[serde(default)]
    pub dependencies: BTreeMap<String, String>,
    pub url: String,
    #[serde(default)]
    pub hash: BTreeMap<String, String>,
    pub category: Option<String>,
    #[serde(default)]
    pub optional: bool,
}

/// Micromamba knows a lock file by its name.
pub(crate) fn is_lock(file: &Path) -> bool {
    file.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("-lock"))
}

fn yaml<T: DeserializeOwned>(file: &Path, keys: &str) -> Result<T, EnvironmentError> {
    // The error would quote the line, which may have a token.
    serde_saphyr::from_str(&text::read(file)?).map_err(|error| {
        let line = error.location().map_or(1, |place| place.line());
        EnvironmentError::invalid(file, format!("line {line}: expected YAML with {keys}"))
    })
}

impl Specification {
    pub(crate) fn read(file: &Path) -> Result<Specification, EnvironmentError> {
        yaml(file, "`channels` and `dependencies`")
    }

    /// The names of conda's packages, without those that a selector limits to some systems.
    pub(crate) fn packages(&self) -> Vec<String> {
        let mut names = Vec::new();
        for entry in self.dependencies.iter().filter_map(Value::as_str) {
            let without_channel = entry.rsplit("::").next().unwrap_or(entry);
            let name = without_channel.split([' ', '=', '<', '>', '!', '~', '[']).next();
            names.extend(name.map(str::to_ascii_lowercase));
        }
        names
    }

    /// The lines of the section `pip`.
    pub(crate) fn pip(&self) -> Vec<String> {
        let sections = self.dependencies.iter().filter_map(|entry| entry.get("pip")?.as_array());
        sections.flatten().filter_map(Value::as_str).flat_map(crate::pip_syntax::lines).collect()
    }
}

impl CondaLock {
    pub(crate) fn read(file: &Path) -> Result<CondaLock, EnvironmentError> {
        yaml(file, "`version` and `package`, as conda-lock writes it")
    }
}

/// The `environment.yml` of a source, which lies beside a lock file.
pub(crate) fn specification_of(file: &Path) -> Option<PathBuf> {
    if !is_lock(file) {
        return Some(file.to_owned());
    }
    CONDA_FILES.iter().map(|name| file.with_file_name(name)).find(|file| file.is_file())
}

/// How many packages of a file an environment has, if it can have come from that file.
pub(super) fn fit(file: &Path, installed: &BTreeMap<String, String>) -> Option<usize> {
    if !is_lock(file) {
        let names = Specification::read(file).ok()?.packages();
        return Some(names.iter().filter(|name| installed.contains_key(*name)).count());
    }
    let mut is_equal = BTreeMap::new();
    for package in CondaLock::read(file).ok()?.package.into_iter().filter(|one| one.manager == "conda") {
        if let Some(version) = installed.get(&package.name) {
            // Each platform has its own entry.
            *is_equal.entry(package.name).or_insert(false) |= *version == package.version;
        }
    }
    is_equal.values().all(|is_equal| *is_equal).then_some(is_equal.len())
}

pub(super) fn describe(
    outline: &mut Outline,
    source: &Source,
    selection: Selection,
) -> Result<(), EnvironmentError> {
    let directory = parent(&source.file);
    let has_lock = is_lock(&source.file);
    outline.recipe.revision = OWN_TOOL_REVISION;
    outline.recipe.directory = outline.name(directory)?;
    if let Some(file) = specification_of(&source.file) {
        add_specification(outline, &file)?;
    }
    if has_lock {
        outline.add_lock(&source.file)?;
    }
    let lacks_project = source.additions.has_project && !outline.installs(directory);
    let takes_extras = source.additions.has_project && !has_lock;
    if (!selection.extras.is_empty() && !takes_extras) || (!selection.groups.is_empty() && !has_lock) {
        let problem = "this file has no extras or groups; add a line such as `-e .[NAME]` for pip to it";
        return Err(EnvironmentError::invalid(&source.file, problem));
    }
    if has_lock && lacks_project {
        outline.mark_installed(&outline.recipe.directory.clone(), true)?;
    } else if lacks_project || !selection.extras.is_empty() {
        let line = requirements::of_project(&source.file, &selection.extras)?;
        let name = joined(&outline.recipe.directory, REQUIREMENTS_FILE);
        requirements::add_lines(outline, name, vec![line], directory)?;
    }
    outline.recipe.selection.groups = selection.groups;
    Ok(())
}

fn add_specification(outline: &mut Outline, file: &Path) -> Result<(), EnvironmentError> {
    let specification = Specification::read(file)?;
    if specification.dependencies.is_empty() {
        return Err(EnvironmentError::invalid(file, "expected a list `dependencies`, as in `- python=3.12`"));
    }
    let mut sent = String::new();
    for line in text::read(file)?.lines() {
        // Neither a comment nor the place of somebody's own environment is a reason to build again.
        if !line.trim().is_empty() && !line.trim().starts_with('#') && !line.starts_with("prefix:") {
            sent.extend([line, "\n"]);
        }
    }
    outline.recipe.file = outline.name(file)?;
    outline.put(outline.recipe.file.clone(), &sent);
    let pip = specification.pip();
    if pip.is_empty() {
        return Ok(());
    }
    // Micromamba runs pip itself. This adds the files and the packages that the section names.
    let name = joined(&outline.recipe.directory, PIP_SECTION_FILE);
    requirements::add_lines(outline, name, pip, parent(file))
}
