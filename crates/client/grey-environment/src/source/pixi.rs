//! Workspaces of pixi.

use std::path::Path;

use toml::{Table, Value};

use super::outline::Outline;
use super::package::reduced;
use crate::error::EnvironmentError;
use crate::recipe::Selection;
use crate::settings::PIXI_KEYS;
use crate::text;

/// Whether a `pyproject.toml` is the manifest of a workspace.
pub(crate) fn is_manifest(table: &Table) -> bool {
    ["tool.pixi.workspace", "tool.pixi.project"].iter().any(|key| text::get(table, key).is_some())
}

pub(super) fn describe(
    outline: &mut Outline,
    directory: &Path,
    selection: Selection,
) -> Result<(), EnvironmentError> {
    let is_pyproject = !directory.join("pixi.toml").is_file();
    let file = directory.join(if is_pyproject { "pyproject.toml" } else { "pixi.toml" });
    (outline.recipe.directory, outline.recipe.file) = (outline.name(directory)?, outline.name(&file)?);
    let whole = text::table(&file)?;
    let mut manifest = text::get(&whole, "tool.pixi").and_then(Value::as_table).unwrap_or(&whole).clone();
    let name = selection.groups.first().map_or("default", String::as_str);
    let environment = manifest.get("environments").and_then(|all| all.get(name));
    if !selection.extras.is_empty()
        || selection.groups.len() > 1
        || (environment.is_none() && name != "default")
    {
        let others = text::entries(manifest.get("environments")).map(|(name, _)| name.as_str());
        let names: Vec<_> = ["default"].into_iter().chain(others.filter(|name| *name != "default")).collect();
        let problem = format!(
            "a pixi project takes no extras, and at most one group, which must be one of its environments: {}",
            names.join(", ")
        );
        return Err(EnvironmentError::invalid(&file, problem));
    }
    let features: Vec<_> = text::strings(environment.map(|one| one.get("features").unwrap_or(one))).collect();
    let has_default = environment.and_then(|one| one.get("no-default-feature")?.as_bool()) != Some(true);
    let named = text::entries(manifest.get("feature"))
        .filter_map(|(name, feature)| Some((feature.as_table()?, features.contains(&name.as_str()))));
    for (feature, is_used) in named.chain([(&manifest, has_default)]) {
        add_feature(outline, directory, feature, is_used)?;
        for (platform, target) in text::entries(feature.get("target")) {
            if let Some(target) = target.as_table() {
                add_feature(
                    outline,
                    directory,
                    target,
                    is_used && (platform.starts_with("linux") || platform == "unix"),
                )?;
            }
        }
    }
    for key in ["workspace", "project"] {
        if let Some(Value::Table(workspace)) = manifest.get_mut(key) {
            // Pixi checks that the files among these exist.
            workspace.retain(|key, _| !["authors", "description", "license-file", "readme"].contains(&key));
            let maps = text::entries(workspace.get("conda-pypi-map")).filter_map(|(_, map)| map.as_str());
            maps.filter(|map| !map.contains("://"))
                .try_for_each(|map| outline.add_file(&directory.join(map)))?;
        }
    }
    outline.recipe.has_tasks = remove_tasks(&mut manifest) && !crate::released::apply();
    manifest.remove("package");
    if is_pyproject {
        let mut stub = reduced(&whole, outline.recipe.stubs.contains_key(&outline.recipe.directory));
        if let Some(Value::Table(tool)) = stub.get_mut("tool") {
            tool.insert("pixi".to_owned(), manifest.into());
        }
        manifest = stub;
    }
    outline.put(outline.recipe.file.clone(), &manifest.to_string());
    let settings = directory.join(".pixi/config.toml");
    if settings.is_file() {
        outline.put(
            outline.name(&settings)?,
            &text::only(Some(&text::table(&settings)?.into()), PIXI_KEYS).to_string(),
        );
    }
    outline.recipe.selection = selection;
    outline.add_lock(&directory.join("pixi.lock"))
}

/// Adds the files that a feature or one of its targets names. Pixi checks the lock file against unused ones too.
fn add_feature(
    outline: &mut Outline,
    directory: &Path,
    feature: &Table,
    is_used: bool,
) -> Result<(), EnvironmentError> {
    for key in ["dependencies", "pypi-dependencies"] {
        for (_, dependency) in text::entries(feature.get(key)) {
            let Some(path) = dependency.get("path").and_then(Value::as_str) else { continue };
            let Some(package) = outline.add_path(directory, path)? else { continue };
            if key == "dependencies" {
                let problem = "Grey does not build conda packages from source; name it in `pypi-dependencies`, or \
                               publish it to a channel";
                return Err(EnvironmentError::invalid(&package, problem));
            }
            outline.add_package(&package, true)?;
            if is_used {
                let extras: Vec<_> = text::strings(dependency.get("extras")).map(str::to_owned).collect();
                outline.install(
                    &package,
                    dependency.get("editable").and_then(Value::as_bool) == Some(true),
                    &extras,
                )?;
            }
        }
    }
    for links in text::items(text::get(feature, "pypi-options.find-links")) {
        text::strings(links.get("path")).try_for_each(|path| outline.add_links(directory, path))?;
    }
    let scripts =
        text::strings(text::get(feature, "activation.scripts")).map(|script| directory.join(script));
    for script in scripts.filter(|script| is_used && script.is_file()) {
        outline.add_file(&script)?;
        if !text::read(&script)?.lines().all(only_sets_variables) {
            let name = outline.name(&script)?;
            outline.warnings.push(format!(
                "{name} runs once, in the build, without the project's other files; if it needs them, source it in \
                 your command"
            ));
        }
    }
    Ok(())
}

fn only_sets_variables(line: &str) -> bool {
    let Some(first) = line.split_whitespace().next().filter(|word| !word.starts_with('#')) else {
        return true;
    };
    (first == "export" || first.contains('=')) && !line.contains("$(") && !line.contains('`')
}

/// Returns whether there were any.
fn remove_tasks(table: &mut Table) -> bool {
    let mut has_tasks = text::entries(table.remove("tasks").as_ref()).next().is_some();
    for key in ["feature", "target"] {
        if let Some(Value::Table(all)) = table.get_mut(key) {
            for one in all.iter_mut().filter_map(|(_, one)| one.as_table_mut()) {
                has_tasks |= remove_tasks(one);
            }
        }
    }
    has_tasks
}
