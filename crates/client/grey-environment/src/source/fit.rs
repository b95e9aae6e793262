//! Compares sources with the environment that works for the user, so that a command gets the same packages.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::str::FromStr;

use pep440_rs::{Version, VersionSpecifiers};
use toml::{Table, Value};

use super::search::package_file;
use super::{Kind, Source, conda, package, parent, requirements};
use crate::hashes::requirements::{Requirement, with_includes};
use crate::installed::Installed;
use crate::text::{self, package_name};

/// The source for a command, with all that the user has installed beside it. `launched` is the one whose tool the command
/// starts, and `usual` the one that counts without an environment.
pub(super) fn best(
    launched: Option<&Source>,
    usual: Option<&Source>,
    sources: &[Source],
    active: &Installed,
) -> Option<Source> {
    let fit = Fit { active, packages: active.packages() };
    let is_forced = launched.is_some_and(|source| source.kind != Kind::Conda);
    let matching = if is_forced { None } else { fit.of_conda(sources).or_else(|| fit.of_python(sources)) };
    let mut source = matching.or(usual)?.clone();
    fit.add_installed(&mut source, sources);
    source.additions.follows_shell = Some(&source) != usual;
    Some(source)
}

/// Whether an installed version meets a requirement such as `name[extra]>=1,<2`.
pub(crate) fn allows(requirement: &str, version: &str) -> bool {
    let without_extras = requirement.rsplit(']').next().unwrap_or(requirement);
    let Some(start) = without_extras.find(['<', '>', '=', '!', '~']) else { return true };
    let specifiers = VersionSpecifiers::from_str(without_extras[start..].trim_end_matches([')', ' ']));
    match (specifiers, Version::from_str(version)) {
        (Ok(specifiers), Ok(version)) => specifiers.contains(&version),
        // A URL, or a range in Poetry's own spelling.
        _ => true,
    }
}

struct Fit<'a> {
    active: &'a Installed,
    packages: BTreeMap<String, String>,
}

impl Fit<'_> {
    /// The file from which the user's environment of conda or pixi comes.
    fn of_conda<'s>(&self, sources: &'s [Source]) -> Option<&'s Source> {
        if self.active.is_pixi() {
            return sources.iter().find(|source| source.kind == Kind::Pixi);
        }
        if !self.active.is_conda() {
            return None;
        }
        let installed = self.active.conda_packages();
        let files = sources.iter().filter(|source| source.kind == Kind::Conda);
        let fitting = files.filter_map(|source| Some((conda::fit(&source.file, &installed)?, source)));
        // Of equal ones, `max_by_key` takes the last.
        fitting.rev().max_by_key(|(count, _)| *count).map(|(_, source)| source)
    }

    /// The first source whose packages the user has.
    fn of_python<'s>(&self, sources: &'s [Source]) -> Option<&'s Source> {
        // Lock files are large, and a single source needs no comparison.
        if sources.len() == 1 && sources[0].is_locked() && sources[0].kind != Kind::Requirements {
            return None;
        }
        sources.iter().find(|source| match source.kind {
            _ if source.is_package() && !source.is_locked() => self.has_package(source),
            Kind::Uv | Kind::Poetry | Kind::Pylock => self.has_lock(&source.file),
            Kind::Requirements => self.has_all(&listed_in(source)),
            Kind::Script | Kind::Pixi | Kind::Conda => false,
        })
    }

    fn has_package(&self, source: &Source) -> bool {
        let table = package::pyproject(parent(&source.file), &source.root).unwrap_or_default();
        self.active.metadata_of(parent(&source.file)).is_some() || self.has_all(&dependencies(&table))
    }

    /// Whether the user has some packages of a lock file, and none in another version.
    fn has_lock(&self, file: &Path) -> bool {
        let lock = text::table(file).unwrap_or_default();
        let mut is_equal = BTreeMap::new();
        for package in ["package", "packages"].iter().flat_map(|key| text::items(lock.get(*key))) {
            let field = |key| package.get(key).and_then(Value::as_str);
            let name = package_name(field("name").unwrap_or_default());
            if let Some(installed) = self.packages.get(&name) {
                // A lock file can have a version for each Python.
                *is_equal.entry(name).or_insert(false) |= field("version") == Some(installed);
            }
        }
        !is_equal.is_empty() && is_equal.into_values().all(|is_equal| is_equal)
    }

    /// Whether the user has all requirements, and there is at least one. Those with a marker may be for other systems.
    fn has_all(&self, requirements: &[String]) -> bool {
        let mut has_any = false;
        for requirement in requirements.iter().map(|line| Requirement::parse(line)) {
            let name = package_name(&requirement.text);
            // Paths and URLs do not tell the names of their packages.
            if name.is_empty() || requirement.text.contains('/') {
                continue;
            }
            let is_met = self.packages.get(&name).is_some_and(|version| allows(&requirement.text, version));
            if !is_met && requirement.marker.is_none() {
                return false;
            }
            has_any |= is_met;
        }
        has_any
    }

    /// Adds the project itself, and its extras, groups and further files, as far as the user has installed them.
    fn add_installed(&self, source: &mut Source, sources: &[Source]) {
        let directory = match source.kind {
            Kind::Requirements => requirements::directory_of(source),
            _ => parent(&source.file),
        };
        let directory = directory.to_owned();
        let table = package::pyproject(&directory, &source.root).unwrap_or_default();
        let metadata = self.active.metadata_of(&directory);
        let is_installable = table.contains_key("project") || package_file(&directory, &table).is_some();
        let mut additions = source.additions.clone();
        match source.kind {
            Kind::Requirements | Kind::Conda | Kind::Pylock => {
                additions.has_project = metadata.is_some() && is_installable && !source.is_package();
            }
            // Unlike pip, uv installs a project only if it names its build system.
            Kind::Uv => additions.has_project = metadata.is_some() && !package::is_package(&table, false),
            Kind::Poetry | Kind::Pixi | Kind::Script => {}
        }
        let has_extras = match source.kind {
            Kind::Uv | Kind::Poetry => true,
            Kind::Requirements => additions.has_project || source.is_package(),
            Kind::Conda => additions.has_project && !source.is_locked(),
            Kind::Pylock | Kind::Pixi | Kind::Script => false,
        };
        if has_extras {
            let usual = [dependencies(&table), required_by(metadata.as_deref(), None)].concat();
            additions.extras = self.installed_among(extras(&table, metadata.as_deref()), &usual, &table);
        }
        let groups = self.installed_among(groups(&table), &dependencies(&table), &table);
        match source.kind {
            Kind::Uv | Kind::Poetry => {
                additions.groups = groups;
                additions.groups.retain(|name| !is_default_group(&table, name, source.kind));
            }
            Kind::Requirements => {
                let mut all = self::groups(&table);
                additions.requirements = groups.iter().flat_map(|name| all.remove(name)).flatten().collect();
                additions.requirements.extend(self.further_files(source, &directory, sources));
            }
            _ => {}
        }
        source.additions = additions;
    }

    /// The lines that include the other requirements files whose packages the user has.
    fn further_files(&self, source: &Source, directory: &Path, sources: &[Source]) -> Vec<String> {
        let mut known = BTreeSet::from_iter(listed_in(source).iter().map(|line| package_name(line)));
        let mut lines = Vec::new();
        for other in sources.iter().filter(|other| other.kind == Kind::Requirements && !other.is_package()) {
            let listed = listed_in(other);
            let Ok(path) = other.file.strip_prefix(directory) else { continue };
            let count = known.len();
            if self.has_all(&listed) {
                known.extend(listed.iter().map(|line| package_name(line)));
            }
            if known.len() > count {
                lines.push(format!("-r {}", String::from_utf8_lossy(&grey_files::portable(path))));
            }
        }
        lines
    }

    /// The names of the optional lists that the user has installed, and that add a package to the usual ones.
    fn installed_among(&self, lists: Lists, usual: &[String], table: &Table) -> Vec<String> {
        let usual = BTreeSet::from_iter(usual.iter().map(|line| package_name(line)));
        let own_name =
            package_name(text::get(table, "project.name").and_then(Value::as_str).unwrap_or_default());
        let alternatives = alternatives(table);
        let mut names = Vec::new();
        for (name, mut list) in lists {
            // A list can name the project itself, with other extras.
            list.retain(|line| package_name(line) != own_name);
            let is_new = |line: &String| {
                let package = package_name(line);
                !usual.contains(&package) && self.packages.contains_key(&package)
            };
            let is_alternative = alternatives.contains(&package_name(&name))
                || list.iter().any(|line| alternatives.contains(&package_name(line)));
            if !is_alternative && list.iter().any(is_new) && self.has_all(&list) {
                names.push(name);
            }
        }
        names
    }
}

/// Requirements by the name of their extra or group.
type Lists = BTreeMap<String, Vec<String>>;

/// The requirements in a file, and in those that it includes.
fn listed_in(source: &Source) -> Vec<String> {
    if source.is_package() {
        return Vec::new();
    }
    let read = |path: &str| {
        let file = source.root.join(path).canonicalize().ok()?;
        file.starts_with(&source.root).then(|| text::read(&file).ok())?
    };
    let name = super::outline::inside(&source.root, &source.file).unwrap_or_default();
    let mut lines = Vec::new();
    for file in with_includes(name, &read).into_iter().filter(|file| !file.is_constraints) {
        for Requirement { text, marker, .. } in file.requirements {
            lines.push(marker.map_or(text.clone(), |marker| format!("{text} ; {marker}")));
        }
    }
    lines
}

fn owned(value: Option<&Value>) -> Vec<String> {
    text::strings(value).map(str::to_owned).collect()
}

fn dependencies(table: &Table) -> Vec<String> {
    let mut all = owned(text::get(table, "project.dependencies"));
    for (name, details) in text::entries(text::get(table, "tool.poetry.dependencies")) {
        if name != "python" && details.get("optional").is_none() {
            all.push(name.clone());
        }
    }
    all
}

/// The requirements in core metadata that belong to an extra, or with `None` to none.
fn required_by(metadata: Option<&str>, extra: Option<&str>) -> Vec<String> {
    let mut found = Vec::new();
    for line in metadata.unwrap_or_default().lines().filter_map(|line| line.strip_prefix("Requires-Dist: ")) {
        let (requirement, marker) = line.split_once(';').unwrap_or((line, ""));
        let (other_marker, name) = match marker.split_once("extra == ") {
            Some((before, rest)) => (before.trim(), rest.split(['"', '\'']).nth(1)),
            None => (marker, None),
        };
        if name == extra {
            found.push(if other_marker.is_empty() { requirement.to_owned() } else { line.to_owned() });
        }
    }
    found
}

fn extras(table: &Table, metadata: Option<&str>) -> Lists {
    let mut lists = Lists::new();
    for key in ["project.optional-dependencies", "tool.poetry.extras"] {
        lists.extend(
            text::entries(text::get(table, key)).map(|(name, list)| (name.clone(), owned(Some(list)))),
        );
    }
    // Only the installed package tells those of a `setup.py`.
    if lists.is_empty() {
        for name in
            metadata.unwrap_or_default().lines().filter_map(|line| line.strip_prefix("Provides-Extra: "))
        {
            lists.insert(name.to_owned(), required_by(metadata, Some(name)));
        }
    }
    lists
}

fn groups(table: &Table) -> Lists {
    let standard = text::entries(table.get("dependency-groups"));
    let mut lists = Lists::from_iter(standard.map(|(name, list)| (name.clone(), owned(Some(list)))));
    for (name, group) in text::entries(text::get(table, "tool.poetry.group")) {
        let packages = text::entries(group.get("dependencies")).map(|(package, _)| package.clone());
        lists.entry(name.clone()).or_default().extend(packages);
    }
    lists
}

fn is_default_group(table: &Table, name: &str, kind: Kind) -> bool {
    match text::get(table, "tool.uv.default-groups") {
        _ if kind == Kind::Poetry => super::poetry::groups(table, &[]).iter().any(|usual| usual == name),
        None => name == "dev",
        Some(Value::String(_)) => true,
        list => text::strings(list).any(|usual| usual == name),
    }
}

/// The extras and groups that exclude each other, and the packages that Poetry takes from one of several sources. The
/// names of installed packages do not tell which of them the user has.
fn alternatives(table: &Table) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for set in text::items(text::get(table, "tool.uv.conflicts")) {
        for member in text::items(Some(set)) {
            names.extend(text::strings(member.get("extra").or(member.get("group"))).map(package_name));
        }
    }
    for (name, details) in text::entries(text::get(table, "tool.poetry.dependencies")) {
        if details.as_array().is_some_and(|choices| choices.iter().any(|one| one.get("source").is_some())) {
            names.insert(package_name(name));
        }
    }
    names
}
