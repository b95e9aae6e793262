//! The choice among a project's files of dependencies, which `grey init` writes down.

use std::path::{Path, PathBuf};

use super::{Kind, Source, package, requirements};
use crate::installed::Installed;
use crate::text;

/// Files that say more exactly which packages a project has come first.
const RANKED: [&str; 12] = [
    "uv.lock",
    "pixi.lock",
    "poetry.lock",
    "pylock.toml",
    "requirements.lock",
    "pdm.lock",
    "Pipfile.lock",
    "requirements.txt",
    "pixi.toml",
    "environment.yml",
    "environment.yaml",
    "pyproject.toml",
];
/// The files of projects that have none of those.
const PATTERNS: [&str; 5] =
    ["pylock.*.toml", "requirements*.txt", "*/requirements.txt", "requirements/*.txt", "*/environment.y*ml"];

/// The environment that suits a project best.
#[derive(Debug, Default)]
pub struct Survey {
    /// Its file.
    pub source: Option<Source>,
    /// The other files, by their paths in the project. They include those that Grey cannot build.
    pub others: Vec<String>,
    /// The version of Python in the user's environment, unless a file already chooses one.
    pub python: Option<String>,
    /// Whether that version is unknown, because Poetry keeps its environment elsewhere.
    pub lacks_poetry_python: bool,
    /// Whether the project is a workspace with members.
    pub has_members: bool,
    /// Whether its file adds an index, among which pip and uv choose differently.
    pub has_extra_index: bool,
}

impl Survey {
    /// Looks at the project whose real path is `root`.
    pub fn of(root: &Path) -> Survey {
        let table = package::pyproject(root, root).unwrap_or_default();
        let names_packages = table.contains_key("project")
            || super::pixi::is_manifest(&table)
            || text::get(&table, "tool.uv.workspace").is_some();
        let mut files =
            Vec::from_iter(RANKED.iter().map(|name| root.join(name)).filter(|file| file.is_file()));
        // A manifest belongs to its lock file, or only configures tools.
        let is_locked = files.first().is_some_and(|file| is_lock(file));
        files.retain(|file| !(file.ends_with("pyproject.toml") && (is_locked || !names_packages)));
        files.retain(|file| !(file.ends_with("pixi.toml") && root.join("pixi.lock").is_file()));
        if files.is_empty() {
            let found = PATTERNS.iter().flat_map(|pattern| package::matches(root, pattern));
            let is_of_docs = |file: &PathBuf| {
                file.parent().is_some_and(|above| above.ends_with("docs") || above.ends_with("doc"))
            };
            files.extend(found.filter(|file| !is_of_docs(file)));
        }
        let active = Installed::active(root);
        let is_of_conda = |file: &PathBuf| file.file_stem().is_some_and(|stem| stem == "environment");
        let includes_pip =
            |file: &PathBuf| text::read_for_search(file).is_ok_and(|text| text.contains("requirements.txt"));
        let uses_conda = active.as_ref().is_some_and(|active| active.prefix.join("conda-meta").is_dir())
            || files.iter().filter(|file| is_of_conda(file)).any(includes_pip);
        if uses_conda && !is_locked {
            files.sort_by_key(|file| !is_of_conda(file));
        }
        let source = files.iter().find_map(|file| Source::at(file, Some(root)).ok());
        let others = files.iter().filter(|file| source.as_ref().is_none_or(|source| source.file != **file));
        let others = others.filter_map(|file| super::outline::inside(root, file).ok()).collect();
        let kind = source.as_ref().map(|source| source.kind);
        let is_open =
            !matches!(kind, None | Some(Kind::Pixi | Kind::Conda)) && !root.join(".python-version").exists();
        // `uv run` ignores an environment that is active elsewhere.
        let used = active
            .filter(|active| is_open && (kind != Some(Kind::Uv) || active.prefix == root.join(".venv")));
        Survey {
            lacks_poetry_python: is_open && used.is_none() && kind == Some(Kind::Poetry),
            python: used.and_then(|used| used.python().map(str::to_owned)),
            has_members: kind == Some(Kind::Uv) && !package::members(root, &table).is_empty(),
            has_extra_index: source
                .as_ref()
                .is_some_and(|source| requirements::has_extra_index(&source.file)),
            source,
            others,
        }
    }
}

fn is_lock(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "lock") || file.ends_with("pylock.toml")
}

impl Source {
    /// The files beside this one that say more exactly which packages the project has.
    pub fn better_files(&self) -> Vec<&'static str> {
        let before = RANKED.into_iter().take_while(|name| !self.file.ends_with(name));
        let is_ranked = RANKED.iter().any(|name| self.file.ends_with(name));
        before.filter(|name| is_ranked && self.file.with_file_name(name).is_file()).collect()
    }
}
