//! Decides about the entries of a project: those that Git would show belong to it, unless `.greyignore` says otherwise.

use std::path::Path;
use std::rc::Rc;

use crate::error::FilesError;
use crate::git::{Repository, Settings, Tracked, Variables};
use crate::ignore::{Layers, MAX_RULES_BYTES, Rule};
use crate::paths::{names, portable, read_optional};

pub const GIT_IGNORE: &str = ".gitignore";
pub const GREY_IGNORE: &str = ".greyignore";
/// The file with one person's defaults and decisions for a project. It is never sent.
pub const PERSONAL_FILE: &str = "grey-project.local.toml";
/// The start of a line of `.greyignore` which says that tasks do without all that a rule of Git ignores.
pub const LEAVE: &str = "$leave ";
/// The directory among the results for the versions that cannot have their own path.
pub const KEPT: &str = "grey-kept";
/// The directory of a project to which sweeps fetch their results, unless an option names another one.
pub const SWEEP_RESULTS: &str = "grey-results";
/// The directories in [`KEPT`] for the files that a task has written to its home, and beside its working directory.
pub const KEPT_HOME: &str = "home";
pub const KEPT_OUTSIDE: &str = "outside";
/// The entries by which a directory says that a tool can build it again: a virtual environment, a conda environment, or
/// a cache.
pub const REBUILDABLE_MARKS: [&str; 3] = ["pyvenv.cfg", "conda-meta", "CACHEDIR.TAG"];

/// The names of environments and caches that have no mark, and of the litter of editors and systems.
const NEEDLESS: &[&str] = &[
    "__pycache__",
    ".venv",
    ".pixi",
    ".tox",
    ".nox",
    ".hypothesis",
    ".ipynb_checkpoints",
    ".mypy_cache",
    ".pytest_cache",
    ".ruff_cache",
    ".idea",
    ".vscode",
    KEPT,
    GREY_IGNORE,
];
const NEEDLESS_ENDINGS: [&str; 4] = [".pyc", ".egg-info", ".swp", "~"];

/// Whether a file manager writes a file of this name by itself. macOS keeps a file's attributes in `._NAME` on disks and in
/// archives that have no place for them.
pub fn is_of_file_manager(name: &[u8]) -> bool {
    matches!(name, b".DS_Store" | b"Thumbs.db" | b"desktop.ini") || name.starts_with(b"._")
}

/// Whether a path is, or is inside of, a cache, an environment or the litter of an editor or a system.
pub fn has_needless_name(path: &[u8]) -> bool {
    names(path).any(|name| {
        NEEDLESS.iter().any(|needless| needless.as_bytes() == name)
            || NEEDLESS_ENDINGS.iter().any(|ending| name.ends_with(ending.as_bytes()))
            || is_of_file_manager(name)
    })
}

pub fn is_rebuildable(directory: &Path) -> bool {
    REBUILDABLE_MARKS.iter().any(|mark| directory.join(mark).exists())
}

/// Whether a tool has made a directory for itself, so that no task needs an empty copy of it.
pub fn is_of_tool(directory: &Path) -> bool {
    directory.ends_with(KEPT) || directory.ends_with(SWEEP_RESULTS) || is_rebuildable(directory)
}

/// The verdict of the rules about an entry. The entries of a directory inherit it.
#[derive(Debug, Clone, Default)]
pub(crate) enum Standing {
    #[default]
    Shown,
    /// Git ignores it, unless it is tracked. `.greyignore` can still ask for a part of it.
    Ignored(Reason),
    /// `.greyignore` asks for it, so Git has no say about it or anything in it.
    Included,
    /// `.greyignore` leaves it out, with everything in it.
    Excluded(Reason),
}

/// The cause of a missing entry.
#[derive(Debug, Clone)]
pub(crate) enum Reason {
    Rule(Rc<Rule>),
    /// An untracked file that looks like a secret.
    Secret,
    /// A symlink that would bring files from elsewhere.
    Link,
    Other(&'static str),
}

impl core::fmt::Display for Reason {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Reason::Rule(rule) => rule.fmt(formatter),
            Reason::Secret => formatter.write_str("it is untracked, and may have secrets"),
            Reason::Link => formatter.write_str("it leads out of the project"),
            Reason::Other(text) => formatter.write_str(text),
        }
    }
}

/// The rules within one directory. The default has none.
#[derive(Debug, Clone, Default)]
pub(crate) struct Scope {
    git: Layers,
    pub(crate) grey: Layers,
    /// `None` outside of a repository.
    tracked: Option<Rc<Tracked>>,
    ignores_case: bool,
    pub(crate) standing: Standing,
}

impl Scope {
    /// The verdict about an entry of the directory, as if it were untracked.
    pub(crate) fn standing_of(&self, name: &[u8], is_directory: bool) -> Standing {
        match (self.grey.rule_for(name, is_directory), &self.standing) {
            (Some(rule), _) if rule.includes => Standing::Included,
            (Some(rule), _) => Standing::Excluded(Reason::Rule(rule)),
            (None, Standing::Shown) => match self.git.rule_for(name, is_directory) {
                Some(rule) if !rule.includes => Standing::Ignored(Reason::Rule(rule)),
                _ => Standing::Shown,
            },
            (None, inherited) => inherited.clone(),
        }
    }

    /// Whether Git tracks an entry of the directory as a file, a symlink or a submodule.
    pub(crate) fn tracks(&self, name: &[u8], is_directory: bool) -> bool {
        let has = |tracked: &Rc<Tracked>| {
            let mut path = self.git.path_of(name);
            path.extend(is_directory.then_some(b'/'));
            tracked.has(&path)
        };
        self.tracked.as_ref().is_some_and(has)
    }

    /// Whether Git tracks anything below the directory.
    pub(crate) fn has_tracked(&self) -> bool {
        self.tracked.as_ref().is_some_and(|tracked| tracked.has_below(self.git.directory()))
    }

    pub(crate) fn is_in_repository(&self) -> bool {
        self.tracked.is_some()
    }

    /// Whether `.greyignore` may ask for anything below the directory.
    pub(crate) fn may_include(&self) -> bool {
        self.grey.may_include()
    }

    /// The rules within a subdirectory, without its own files.
    pub(crate) fn below(&self, name: &[u8], standing: Standing) -> Scope {
        let (git, grey) = (self.git.below(name), self.grey.below(name));
        Scope { git, grey, tracked: self.tracked.clone(), ignores_case: self.ignores_case, standing }
    }
}

/// Whether the ignore files on the way to a file leave it out. `read` returns the file at a path, if it exists. The caller
/// has no repository, so nothing is tracked.
pub fn is_ignored(path: &[u8], read: impl Fn(&[u8]) -> Option<Vec<u8>>) -> bool {
    let (mut scope, mut names) = (Scope::default(), names(path).peekable());
    while let Some(name) = names.next().filter(|_| !matches!(scope.standing, Standing::Excluded(_))) {
        for (layers, file) in [(&mut scope.git, GIT_IGNORE), (&mut scope.grey, GREY_IGNORE)] {
            layers.add(file, &read(&layers.path_of(file.as_bytes())).unwrap_or_default(), false);
        }
        scope = scope.below(name, scope.standing_of(name, names.peek().is_some()));
    }
    matches!(scope.standing, Standing::Ignored(_) | Standing::Excluded(_))
}

/// Reads the rules of directories from the disk.
pub(crate) struct RuleReader<'a> {
    /// The project, from which messages name files.
    pub(crate) top: &'a Path,
    /// `None` leaves out the rules that a clone does not get: Git's configuration and `info/exclude`.
    pub(crate) private: Option<Variables>,
}

impl RuleReader<'_> {
    fn add(&self, layers: &mut Layers, file: &Path, ignores_case: bool) -> Result<(), FilesError> {
        if let Some(content) = read_optional(file, MAX_RULES_BYTES)? {
            layers.add(
                &file.strip_prefix(self.top).unwrap_or(file).to_string_lossy(),
                &content,
                ignores_case,
            );
        }
        Ok(())
    }

    /// Replaces Git's rules with those at the top of a working tree.
    fn begin(
        &self,
        scope: &mut Scope,
        top: &Path,
        repository: Option<&Repository>,
    ) -> Result<(), FilesError> {
        let settings = self.private.map(|variables| Settings::read(top, repository, variables));
        let Settings { excludes, ignores_case } = settings.transpose()?.unwrap_or_default();
        scope.tracked =
            repository.map(|repository| repository.tracked(ignores_case)).transpose()?.map(Rc::new);
        (scope.git, scope.ignores_case) = (Layers::default(), ignores_case);
        excludes.iter().try_for_each(|file| self.add(&mut scope.git, file, ignores_case))
    }

    fn add_own_files(&self, scope: &mut Scope, directory: &Path) -> Result<(), FilesError> {
        let file = directory.join(GIT_IGNORE);
        // Git does not follow such a symlink.
        if matches!(scope.standing, Standing::Shown)
            && file.symlink_metadata().is_ok_and(|facts| facts.is_file())
        {
            self.add(&mut scope.git, &file, scope.ignores_case)?;
        }
        // Unlike Git's, these rules mean the same on every machine.
        self.add(&mut scope.grey, &directory.join(GREY_IGNORE), false)
    }

    /// Adds the rules of a subdirectory. A repository there has its own rules, unless the outer one tracks files in it.
    pub(crate) fn enter(&self, mut scope: Scope, directory: &Path) -> Result<Scope, FilesError> {
        if matches!(scope.standing, Standing::Shown)
            && !scope.has_tracked()
            && let Some(repository) = Repository::at(directory)
        {
            self.begin(&mut scope, directory, Some(&repository))?;
        }
        self.add_own_files(&mut scope, directory).map(|()| scope)
    }

    /// The rules within a directory that the user has named, with those of the repository around it.
    ///
    /// If that repository ignores the whole directory and tracks nothing in it, Git has no files to show. The user means
    /// the files there, though, so only the rules about those count. The second result is the rule that is passed over.
    pub(crate) fn open(&self, directory: &Path) -> Result<(Scope, Option<Reason>), FilesError> {
        let found = directory.ancestors().find_map(|top| Some((top, Repository::at(top)?)));
        let (top, mut scope) = (found.as_ref().map_or(directory, |(top, _)| top), Scope::default());
        self.begin(&mut scope, top, found.as_ref().map(|(_, repository)| repository))?;
        self.add_own_files(&mut scope, top)?;
        let (mut path, mut ignoring) = (top.to_owned(), None);
        for name in directory.strip_prefix(top).into_iter().flatten() {
            path.push(name);
            let name = portable(Path::new(name));
            ignoring = ignoring.or_else(|| scope.git.rule_for(&name, true).filter(|rule| !rule.includes));
            scope = scope.below(&name, Standing::Shown);
            self.add_own_files(&mut scope, &path)?;
        }
        match ignoring.map(Reason::Rule) {
            Some(reason) if scope.has_tracked() => {
                Ok((Scope { standing: Standing::Ignored(reason), ..scope }, None))
            }
            passed_over => Ok((scope, passed_over)),
        }
    }

    /// The rules within the target of a symlink that leaves the project. Git's rules are those of the place where the
    /// files are, and `.greyignore` sees them at the place of the link.
    pub(crate) fn follow(&self, at_link: Scope, target: &Path) -> Result<Scope, FilesError> {
        let mut scope = match at_link.standing {
            Standing::Shown => Scope { grey: at_link.grey, ..self.open(target)?.0 },
            _ => Scope { tracked: None, ..at_link },
        };
        self.add(&mut scope.grey, &target.join(GREY_IGNORE), false).map(|()| scope)
    }
}
