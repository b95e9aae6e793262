//! Projects of Poetry. Poetry itself installs their lock file on the worker.

use std::path::{Path, PathBuf};

use base64::Engine;
use grey_proof::Digest;
use toml::{Table, Value};

use super::outline::{LocalPackage, Outline, joined};
use super::package::pyproject;
use crate::error::EnvironmentError;
use crate::recipe::OWN_TOOL_REVISION;
use crate::released;
use crate::settings::User;
use crate::step::Content;
use crate::text::{self, package_name};

const PROJECT_KEYS: [&str; 6] =
    ["name", "version", "dynamic", "dependencies", "optional-dependencies", "requires-python"];
const POETRY_KEYS: [&str; 8] =
    ["name", "version", "dependencies", "dev-dependencies", "extras", "group", "package-mode", "source"];

/// Describes the environment of `poetry install` in this directory.
pub(super) fn describe(outline: &mut Outline, directory: &Path) -> Result<(), EnvironmentError> {
    let table = text::table(&directory.join("pyproject.toml"))?;
    let lock = text::table(&directory.join("poetry.lock"))?;
    let base = outline.name(directory)?;
    let mut sent = text::only(Some(&table.clone().into()), &["dependency-groups"]);
    sent.extend(
        table.get("project").map(|all| ("project".to_owned(), text::only(Some(all), &PROJECT_KEYS).into())),
    );
    let poetry = text::only(text::get(&table, "tool.poetry"), &POETRY_KEYS);
    sent.insert("tool".to_owned(), Table::from_iter([("poetry".to_owned(), poetry.into())]).into());
    outline.put(joined(&base, "pyproject.toml"), &sent.to_string());
    outline.add_lock(&directory.join("poetry.lock"))?;
    outline.recipe.selection.groups = groups(&table, &outline.recipe.selection.groups);

    for package in text::items(lock.get("package")) {
        let field = |key| package.get("source")?.get(key)?.as_str();
        let (Some("directory" | "file"), Some(path)) = (field("type"), field("url")) else { continue };
        if let Some(local) = outline.add_path(directory, path)?
            && (released::apply() || is_selected(package, &table, outline))
        {
            let editable = package.get("develop").and_then(Value::as_bool) == Some(true);
            outline.installed.push(LocalPackage { path: outline.name(&local)?, editable });
        }
    }
    if !released::apply() {
        complete(outline, directory, sent, &lock)?;
    }
    if has_package(directory, &pyproject(directory, &outline.root)?) {
        outline.installed.push(LocalPackage { path: base.clone(), editable: true });
    }
    let versions = text::get(&lock, "metadata.python-versions").and_then(Value::as_str);
    outline.choose_python(directory, &Vec::from_iter(versions.and_then(standard_range)));
    outline.recipe.directory = base;
    Ok(())
}

/// Adds what Poetry needs to install the packages.
fn complete(
    outline: &mut Outline,
    directory: &Path,
    mut sent: Table,
    lock: &Table,
) -> Result<(), EnvironmentError> {
    let base = outline.name(directory)?;
    outline.recipe.revision = OWN_TOOL_REVISION;
    for source in text::items(text::get(&sent, "tool.poetry.source")) {
        if let [Some(name), Some(url)] = ["name", "url"].map(|key| source.get(key).and_then(Value::as_str)) {
            outline.urls.note_index(name, url);
        }
    }
    let settings = text::optional_table(&directory.join("poetry.toml"))?;
    let settings = text::only(Some(&settings.into()), &["installer", "solver"]);
    if !settings.is_empty() {
        outline.put(joined(&base, "poetry.toml"), &settings.to_string());
    }
    // Poetry 1 demands these of a package. They choose no dependency, so the user's own stay out of the key.
    if let Some(Value::Table(poetry)) = sent.get_mut("tool").and_then(|tool| tool.get_mut("poetry"))
        && poetry.contains_key("name")
    {
        poetry.insert("description".to_owned(), "".into());
        poetry.insert("authors".to_owned(), Value::Array(Vec::new()));
    }
    let own_name = name_of(&sent);
    let mut needed =
        text::items(lock.get("package")).iter().flat_map(|one| text::entries(one.get("dependencies")));
    if !needed.any(|(name, _)| package_name(name) == own_name) {
        super::package::leave_out_version(&mut sent);
    }
    let name = joined(&base, "pyproject.toml");
    let whole = sent.to_string();
    outline.put(name.clone(), &whole);
    // The hash by which Poetry knows a stale lock file covers the logins in URLs.
    if outline.files.get(&name).and_then(Content::text).as_ref() != Some(&whole) {
        outline.with_logins.insert(name, whole);
    }
    Ok(())
}

/// Whether `poetry install` installs a package of the lock file.
fn is_selected(package: &Value, table: &Table, outline: &Outline) -> bool {
    let selection = &outline.recipe.selection;
    let name = package_name(package.get("name").and_then(Value::as_str).unwrap_or_default());
    let is_optional = package.get("optional").and_then(Value::as_bool) == Some(true);
    let mut own_groups = Vec::from_iter(text::strings(package.get("groups")));
    // Before version 2.1, a lock file does not name them.
    if own_groups.is_empty() {
        for (group, details) in text::entries(text::get(table, "tool.poetry.group")) {
            if text::entries(details.get("dependencies")).any(|(other, _)| package_name(other) == name) {
                own_groups.push(group);
            }
        }
    }
    let is_wanted = |group: &&str| *group == "main" || selection.groups.iter().any(|name| name == group);
    (own_groups.is_empty() || own_groups.iter().any(is_wanted))
        && (!is_optional || !selection.extras.is_empty())
}

fn name_of(table: &Table) -> String {
    let name = ["project.name", "tool.poetry.name"].iter().find_map(|key| text::get(table, key)?.as_str());
    package_name(name.unwrap_or_default())
}

/// The environment that Poetry keeps outside of the project in this directory.
pub(crate) fn environment_of(directory: &Path) -> Option<PathBuf> {
    const MAX_NAME_CHARACTERS: usize = 42;
    const HASH_CHARACTERS: usize = 8;
    if !directory.join("poetry.lock").is_file() {
        return None;
    }
    let name = name_of(&text::table(&directory.join("pyproject.toml")).ok()?);
    let name = if name.is_empty() { "non-package-mode" } else { &name };
    let digest = Digest::of(directory.as_os_str().as_encoded_bytes());
    let hash = base64::engine::general_purpose::URL_SAFE.encode(digest.0);
    let stem = format!("{name:.MAX_NAME_CHARACTERS$}-{hash:.HASH_CHARACTERS$}");
    let all = User::of_process().poetry_environments();
    // `poetry env use` records its choice.
    let chosen = text::optional_table(&all.join("envs.toml")).ok()?;
    if let Some(minor) = chosen.get(&stem).and_then(|choice| choice.get("minor")?.as_str()) {
        return Some(all.join(format!("{stem}-py{minor}")));
    }
    let entries = all.read_dir().ok()?.flatten();
    let own = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&stem));
    let newest = own.max_by_key(|entry| entry.metadata().and_then(|facts| facts.modified()).ok());
    newest.map(|entry| entry.path())
}

/// The groups that are not optional, and the selected ones.
pub(crate) fn groups(table: &Table, selected: &[String]) -> Vec<String> {
    let settings = text::get(table, "tool.poetry.group");
    let named = text::entries(settings).chain(text::entries(table.get("dependency-groups")));
    let legacy = text::get(table, "tool.poetry.dev-dependencies").map(|_| "dev");
    let is_optional =
        |name: &str| settings.and_then(|all| all.get(name)?.get("optional")?.as_bool()) == Some(true);
    let wants_all = selected.iter().any(|name| name == "*");
    let usual =
        named.map(|(name, _)| name.as_str()).chain(legacy).filter(|name| wants_all || !is_optional(name));
    let all = usual.chain(selected.iter().map(String::as_str)).filter(|name| *name != "*");
    std::collections::BTreeSet::from_iter(all).into_iter().map(str::to_owned).collect()
}

/// Many applications have no package, and are installed with `--no-root`.
fn has_package(directory: &Path, table: &Table) -> bool {
    let module = name_of(table).replace('-', "_");
    let places =
        [module.clone(), format!("{module}.py"), format!("src/{module}"), format!("src/{module}.py")];
    text::get(table, "tool.poetry.package-mode") != Some(&Value::Boolean(false))
        && table.contains_key("build-system")
        && (text::get(table, "tool.poetry.packages").is_some()
            || places.iter().any(|place| directory.join(place).exists()))
}

/// Poetry's range of Pythons as PEP 440 writes it. Of several alternatives, the last one is taken.
fn standard_range(range: &str) -> Option<String> {
    let last = range.rsplit('|').next()?;
    let tight = ["> ", "< ", "= "].iter().fold(last.to_owned(), |text, sign| text.replace(sign, sign.trim()));
    let bounds = tight.split([',', ' ']).filter(|bound| !["", "*"].contains(bound)).map(|bound| {
        let version = bound.trim_start_matches(['^', '~']);
        let first = |count| Vec::from_iter(version.split('.').take(count)).join(".");
        match bound.as_bytes() {
            [b'^', ..] => format!(">={version},=={}.*", first(1)),
            [b'~', b'0'..=b'9', ..] => format!(">={version},=={}.*", first(2)),
            // A bare `3.11` is meant for all of its releases.
            [b'0'..=b'9', ..] if version == first(2) && !version.ends_with('*') => format!("=={version}.*"),
            [b'0'..=b'9', ..] => format!("=={version}"),
            _ => bound.to_owned(),
        }
    });
    Some(Vec::from_iter(bounds).join(",")).filter(|range| !range.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standard_range_translates_the_forms_of_poetry() {
        for (range, standard) in [
            ("^3.8", ">=3.8,==3.*"),
            ("~3.10.2", ">=3.10.2,==3.10.*"),
            ("~=3.9", "~=3.9"),
            ("~2.7 || >= 3.6 <3.12", ">=3.6,<3.12"),
            ("3.11", "==3.11.*"),
            ("3.11.*", "==3.11.*"),
            ("*", ""),
        ] {
            assert_eq!(standard_range(range).unwrap_or_default(), standard);
        }
    }
}
