//! Projects and workspaces of uv.

use std::collections::BTreeSet;

use toml::{Table, Value};

use super::outline::{LocalPackage, Outline};
use super::package::{is_package, members, pyproject, workspace_of};
use super::{Source, parent};
use crate::error::EnvironmentError;
use crate::recipe::{Selection, UNKNOWN_VERSION};
use crate::released;
use crate::step::Content;
use crate::text::{self, package_name};

/// Describes the environment of `uv run` in the directory of a source.
pub(super) fn describe(
    outline: &mut Outline,
    source: &Source,
    selection: Selection,
) -> Result<(), EnvironmentError> {
    let directory = parent(&source.file);
    let workspace = workspace_of(directory, &outline.root)?.unwrap_or_else(|| directory.to_owned());
    outline.recipe.directory = outline.add_package(directory, false)?;
    outline.add_lock(&workspace.join("uv.lock"))?;
    outline.add_uv_settings(&workspace)?;
    // The members share one environment, so uv prefers the version that the workspace names.
    let pinning = if workspace.join(".python-version").is_file() { &workspace } else { directory };
    outline.choose_python(pinning, &outline.required_pythons());

    let table = pyproject(directory, &outline.root)?;
    let mut requirements = of_groups(&table, &selection.groups);
    // A root that is no project stands for all of its members.
    let mut projects =
        if table.contains_key("project") { vec![directory.to_owned()] } else { members(directory, &table) };
    if selection.all_packages {
        projects.extend(members(&workspace, &pyproject(&workspace, &outline.root)?));
        projects.push(workspace);
    }
    for project in projects {
        let (path, table) = (outline.name(&project)?, pyproject(&project, &outline.root)?);
        if is_package(&table, false) && (table.contains_key("project") || !selection.all_packages) {
            outline.mark_installed(&path, true)?;
        }
        requirements.extend(outline.requirements_of(&path, &selection.extras));
        requirements.extend(of_groups(&table, &selection.groups));
    }
    outline.recipe.selection = selection;
    outline.follow(requirements, None)?;
    if source.additions.has_project {
        // Without a stub, because the lock file has this project as one that uv does not build.
        outline.installed.push(LocalPackage { path: outline.recipe.directory.clone(), editable: true });
    }
    if !released::apply() {
        leave_out_versions(outline);
    }
    Ok(())
}

/// Replaces the versions of the local packages on which no other one depends, so that a release builds nothing.
fn leave_out_versions(outline: &mut Outline) {
    const SEPARATOR: &str = "\n[[package]]\n";
    let Some(lock_name) = outline.recipe.lock.clone() else { return };
    let lock = outline.files.get(&lock_name).and_then(Content::text).unwrap_or_default();
    // Parsing a large lock file would take longer than the rest of a run, and uv always writes it in the same form.
    let mut entries = Vec::from_iter(lock.split(SEPARATOR).map(str::to_owned));
    for (path, table) in outline.packages.clone() {
        let field = |key| text::get(&table, key).and_then(Value::as_str);
        let (Some(name), Some(version)) = (field("project.name"), field("project.version")) else { continue };
        let own_line = format!("name = \"{}\"", package_name(name));
        let start = format!("{own_line}\nversion = \"{version}\"\n");
        let is_needed = entries.iter().any(|entry| !entry.starts_with(&start) && entry.contains(&own_line));
        let Some(entry) = entries.iter_mut().find(|entry| entry.starts_with(&start)) else { continue };
        if !is_needed {
            *entry = entry.replacen(&start, &format!("{own_line}\nversion = \"{UNKNOWN_VERSION}\"\n"), 1);
            outline.leave_out_version(&path);
        }
    }
    outline.files.insert(lock_name, Content::Bytes(entries.join(SEPARATOR).into()));
}

/// The requirements of the default groups and of the selected ones.
fn of_groups(table: &Table, selected: &[String]) -> Vec<String> {
    let mut pending: Vec<&str> = match text::get(table, "tool.uv.default-groups") {
        None => vec!["dev"],
        Some(Value::String(_)) => vec!["*"],
        list => text::strings(list).collect(),
    };
    pending.extend(selected.iter().map(String::as_str));
    let groups: Vec<_> = text::entries(table.get("dependency-groups"))
        .map(|(name, list)| (package_name(name), Some(list)))
        .chain([("dev".to_owned(), text::get(table, "tool.uv.dev-dependencies"))])
        .collect();
    let (mut seen, mut requirements) = (BTreeSet::new(), Vec::new());
    while let Some(wanted) = pending.pop() {
        if seen.insert(wanted) {
            for (_, list) in groups.iter().filter(|(name, _)| wanted == "*" || *name == package_name(wanted))
            {
                requirements.extend(text::strings(*list).map(str::to_owned));
                pending
                    .extend(text::items(*list).iter().filter_map(|item| item.get("include-group")?.as_str()));
            }
        }
    }
    requirements
}
