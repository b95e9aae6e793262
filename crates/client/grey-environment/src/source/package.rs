//! The packages in a project's own directories.
//!
//! The build of the first layer gets a stub for each: its metadata, with a build backend that makes an empty wheel.
//! So uv and pixi check the lock file and choose dependencies as they always do, but see no code.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use grey_io::pattern::{Hidden, Pattern};
use toml::{Table, Value};

use super::outline::{LocalPackage, Outline, inside, joined};
use crate::error::EnvironmentError;
use crate::recipe::UNKNOWN_VERSION;
use crate::step::Content;
use crate::text::{self, package_name};

const DEPENDENCY_KEYS: [&str; 3] = ["dependencies", "optional-dependencies", "requires-python"];

/// The `pyproject.toml` of a directory, or an empty table.
pub(crate) fn pyproject(directory: &Path, root: &Path) -> Result<Table, EnvironmentError> {
    let file = directory.join("pyproject.toml");
    if file.is_file() { inside(root, &file).and_then(|_| text::table(&file)) } else { Ok(Table::new()) }
}

/// The root of the workspace of uv to which a directory belongs.
pub(crate) fn workspace_of(directory: &Path, root: &Path) -> Result<Option<PathBuf>, EnvironmentError> {
    if !directory.join("pyproject.toml").is_file() {
        return Ok(None);
    }
    // A workspace above the root is refused. Without its lock file, the member would get other versions.
    for above in directory.ancestors() {
        let table = text::optional_table(&above.join("pyproject.toml")).unwrap_or_default();
        if text::get(&table, "tool.uv.workspace").is_some() {
            let belongs =
                above == directory || members(above, &table).iter().any(|member| member == directory);
            return belongs.then(|| inside(root, above).map(|_| above.to_owned())).transpose();
        }
    }
    Ok(None)
}

/// The paths that a pattern matches from a directory on. The project's own tool reports a wrong pattern.
pub(super) fn matches(directory: &Path, pattern: &str) -> Vec<PathBuf> {
    let Ok(pattern) = Pattern::new(pattern) else { return Vec::new() };
    let found = pattern.search(directory, Hidden::Matched).unwrap_or_default();
    found.files.union(&found.directories).map(|path| directory.join(path)).collect()
}

/// The directories of a workspace's members.
pub(super) fn members(directory: &Path, table: &Table) -> Vec<PathBuf> {
    let matches = |key: &str| -> BTreeSet<PathBuf> {
        // For uv, a final `**` matches directories.
        let patterns = text::strings(text::get(table, key)).map(|pattern| match pattern.ends_with("**") {
            true => format!("{pattern}/*"),
            false => pattern.to_owned(),
        });
        let paths = patterns.flat_map(|pattern| matches(directory, &pattern));
        paths.filter_map(|path| path.canonicalize().ok()).collect()
    };
    let (all, excluded) = (matches("tool.uv.workspace.members"), matches("tool.uv.workspace.exclude"));
    all.difference(&excluded).filter(|member| member.join("pyproject.toml").is_file()).cloned().collect()
}

/// The extras in a requirement such as `name[one,two]>=1`.
pub(super) fn extras_of(requirement: &str) -> Vec<String> {
    let list = requirement.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
    list.into_iter().flat_map(|(list, _)| list.split(',')).map(package_name).collect()
}

fn is_dynamic(table: &Table) -> bool {
    !table.contains_key("project")
        || text::strings(text::get(table, "project.dynamic")).any(|key| DEPENDENCY_KEYS.contains(&key))
}

/// The parts of a `pyproject.toml` that decide dependencies.
pub(super) fn reduced(table: &Table, is_buildable: bool) -> Table {
    let mut stub = Table::new();
    if let Some(all) = table.get("project") {
        let keys = [&["name", "version"], &DEPENDENCY_KEYS[..]].concat();
        let mut project = text::only(Some(all), &keys);
        let dynamic: Vec<_> = text::strings(all.get("dynamic")).filter(|key| keys.contains(key)).collect();
        project.insert("dynamic".to_owned(), dynamic.into());
        stub.insert("project".to_owned(), project.into());
    }
    stub.extend(
        table.get("dependency-groups").map(|groups| ("dependency-groups".to_owned(), groups.clone())),
    );
    let mut tool = text::only(table.get("tool"), &["uv"]);
    if let Some(Value::Table(uv)) = tool.get_mut("uv") {
        // These are about the project's code, or about the user's own uv.
        uv.retain(|key, _| !["build-backend", "cache-keys", "required-version"].contains(&key));
    }
    stub.insert("tool".to_owned(), tool.into());
    if is_buildable {
        stub.extend(toml::toml! {
            [build-system]
            requires = []
            build-backend = "grey_stub"
            backend-path = ["."]
        });
    }
    stub
}

/// The core metadata of a package whose dependencies are in its `pyproject.toml`.
fn metadata(table: &Table) -> String {
    let field = |key| text::get(table, key).and_then(Value::as_str);
    let mut lines = vec![
        "Metadata-Version: 2.1".to_owned(),
        format!("Name: {}", field("project.name").unwrap_or_default()),
        format!("Version: {}", field("project.version").unwrap_or(UNKNOWN_VERSION)),
    ];
    lines.extend(field("project.requires-python").map(|versions| format!("Requires-Python: {versions}")));
    lines.extend(
        text::strings(text::get(table, "project.dependencies")).map(|one| format!("Requires-Dist: {one}")),
    );
    for (extra, requirements) in text::entries(text::get(table, "project.optional-dependencies")) {
        lines.push(format!("Provides-Extra: {extra}"));
        lines.extend(text::strings(Some(requirements)).map(|one| match one.rsplit_once(';') {
            Some((one, marker)) => format!("Requires-Dist: {one} ; ({marker}) and extra == '{extra}'"),
            None => format!("Requires-Dist: {one} ; extra == '{extra}'"),
        }));
    }
    lines.iter().map(|line| line.replace('\n', " ") + "\n").collect()
}

/// Replaces the version in a `pyproject.toml`.
pub(super) fn leave_out_version(table: &mut Table) {
    let replace = |section: Option<&mut Value>| {
        if let Some(version) = section.and_then(|section| section.get_mut("version")) {
            *version = UNKNOWN_VERSION.into();
        }
    };
    replace(table.get_mut("project"));
    replace(table.get_mut("tool").and_then(|tool| tool.get_mut("poetry")));
}

impl Outline {
    /// Adds the stub of a package, and of all that it names. Returns its path from the root.
    ///
    /// Without a build system, uv builds a package only if `is_dependency`.
    pub(super) fn add_package(
        &mut self,
        directory: &Path,
        is_dependency: bool,
    ) -> Result<String, EnvironmentError> {
        let first = self.name(directory)?;
        let mut pending = vec![(directory.to_owned(), is_dependency)];
        while let Some((directory, is_dependency)) = pending.pop() {
            let path = self.name(&directory)?;
            if self.recipe.stubs.contains_key(&path) || (self.packages.contains_key(&path) && !is_dependency)
            {
                continue;
            }
            let directory = self.root.join(&path);
            let table = pyproject(&directory, &self.root)?;
            if table.is_empty() && !directory.join("setup.py").is_file() {
                return Err(EnvironmentError::invalid(
                    &directory,
                    "expected a pyproject.toml or a setup.py here",
                ));
            }
            let needs_backend = is_package(&table, false) || text::get(&table, "project.dynamic").is_some();
            let is_buildable = is_dependency || (needs_backend && table.contains_key("project"));
            if is_buildable {
                let known = (!is_dynamic(&table)).then(|| self.urls.strip(&metadata(&table)));
                self.recipe.stubs.insert(path.clone(), known);
            }
            self.put(joined(&path, "pyproject.toml"), &reduced(&table, is_buildable).to_string());
            pending.extend(self.add_sources(&directory, &table)?.into_iter().map(|source| (source, true)));
            let related =
                workspace_of(&directory, &self.root)?.into_iter().chain(members(&directory, &table));
            pending.extend(related.map(|directory| (directory, false)));
            self.packages.insert(path, table);
        }
        Ok(first)
    }

    /// Adds the archives and indexes that `[tool.uv]` names, and returns the directories among its sources.
    pub(super) fn add_sources(
        &mut self,
        base: &Path,
        table: &Table,
    ) -> Result<Vec<PathBuf>, EnvironmentError> {
        self.add_indexes(base, text::get(table, "tool.uv"))?;
        let sources =
            text::entries(text::get(table, "tool.uv.sources")).flat_map(|(_, one)| text::items(Some(one)));
        let mut directories = Vec::new();
        for path in sources.filter_map(|source| source.get("path")?.as_str()) {
            directories.extend(self.add_path(base, path)?);
        }
        Ok(directories)
    }

    /// Adds a dependency that is an archive, or returns its directory.
    pub(super) fn add_path(
        &mut self,
        base: &Path,
        written: &str,
    ) -> Result<Option<PathBuf>, EnvironmentError> {
        let path = base.join(written);
        if Path::new(written).has_root() {
            let problem =
                "workers cannot see a dependency at an absolute path; write a relative path or a version";
            return Err(EnvironmentError::invalid(&path, problem));
        }
        if path.is_dir() { Ok(Some(path)) } else { self.add_file(&path).map(|()| None) }
    }

    /// Replaces the version of the package at this path in all that the build gets.
    pub(super) fn leave_out_version(&mut self, path: &str) {
        let name = joined(path, "pyproject.toml");
        let sent = self.files.get(&name).and_then(Content::text);
        let Some(mut table) = sent.and_then(|sent| sent.parse::<Table>().ok()) else { return };
        leave_out_version(&mut table);
        if let Some(Some(known)) = self.recipe.stubs.get_mut(path) {
            *known = metadata(&table);
        }
        self.put(name, &table.to_string());
    }

    /// Notes that a package is installed.
    pub(super) fn mark_installed(&mut self, path: &str, editable: bool) -> Result<(), EnvironmentError> {
        self.add_package(&self.root.join(path), true)?;
        if !self.installed.iter().any(|package| package.path == path) {
            self.installed.push(LocalPackage { path: path.to_owned(), editable });
        }
        Ok(())
    }

    /// The requirements of a known package with these extras.
    pub(super) fn requirements_of(&self, path: &str, extras: &[String]) -> Vec<String> {
        let Some(table) = self.packages.get(path) else { return Vec::new() };
        let optional = text::entries(text::get(table, "project.optional-dependencies"))
            .filter(|(name, _)| {
                extras.iter().any(|extra| extra == "*" || package_name(extra) == package_name(name))
            })
            .flat_map(|(_, list)| text::strings(Some(list)));
        // A package has no other reason to name a source than to depend on it.
        let hidden = text::entries(text::get(table, "tool.uv.sources").filter(|_| is_dynamic(table)));
        let all = text::strings(text::get(table, "project.dependencies")).chain(optional);
        all.chain(hidden.map(|(name, _)| name.as_str())).map(str::to_owned).collect()
    }

    /// Marks the local packages to which these requirements lead. `script` is the directory and metadata of a script.
    pub(super) fn follow(
        &mut self,
        mut pending: Vec<String>,
        script: Option<(&String, &Table)>,
    ) -> Result<(), EnvironmentError> {
        let mut seen = BTreeSet::new();
        while let Some(requirement) = pending.pop() {
            let (name, extras) = (package_name(&requirement), extras_of(&requirement));
            if !seen.insert((name.clone(), extras.clone())) {
                continue;
            }
            let source = script.into_iter().chain(&self.packages).find_map(|(base, table)| {
                let mut sources = text::entries(text::get(table, "tool.uv.sources"));
                let (_, source) = sources.find(|(key, _)| package_name(key) == name)?;
                Some((base, text::items(Some(source)).first()?))
            });
            let flag = |key: &str| source.and_then(|(_, source)| source.get(key)?.as_bool());
            let at_path = source.and_then(|(base, source)| {
                self.name(&self.root.join(base).join(source.get("path")?.as_str()?)).ok()
            });
            let found = self.packages.iter().find(|(path, table)| match &at_path {
                Some(wanted) => *path == wanted,
                None => text::strings(text::get(table, "project.name")).any(|own| package_name(own) == name),
            });
            let Some((path, table)) = found else { continue };
            pending.extend(self.requirements_of(path, &extras));
            if flag("package").unwrap_or(is_package(table, source.is_some())) {
                let (path, editable) = (path.clone(), flag("editable").unwrap_or(at_path.is_none()));
                self.mark_installed(&path, editable)?;
            }
        }
        Ok(())
    }

    /// Notes that a requirements file or pixi installs this directory.
    pub(super) fn install(
        &mut self,
        directory: &Path,
        editable: bool,
        extras: &[String],
    ) -> Result<(), EnvironmentError> {
        let path = self.name(directory)?;
        self.mark_installed(&path, editable)?;
        self.follow(self.requirements_of(&path, extras), None)
    }

    /// The `requires-python` of all known packages.
    pub(super) fn required_pythons(&self) -> Vec<String> {
        let all = self
            .packages
            .values()
            .flat_map(|table| text::strings(text::get(table, "project.requires-python")));
        all.map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// Whether uv installs the project itself, and not only its dependencies.
pub(super) fn is_package(table: &Table, is_dependency: bool) -> bool {
    let choice = text::get(table, "tool.uv.package").and_then(Value::as_bool);
    choice.unwrap_or(is_dependency || table.contains_key("build-system"))
}
