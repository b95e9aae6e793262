//! The standard lock file (PEP 751).

use std::path::Path;

use toml::{Table, Value};

use super::outline::Outline;
use super::{Source, fit, parent};
use crate::error::EnvironmentError;
use crate::hashes::requirements::Requirement;
use crate::pip_syntax::lines;
use crate::text;

pub(super) fn describe(outline: &mut Outline, source: &Source) -> Result<(), EnvironmentError> {
    let file = &source.file;
    let directory = parent(file);
    let lock = text::table(file)?;
    outline.recipe.directory = outline.name(directory)?;
    outline.recipe.file = outline.name(file)?;
    outline.add_lock(file)?;
    for package in text::items(lock.get("packages")) {
        for origin in
            ["directory", "archive", "sdist", "wheels"].iter().flat_map(|key| text::items(package.get(key)))
        {
            let Some(path) = origin.get("path").and_then(Value::as_str) else { continue };
            if let Some(local) = outline.add_path(directory, path)? {
                let is_editable = origin.get("editable").and_then(Value::as_bool) == Some(true);
                outline.mark_installed(&outline.name(&local)?, is_editable)?;
            }
        }
    }
    if source.additions.has_project {
        outline.mark_installed(&outline.name(directory)?, true)?;
    }
    warn_if_stale(outline, file, &lock);
    outline.add_uv_settings(directory)?;
    let mut required = outline.required_pythons();
    required.extend(text::strings(lock.get("requires-python")).map(str::to_owned));
    outline.choose_python(directory, &required);
    Ok(())
}

/// No tool compares a lock file with the `requirements.txt` from which it was written.
fn warn_if_stale(outline: &mut Outline, file: &Path, lock: &Table) {
    let Ok(listed) = text::read_for_search(&file.with_file_name("requirements.txt")) else { return };
    let is_locked = |requirement: &Requirement| {
        text::items(lock.get("packages")).iter().any(|package| {
            let field = |key| package.get(key).and_then(Value::as_str);
            field("name") == Some(&requirement.name())
                && field("version").is_none_or(|version| fit::allows(&requirement.text, version))
        })
    };
    let mut lacking = Vec::new();
    for line in lines(&listed).iter().filter(|line| line.starts_with(char::is_alphanumeric)) {
        let requirement = Requirement::parse(line);
        // A marker may be for other systems, and a path does not tell the name of its package.
        if requirement.marker.is_none() && !requirement.text.contains('/') && !is_locked(&requirement) {
            lacking.push(requirement.text);
        }
    }
    if !lacking.is_empty() {
        outline.warnings.push(format!(
            "{} lacks {} of requirements.txt; `grey environment lock requirements.txt --force` writes it again",
            outline.recipe.file,
            lacking.join(", ")
        ));
    }
}
