//! Projects of Poetry. Its own export chooses the packages on the worker.

use std::path::Path;

use toml::{Table, Value};

use super::outline::{LocalPackage, Outline, joined};
use super::package::pyproject;
use crate::error::EnvironmentError;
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
    let settings = text::optional_table(&directory.join("poetry.toml"))?;
    for key in ["installer.no-binary", "installer.only-binary", "installer.build-config-settings"] {
        outline
            .warnings
            .extend(text::get(&settings, key).map(|_| format!("the build ignores `{key}` in poetry.toml")));
    }
    outline.recipe.selection.groups = groups(&table, &outline.recipe.selection.groups);

    for package in text::items(lock.get("package")) {
        let field = |key| package.get("source")?.get(key)?.as_str();
        let (Some("directory" | "file"), Some(path)) = (field("type"), field("url")) else { continue };
        if let Some(local) = outline.add_path(directory, path)? {
            let editable = package.get("develop").and_then(Value::as_bool) == Some(true);
            outline.installed.push(LocalPackage { path: outline.name(&local)?, editable });
        }
    }
    if has_package(directory, &pyproject(directory, &outline.root)?) {
        outline.installed.push(LocalPackage { path: base.clone(), editable: true });
    }
    let versions = text::get(&lock, "metadata.python-versions").and_then(Value::as_str);
    outline.choose_python(directory, &Vec::from_iter(versions.and_then(standard_range)));
    outline.recipe.directory = base;
    Ok(())
}

/// The groups that are not optional, and the selected ones.
fn groups(table: &Table, selected: &[String]) -> Vec<String> {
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
    let name = ["project.name", "tool.poetry.name"].iter().find_map(|key| text::get(table, key)?.as_str());
    let module = package_name(name.unwrap_or_default()).replace('-', "_");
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
