//! Projects and workspaces of uv.

use std::collections::BTreeSet;
use std::path::Path;

use toml::{Table, Value};

use super::outline::Outline;
use super::package::{is_package, members, pyproject, workspace_of};
use crate::error::EnvironmentError;
use crate::recipe::Selection;
use crate::text::{self, package_name};

/// Describes the environment of `uv run` in this directory.
pub(super) fn describe(
    outline: &mut Outline,
    directory: &Path,
    selection: Selection,
) -> Result<(), EnvironmentError> {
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
    outline.follow(requirements, None)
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
