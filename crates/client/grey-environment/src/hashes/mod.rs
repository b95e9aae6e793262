//! The hashes that a project's files have for its packages.
//!
//! Without `--require-hashes`, uv silently skips those of constraints, of requirements without an exact version, and of
//! algorithms that it lacks. A build therefore asks for them explicitly. One of 0.5.0 did not, so its reader works out
//! from the files which hashes it has enforced.

pub(crate) mod locks;
mod markers;
pub(crate) mod pixi;
pub(crate) mod requirements;

use markers::Platform;
use requirements::RequirementsFile;
use toml::Table;

use crate::recipe::{Kind, Recipe};
use crate::step::Report;

/// The algorithms that uv accepts with `--require-hashes`. It also knows MD5, for which anybody can make two files.
const STRONG_ALGORITHMS: [&str; 4] = ["sha256", "sha384", "sha512", "blake2b"];

/// Gives the text of a build's file by its path from the project's root.
pub(crate) type ReadFile<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Whether a hash such as `sha256:9f86…` has one of those algorithms.
fn is_strong(hash: &str) -> bool {
    hash.split_once(':').is_some_and(|(algorithm, _)| STRONG_ALGORITHMS.contains(&algorithm))
}

/// Whether two texts name one version, such as `1.0` and `1.0.0`.
fn is_same_version(left: &str, right: &str) -> bool {
    left.trim_end_matches(".0").eq_ignore_ascii_case(right.trim_end_matches(".0"))
}

/// The files that have the hashes of a recipe.
pub(crate) enum Written {
    Requirements {
        files: Vec<RequirementsFile>,
        /// Whether the project's settings of uv may switch off the check.
        may_be_off: bool,
    },
    /// A lock file in TOML, which is empty if the project has none.
    Lock(Table),
    Pixi(Vec<pixi::LockedFile>),
}

impl Written {
    pub(crate) fn of(recipe: &Recipe, read: ReadFile<'_>) -> Written {
        let lock = || recipe.lock.as_deref().and_then(read).unwrap_or_default();
        match recipe.kind {
            Kind::Requirements | Kind::Conda => Written::Requirements {
                files: requirements::of_recipe(recipe, read),
                may_be_off: mentions_verification(&recipe.directory, read),
            },
            Kind::Uv | Kind::Script | Kind::Poetry | Kind::Pylock => {
                Written::Lock(lock().parse().unwrap_or_default())
            }
            Kind::Pixi => Written::Pixi(pixi::files(&lock())),
        }
    }

    /// Whether a recipe has a hash that uv skips by default, whatever the platform.
    pub(crate) fn has_skippable(recipe: &Recipe, read: ReadFile<'_>) -> bool {
        // Other lock files have none, and are too large to parse them again for each run.
        if !matches!(recipe.kind, Kind::Requirements | Kind::Conda | Kind::Pylock) {
            return false;
        }
        match Written::of(recipe, read) {
            Written::Requirements { files, may_be_off } => files.iter().any(|file| {
                file.hashed().any(|requirement| may_be_off || file.is_constraints || !requirement.is_exact())
            }),
            Written::Lock(lock) => locks::has_skippable(&lock),
            Written::Pixi(_) => false,
        }
    }

    /// The packages of a build whose hashes its installer may have skipped, if it was not asked to enforce them.
    pub(crate) fn skipped_by_default(&self, recipe: &Recipe, report: &Report) -> Vec<String> {
        let platform = Platform::of(report.python.as_deref(), &recipe.pythons);
        let mut skipped = Vec::new();
        let mut check = |is_enforced: &dyn Fn(&str, &str) -> bool| {
            let packages = report.installed.iter().filter(|(name, version)| !is_enforced(name, version));
            skipped.extend(packages.map(|(name, version)| format!("{name}=={version}")));
        };
        match self {
            // Such a report counts no package as checked.
            Written::Requirements { .. } if recipe.kind == Kind::Conda => {}
            Written::Requirements { files, may_be_off } => check(&|name, version| {
                !may_be_off && requirements::is_enforced_by_default(files, name, version, &platform)
            }),
            Written::Lock(lock) => check(&|name, version| locks::covers(lock, lock, name, version)),
            // The report lacks the names of conda's packages.
            Written::Pixi(files) => return pixi::without_hash(files),
        }
        skipped
    }
}

/// Whether the settings of uv in a directory, or above it, have `verify-hashes`.
fn mentions_verification(directory: &str, read: ReadFile<'_>) -> bool {
    std::path::Path::new(directory).ancestors().any(|above| {
        let file = |name: &str| read(format!("{}/{name}", above.display()).trim_start_matches('/'));
        ["uv.toml", "pyproject.toml"].into_iter().filter_map(file).any(|text| text.contains("verify-hashes"))
    })
}

#[cfg(test)]
mod tests;
