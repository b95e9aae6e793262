//! Finds the files that can be the source of a project's packages, and ranks them.

use std::path::{Path, PathBuf};

use toml::Table;

use super::{Kind, Source, canonical, conda, fit, package, pixi, root_of, script};
use crate::error::EnvironmentError;
use crate::installed::Installed;
use crate::{released, text};

/// Files that say more exactly which packages a project has come first.
const RANKED: [&str; 11] = [
    "uv.lock",
    "pixi.lock",
    "poetry.lock",
    "conda-lock.yml",
    "pylock.toml",
    "requirements.lock",
    "requirements.txt",
    "pixi.toml",
    // These get a refusal, because `pyproject.toml` alone would give other versions.
    "pdm.lock",
    "Pipfile.lock",
    "pyproject.toml",
];
pub(super) const CONDA_FILES: [&str; 2] = ["environment.yml", "environment.yaml"];
/// Files that count only if the user has installed them.
const VARIANTS: [&str; 4] =
    ["*requirements*.txt", "requirements/*.txt", "environment*.y*ml", "*/environment.y*ml"];
/// The words in the paths of files that serve a demonstration or the documentation.
const SIDE_WORDS: &str = "binder demo demos doc docs documentation example examples rtd tutorial tutorials";

/// The question for the source of a task.
#[derive(Clone, Copy)]
pub struct Search<'a> {
    /// The search goes upwards from here.
    pub directory: &'a Path,
    /// By default, it is the Git work tree, or else the directory.
    pub root: Option<&'a Path>,
    pub command: &'a [String],
    /// Whether a script with inline metadata is a source.
    pub takes_script: bool,
    /// Whether only lock files and requirements files count.
    pub needs_lock: bool,
    /// Whether the environment of the user's shell chooses among the files, as it does for a command.
    pub follows_shell: bool,
}

impl<'a> Search<'a> {
    /// The search that depends on nothing but the files of a project.
    pub fn new(directory: &'a Path, root: Option<&'a Path>, command: &'a [String]) -> Search<'a> {
        Search { directory, root, command, takes_script: true, needs_lock: false, follows_shell: false }
    }

    /// The script of the command if it has inline metadata, or else the best file of the nearest directory with any.
    pub fn run(&self) -> Result<Option<Source>, EnvironmentError> {
        let directory = canonical(self.directory)?;
        let root = root_of(&directory, self.root)?;
        let script =
            script::of_command(self.command).and_then(|name| directory.join(name).canonicalize().ok());
        if let Some(file) = script
            && self.takes_script
            && file.starts_with(&root)
            && script::has_metadata(&file)
        {
            return Ok(Some(Source { kind: Kind::Script, file, root, additions: Default::default() }));
        }
        if released::apply() {
            let file = super::released::search::nearest(&directory, &root)?;
            let source = file.map(|file| Source::at(&file, Some(&root))).transpose()?;
            return Ok(source.filter(|one| !self.needs_lock || (one.is_locked() && one.kind != Kind::Pylock)));
        }
        for above in directory.ancestors().take_while(|above| above.starts_with(&root)) {
            let files = ranked(above, &root)?;
            if !files.is_empty() || above == root {
                return self.choose(above, &files, &root);
            }
        }
        Ok(None)
    }

    fn choose(
        &self,
        directory: &Path,
        files: &[PathBuf],
        root: &Path,
    ) -> Result<Option<Source>, EnvironmentError> {
        let mut sources = Vec::new();
        let mut refusal = None;
        for file in files {
            match Source::at(file, Some(root)) {
                Ok(source) if self.needs_lock && !source.is_locked() => {}
                Ok(source) => sources.push(source),
                Err(error) if sources.is_empty() && refusal.is_none() => refusal = Some(error),
                Err(_) => {}
            }
        }
        let launcher = Launcher::of(self.command);
        let launched = sources.iter().find(|source| Some(source.kind) == launcher.kind);
        let usual = launched.or(sources.first());
        let active = if self.follows_shell { Installed::active(directory) } else { None };
        let mut chosen = usual.cloned();
        if let Some(active) = &active {
            let mut others = sources.clone();
            others.extend(variants(directory).iter().filter_map(|file| Source::at(file, Some(root)).ok()));
            chosen = fit::best(launched, usual, &others, active);
        }
        if let Some(error) = refusal
            && chosen.as_ref().is_none_or(|source| source.is_package())
        {
            return Err(error);
        }
        if launched.is_some()
            && let Some(source) = &mut chosen
        {
            source.additions.extras.extend(launcher.extras);
            source.additions.groups.extend(launcher.groups);
        }
        Ok(chosen)
    }
}

impl Source {
    /// Adds the project itself and its optional packages, as far as the user has installed them.
    pub fn following_shell(self) -> Source {
        let active = Installed::active(self.home());
        active.and_then(|active| fit::best(Some(&self), Some(&self), &[], &active)).unwrap_or(self)
    }

    /// Whether it is a lock file or a requirements file. The member of a workspace has a lock file above it.
    pub fn is_locked(&self) -> bool {
        let mut above = self.file.ancestors().take_while(|directory| directory.starts_with(&self.root));
        let is_manifest = self.is_package()
            || self.file.ends_with("pixi.toml")
            || (self.kind == Kind::Conda && !conda::is_lock(&self.file));
        !is_manifest || above.any(|directory| directory.join("uv.lock").is_file())
    }
}

/// The sources of a directory, the best one first.
pub(super) fn ranked(directory: &Path, root: &Path) -> Result<Vec<PathBuf>, EnvironmentError> {
    let has = |name: &str| directory.join(name).is_file();
    let has_own_lock = has("uv.lock") || has("pixi.lock");
    if !has_own_lock && package::workspace_of(directory, root)?.is_some() {
        return Ok(vec![directory.join("pyproject.toml")]);
    }
    let is_below =
        |lock: &str| directory.ancestors().any(|above| above.starts_with(root) && above.join(lock).is_file());
    // `uv run` and `pixi run` also pass over files such as `docs/requirements.txt`.
    if !has_own_lock
        && !has("pyproject.toml")
        && !has("pixi.toml")
        && (is_below("uv.lock") || is_below("pixi.lock"))
    {
        return Ok(Vec::new());
    }
    let table = package::pyproject(directory, root)?;
    // Pixi also passes over the packages below its manifest.
    let in_pixi = is_below("pixi.lock");
    let is_manifest = pixi::is_manifest(&table) || (table.contains_key("project") && !in_pixi);
    let mut names = Vec::from_iter(RANKED.into_iter().chain(CONDA_FILES).filter(|name| has(name)));
    names.retain(|name| match *name {
        // A manifest belongs to its lock file, or only configures tools.
        "pyproject.toml" => is_manifest && !has_own_lock,
        "pixi.toml" => !has("pixi.lock"),
        _ => true,
    });
    // A `uv run` in a project of another tool leaves a lock file without packages.
    if names.len() > 1 && names[0] == "uv.lock" && has_no_packages(&directory.join("uv.lock")) {
        names.rotate_left(1);
    }
    let includes_requirements = |name: &&str| {
        CONDA_FILES.contains(name)
            && text::read_for_search(&directory.join(name))
                .is_ok_and(|text| text.contains("requirements.txt"))
    };
    if names.first() == Some(&"requirements.txt") {
        names.sort_by_key(|name| !includes_requirements(name));
    }
    if !table.contains_key("project") && !in_pixi {
        names.extend(package_file(directory, &table));
    }
    Ok(names.into_iter().map(|name| directory.join(name)).collect())
}

fn has_no_packages(lock: &Path) -> bool {
    const MAX_EMPTY_BYTES: u64 = 1_000;
    let is_small = lock.metadata().is_ok_and(|facts| facts.len() < MAX_EMPTY_BYTES);
    is_small && text::read(lock).is_ok_and(|text| !text.contains("dependencies"))
}

/// The file by which pip would install a directory. `table` is its `pyproject.toml`.
pub(super) fn package_file(directory: &Path, table: &Table) -> Option<&'static str> {
    let says = |name: &str, word: &str| {
        text::read_for_search(&directory.join(name)).is_ok_and(|text| text.contains(word))
    };
    // People also give the name `setup.py` to scripts that prepare their data.
    if says("setup.py", "setuptools") || says("setup.py", "distutils") {
        return Some("setup.py");
    }
    // Many a `setup.cfg` only configures tools.
    if !table.is_empty() && says("setup.cfg", "[options]") {
        return Some("setup.cfg");
    }
    let is_of_poetry = text::get(table, "tool.poetry.name").is_some() && table.contains_key("build-system");
    (is_of_poetry && !directory.join("poetry.lock").is_file()).then_some("pyproject.toml")
}

/// The other lists of packages that belong to a directory.
pub(super) fn variants(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(VARIANTS.iter().flat_map(|pattern| package::matches(directory, pattern)));
    files.retain(|file| file.is_file() && !is_beside_the_work(file, directory));
    files
}

/// Whether a file below a directory serves a demonstration or the documentation.
pub(super) fn is_beside_the_work(file: &Path, directory: &Path) -> bool {
    let path = file.strip_prefix(directory).unwrap_or(file).to_string_lossy().to_ascii_lowercase();
    let mut words = path.split(|one: char| !one.is_ascii_alphabetic());
    words.any(|word| SIDE_WORDS.split(' ').any(|known| known == word))
}

/// The things that a command such as `uv run --extra test pytest` says about its packages.
#[derive(Default)]
struct Launcher {
    kind: Option<Kind>,
    extras: Vec<String>,
    groups: Vec<String>,
}

impl Launcher {
    fn of(command: &[String]) -> Launcher {
        let [program, subcommand, rest @ ..] = command else { return Launcher::default() };
        let kind = match program.as_str() {
            _ if subcommand != "run" => return Launcher::default(),
            "uv" => Kind::Uv,
            "poetry" => Kind::Poetry,
            "pixi" => Kind::Pixi,
            "conda" | "mamba" | "micromamba" => Kind::Conda,
            _ => return Launcher::default(),
        };
        let mut launcher = Launcher { kind: Some(kind), ..Launcher::default() };
        let mut words = rest.iter().map(String::as_str);
        while let Some(word) = words.next().filter(|word| word.starts_with('-') && *word != "--") {
            let (option, attached) =
                word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            let mut value = || attached.or_else(|| words.next()).map(str::to_owned);
            match (kind, option) {
                (Kind::Uv, "--extra") => launcher.extras.extend(value()),
                (Kind::Uv, "--group") | (Kind::Pixi, "-e" | "--environment") => {
                    launcher.groups.extend(value())
                }
                (Kind::Uv, "--all-extras") => launcher.extras.push("*".to_owned()),
                (Kind::Uv, "--all-groups") => launcher.groups.push("*".to_owned()),
                _ => {}
            }
        }
        launcher
    }
}
