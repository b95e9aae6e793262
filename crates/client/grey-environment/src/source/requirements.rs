//! Requirements files. Only the lines that name other files are interpreted here; uv reads the rest.

use std::path::{Path, PathBuf};

use super::outline::{Outline, joined};
use super::package::extras_of;
use super::{Source, parent};
use crate::error::EnvironmentError;
use crate::pip_syntax::{is_archive, lines, split_option};
use crate::recipe::{REQUIREMENTS_FILE, Selection};
use crate::text;

/// Whether a file adds an index, among which pip and uv choose differently.
pub(super) fn has_extra_index(file: &Path) -> bool {
    lines(&text::read(file).unwrap_or_default())
        .iter()
        .any(|line| split_option(line).0 == "--extra-index-url")
}

/// The directory in which people run pip. It resolves `-e .` from there, also for `requirements/dev.txt`.
pub(super) fn directory_of(source: &Source) -> &Path {
    let beside = parent(&source.file);
    let goes_up = |line: &String| {
        let (option, value) = split_option(line);
        ["", "-e", "--editable"].contains(&option) && value.starts_with("..")
    };
    if source.is_package() || lines(&text::read(&source.file).unwrap_or_default()).iter().any(goes_up) {
        return beside;
    }
    let is_project =
        |above: &&Path| ["pyproject.toml", "setup.py"].iter().any(|name| above.join(name).is_file());
    beside.ancestors().take_while(|above| above.starts_with(&source.root)).find(is_project).unwrap_or(beside)
}

/// The line that installs the project with these extras.
pub(super) fn of_project(file: &Path, extras: &[String]) -> Result<String, EnvironmentError> {
    if extras.iter().any(|name| name == "*") {
        return Err(EnvironmentError::invalid(file, "pip cannot install all extras; name each of them"));
    }
    Ok(if extras.is_empty() { "-e .".to_owned() } else { format!("-e .[{}]", extras.join(",")) })
}

pub(super) fn describe(
    outline: &mut Outline,
    source: &Source,
    selection: &Selection,
) -> Result<(), EnvironmentError> {
    let file = &source.file;
    let directory = directory_of(source);
    let has_project = source.is_package() || source.additions.has_project;
    if !selection.groups.is_empty() || (!selection.extras.is_empty() && !has_project) {
        let problem = if has_project {
            "this file has no groups; choose its extras with --extra"
        } else {
            "this file has no extras or groups; add a line such as `-e .[NAME]` for pip to it"
        };
        return Err(EnvironmentError::invalid(file, problem));
    }
    outline.recipe.directory = outline.name(directory)?;
    let mut added = source.additions.requirements.clone();
    if has_project {
        added.push(of_project(file, &selection.extras)?);
    }
    if added.is_empty() {
        outline.recipe.file = outline.name(file)?;
        add_lines(outline, outline.recipe.file.clone(), lines(&text::read(file)?), directory)?;
    } else {
        if !source.is_package() {
            let path = grey_files::portable(file.strip_prefix(directory).unwrap_or(file));
            added.insert(0, format!("-r {}", String::from_utf8_lossy(&path)));
        }
        outline.recipe.file = joined(&outline.recipe.directory, REQUIREMENTS_FILE);
        add_lines(outline, outline.recipe.file.clone(), added, directory)?;
    }
    outline.add_uv_settings(directory)?;
    outline.choose_python(parent(file), &outline.required_pythons());
    Ok(())
}

/// Adds a requirements file with these lines, and all that it names. Pip would run in `directory`.
pub(crate) fn add_lines(
    outline: &mut Outline,
    name: String,
    first: Vec<String>,
    directory: &Path,
) -> Result<(), EnvironmentError> {
    let mut pending = vec![(name, first)];
    while let Some((name, written)) = pending.pop() {
        if outline.files.contains_key(&name) {
            continue;
        }
        let file = outline.root.join(&name);
        let written = Vec::from_iter(written.iter().map(|line| without_editable_repository(line)));
        outline.put(name, &(written.join("\n") + "\n"));
        for line in written {
            let included = take_line(outline, line, file.parent().unwrap_or(directory), directory);
            if let Some(path) = included.map_err(|error| EnvironmentError::invalid(&file, error))? {
                pending.push((outline.name(&path)?, lines(&text::read(&path)?)));
            }
        }
    }
    Ok(())
}

/// Pip clones an editable Git repository, whereas uv refuses it. Nobody can edit it in a task anyway.
fn without_editable_repository(line: &str) -> &str {
    match split_option(line) {
        ("-e" | "--editable", location) if location.contains("git+") => location,
        _ => line,
    }
}

/// Adds the files that a line needs, and returns the requirements file that it includes.
fn take_line(
    outline: &mut Outline,
    line: &str,
    beside: &Path,
    directory: &Path,
) -> Result<Option<PathBuf>, EnvironmentError> {
    match split_option(line) {
        ("-r" | "--requirement" | "-c" | "--constraint", file) if !file.contains("://") => {
            return Ok(Some(beside.join(file)));
        }
        ("-i" | "--index-url", url) => outline.recipe.index_url = Some(outline.urls.strip(url)),
        ("-f" | "--find-links", location) => {
            outline.add_links(if beside.join(location).exists() { beside } else { directory }, location)?;
        }
        (option @ ("" | "-e" | "--editable"), requirement) => {
            match local_path(requirement, !option.is_empty()) {
                Some(path) => {
                    if let Some(package) = outline.add_path(directory, path)? {
                        outline.install(&package, !option.is_empty(), &extras_of(requirement))?;
                    }
                }
                None => outline.recipe.pinned.extend(pinned(requirement)),
            }
        }
        _ => {}
    }
    Ok(None)
}

/// The path in a requirement such as `.[test]`, `name @ ./lib` or `file:lib#egg=name`.
fn local_path(requirement: &str, is_editable: bool) -> Option<&str> {
    let requirement = requirement.split([';', '#']).next()?.split(" --").next()?;
    let named = requirement.split_once('@').filter(|(name, _)| !name.contains(['/', ':']));
    let location = named.map_or(requirement, |(_, location)| location).split('[').next()?.trim();
    if let Some((_, path)) = location.split_once("${PROJECT_ROOT}") {
        return Some(path.trim_start_matches('/'));
    }
    if let Some(path) = location.strip_prefix("file:") {
        return Some(path.strip_prefix("//").unwrap_or(path));
    }
    let is_path = location.starts_with('.') || location.contains('/') || is_archive(location) || is_editable;
    (is_path && !location.contains("://")).then_some(location)
}

/// The package of a requirement that allows only one version.
pub(super) fn pinned(requirement: &str) -> Option<String> {
    let versions = requirement.split(';').next()?;
    (versions.contains("==") && !versions.contains('*')).then(|| text::package_name(requirement))
}
