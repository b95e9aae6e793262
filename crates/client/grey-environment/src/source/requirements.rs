//! Requirements files. Only the lines that name other files are interpreted here; uv reads the rest.

use std::path::{Path, PathBuf};

use super::outline::{Outline, is_archive};
use super::package::extras_of;
use crate::error::EnvironmentError;
use crate::text;

/// Whether a file adds an index, among which pip and uv choose differently.
pub(super) fn has_extra_index(file: &Path) -> bool {
    lines(&text::read(file).unwrap_or_default())
        .iter()
        .any(|line| split_option(line).0 == "--extra-index-url")
}

pub(super) fn describe(outline: &mut Outline, file: &Path) -> Result<(), EnvironmentError> {
    // Pip resolves `-e .` from where it runs. For `requirements/dev.txt`, people run it in the project's directory.
    let beside = file.parent().unwrap_or(file);
    let goes_up = lines(&text::read(file)?).iter().any(|line| {
        let (option, value) = split_option(line);
        ["", "-e", "--editable"].contains(&option) && value.starts_with("..")
    });
    let is_project =
        |above: &&Path| ["pyproject.toml", "setup.py"].iter().any(|name| above.join(name).is_file());
    let directory =
        outline.upwards(beside).into_iter().find(is_project).filter(|_| !goes_up).unwrap_or(beside);
    outline.recipe.directory = outline.name(directory)?;
    outline.recipe.file = outline.name(file)?;
    add_lines(outline, outline.recipe.file.clone(), lines(&text::read(file)?), directory)?;
    outline.add_uv_settings(directory)?;
    outline.choose_python(beside, &outline.required_pythons());
    Ok(())
}

/// Adds a requirements file with these lines, and all that it names. Pip would run in `directory`.
pub(super) fn add_lines(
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

/// The lines without comments and continuations.
pub(crate) fn lines(text: &str) -> Vec<String> {
    let words = |line: &str| {
        line.split_whitespace().take_while(|word| !word.starts_with('#')).collect::<Vec<_>>().join(" ")
    };
    let joined = text.lines().map(|line| words(line) + "\n").collect::<String>().replace("\\\n", " ");
    joined.lines().map(words).filter(|line| !line.is_empty()).collect()
}

/// The option of a line, which is empty for a requirement, and its value.
pub(crate) fn split_option(line: &str) -> (&str, &str) {
    let (option, value) = match line.as_bytes() {
        [b'-', b'-', ..] => line.split_once([' ', '=']).unwrap_or((line, "")),
        [b'-', ..] => line.split_at_checked(2).unwrap_or((line, "")),
        _ => ("", line),
    };
    (option, value.trim_matches([' ', '=', '"', '\'']))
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
