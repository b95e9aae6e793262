//! The hashes in requirements files.

use std::collections::BTreeSet;

use super::markers::{self, Platform};
use super::{ReadFile, is_same_version, is_strong};
use crate::pip_syntax::{is_archive, lines, split_option};
use crate::recipe::{Kind, PIP_SECTION_FILE, Recipe};
use crate::text;

/// A line that asks for a package, or constrains one.
pub(crate) struct Requirement {
    /// Its start, such as `name[extra]==1.0`, a path, or a name with a URL.
    pub text: String,
    pub marker: Option<String>,
    /// Those that uv can enforce.
    pub hashes: Vec<String>,
}

pub(crate) struct RequirementsFile {
    /// Its path from the project's root.
    pub path: String,
    pub is_constraints: bool,
    /// The lines that say where packages come from, and which kinds of files count.
    pub options: Vec<String>,
    pub requirements: Vec<Requirement>,
}

impl Requirement {
    pub(crate) fn parse(line: &str) -> Requirement {
        let (start, options) = line.split_once(" --").unwrap_or((line, ""));
        // A URL can have a semicolon, so its marker needs a space.
        let parts = if start.contains("://") {
            start.split_once(" ;").or(start.split_once("; "))
        } else {
            start.split_once(';')
        };
        let (text, marker) = parts.map_or((start, None), |(text, marker)| (text, Some(marker.trim())));
        let hashes = options.split([' ', '=']).filter(|word| is_strong(word));
        Requirement {
            text: text.trim().to_owned(),
            marker: marker.map(str::to_owned),
            hashes: hashes.map(str::to_owned).collect(),
        }
    }

    /// Whether it names a file or a repository, and no versions.
    fn is_direct(&self) -> bool {
        self.text.contains(['@', '/']) || is_archive(&self.text)
    }

    pub(crate) fn name(&self) -> String {
        let is_named = self.text.split_once('@').is_some_and(|(name, _)| !name.contains(['/', ':']));
        if is_named || !self.is_direct() {
            return text::package_name(&self.text);
        }
        let file = self.text.rsplit('/').next().unwrap_or_default();
        let is_version = |at: &usize| file.as_bytes().get(at + 1).is_some_and(u8::is_ascii_digit);
        let end = file.match_indices('-').map(|(at, _)| at).find(is_version);
        text::package_name(end.and_then(|end| file.get(..end)).unwrap_or(file))
    }

    /// The version after `==`, if that is its only specifier.
    fn pinned_version(&self) -> Option<&str> {
        let (name, version) = self.text.split_once("==")?;
        let is_alone = !name.contains(['<', '>', '!', '~']) && !version.contains([',', '*']);
        is_alone.then(|| version.trim_matches(['=', ' ', ')']))
    }

    /// Whether uv knows without a resolution to which release the hashes belong.
    pub(crate) fn is_exact(&self) -> bool {
        self.is_direct() || self.pinned_version().is_some()
    }
}

impl RequirementsFile {
    pub(crate) fn hashed(&self) -> impl Iterator<Item = &Requirement> {
        self.requirements.iter().filter(|requirement| !requirement.hashes.is_empty())
    }
}

/// The path of a file that another one names. `None` if it is not among the project's files.
fn beside(file: &str, named: &str) -> Option<String> {
    if named.starts_with('/') || named.contains("://") {
        return None;
    }
    let mut names = Vec::from_iter(file.split('/').filter(|name| !name.is_empty()));
    names.pop();
    for name in named.split('/') {
        match name {
            "" | "." => {}
            ".." => names.truncate(names.len().checked_sub(1)?),
            _ => names.push(name),
        }
    }
    Some(names.join("/"))
}

/// The requirements file of a recipe, or the section `pip` of its `environment.yml`, with all files that it includes.
pub(crate) fn of_recipe(recipe: &Recipe, read: ReadFile<'_>) -> Vec<RequirementsFile> {
    match recipe.kind {
        Kind::Conda => with_includes(recipe.path_of(PIP_SECTION_FILE), read),
        _ => with_includes(recipe.file.clone(), read),
    }
}

pub(crate) fn with_includes(first: String, read: ReadFile<'_>) -> Vec<RequirementsFile> {
    let mut open = vec![(first, false)];
    let mut seen = BTreeSet::new();
    let mut files = Vec::new();
    while let Some((path, is_constraints)) = open.pop() {
        if !seen.insert((path.clone(), is_constraints)) {
            continue;
        }
        let Some(text) = read(&path) else { continue };
        let mut file =
            RequirementsFile { path, is_constraints, options: Vec::new(), requirements: Vec::new() };
        for line in lines(&text) {
            match split_option(&line) {
                ("", _) => file.requirements.push(Requirement::parse(&line)),
                ("-r" | "--requirement", named) => {
                    open.extend(beside(&file.path, named).map(|path| (path, is_constraints)));
                }
                ("-c" | "--constraint", named) => {
                    open.extend(beside(&file.path, named).map(|path| (path, true)))
                }
                ("-e" | "--editable", _) => {}
                _ => file.options.push(line.clone()),
            }
        }
        files.push(file);
    }
    files
}

/// Whether `uv pip install` has surely checked an installed package, even without `--require-hashes`.
pub(super) fn is_enforced_by_default(
    files: &[RequirementsFile],
    name: &str,
    version: &str,
    platform: &Platform,
) -> bool {
    let mut is_enforced = false;
    for file in files {
        for requirement in file.requirements.iter().filter(|requirement| requirement.name() == name) {
            let applies =
                requirement.marker.as_deref().map_or(Some(true), |text| markers::holds(text, platform));
            let counts = !file.is_constraints && !requirement.hashes.is_empty();
            if requirement.is_direct() {
                // A URL replaces the release that another line has a hash for.
                if !counts && applies != Some(false) {
                    return false;
                }
            } else if !requirement.pinned_version().is_some_and(|pinned| is_same_version(pinned, version)) {
                continue;
            }
            is_enforced |= counts && applies == Some(true);
        }
    }
    is_enforced
}
