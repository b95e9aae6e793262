//! Carries the versions that one build has chosen to another, which may have other isolation or run on another cluster.

use std::path::Path;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::files;
use super::prefix::Package;
use crate::error::EnvironmentError;
use crate::recipe::{Kind, Recipe};
use crate::step::{LOCK_FILE, Lock, RESOLUTION_FILE};
use crate::text;
use crate::tools::{BuildTask, read_json, write};

#[derive(Serialize, Deserialize)]
enum Resolution {
    /// The lock file that the tool has written, below the project's root.
    Lock { path: String, content: String },
    /// Requirements files, scripts and `environment.yml` have no lock file. Their versions may not exist for another platform.
    Versions {
        platform: String,
        pins: Vec<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        commits: Vec<Commit>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        conda: Vec<String>,
    },
}

/// The versions of an earlier build.
#[derive(Default)]
pub(super) struct Pins {
    /// As constraints of pip.
    pub python: Vec<String>,
    /// As specifications of conda.
    pub conda: Vec<String>,
}

/// The commit to which a Git URL has led.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Commit {
    repository: String,
    /// The branch or tag in the URL.
    revision: Option<String>,
    pub id: String,
}

impl Commit {
    /// Reads the origin of a package (PEP 610).
    pub(super) fn of(origin: &serde_json::Value) -> Option<Commit> {
        let field = |pointer| Some(origin.pointer(pointer)?.as_str()?.to_owned());
        let revision = field("/vcs_info/requested_revision");
        Some(Commit { repository: field("/url")?, revision, id: field("/vcs_info/commit_id")? })
    }

    /// Writes the commit into the URLs of a text, because a constraint cannot choose one.
    fn pin(&self, text: &str) -> String {
        let revision = self.revision.as_ref().map(|revision| format!("@{revision}")).unwrap_or_default();
        ['#', ' ', '\n', '"', ';'].iter().fold(text.to_owned(), |text, end| {
            let url = format!("git+{}", self.repository);
            text.replace(&format!("{url}{revision}{end}"), &format!("{url}@{}{end}", self.id))
        })
    }
}

fn platform(python: &str) -> String {
    format!("{} {}", std::env::consts::ARCH, Vec::from_iter(python.split('.').take(2)).join("."))
}

/// Puts an earlier lock file in its place, or returns the earlier versions if they are for this Python.
pub(super) fn restore(task: &BuildTask, root: &Path, python: &str) -> Result<Pins, EnvironmentError> {
    let file = task.inputs.join(RESOLUTION_FILE);
    match file.exists().then(|| read_json(&file)).transpose()? {
        Some(Resolution::Lock { path, content }) => {
            write(&root.join(path), content).map(|()| Pins::default())
        }
        Some(Resolution::Versions { platform: earlier, pins, commits, conda }) => {
            for file in files::texts_below(root)?.iter().filter(|_| !commits.is_empty()) {
                write(file, commits.iter().fold(text::read(file)?, |text, commit| commit.pin(&text)))?;
            }
            Ok(if earlier == platform(python) { Pins { python: pins, conda } } else { Pins::default() })
        }
        None => Ok(Pins::default()),
    }
}

/// Writes the output. `root` is the project as the tool has left it, and `conda` has the builds of conda's packages.
pub(super) fn record(
    task: &BuildTask,
    recipe: &Recipe,
    root: &Path,
    python: &str,
    resolved: &[&Package],
    conda: Vec<String>,
) -> Result<(), EnvironmentError> {
    let nearest = |name: &str| {
        let mut paths = Path::new(&recipe.directory).ancestors().map(|directory| directory.join(name));
        paths.find(|path| root.join(path).is_file()).map(|path| path.display().to_string())
    };
    let lock = recipe.lock.clone().or_else(|| match recipe.kind {
        Kind::Uv => nearest("uv.lock"),
        Kind::Pixi => nearest("pixi.lock"),
        Kind::Requirements | Kind::Script | Kind::Poetry | Kind::Pylock | Kind::Conda => None,
    });
    if recipe.lock.is_none()
        && let Some(path) = &lock
    {
        offer_lock(task, path, text::read(&root.join(path))?)?;
    }
    let out = task.out.join(RESOLUTION_FILE);
    if resolved.is_empty() {
        return write(&out, "");
    }
    let resolution = match lock {
        Some(path) => Resolution::Lock { content: text::read(&root.join(&path))?, path },
        None => {
            let from_index = resolved.iter().filter(|package| !package.is_conda);
            let pins = from_index.map(|package| format!("{}=={}", package.name, package.version)).collect();
            let commits = resolved.iter().filter_map(|package| package.commit.clone()).collect();
            Resolution::Versions { platform: platform(python), pins, commits, conda }
        }
    };
    write(&out, text::json(&resolution)?)
}

/// Writes the output for `grey environment lock`. `path` leads to the lock file from the project's root.
pub(super) fn offer_lock(task: &BuildTask, path: &str, content: String) -> Result<(), EnvironmentError> {
    write(&task.out.join(LOCK_FILE), text::json(&Lock { path: path.to_owned(), content })?)
}

/// Adds constraints to a `pyproject.toml` or to the metadata of a script, because `uv sync` has no flag for them.
pub(super) fn constrain(metadata: &mut Table, constraints: Vec<String>) {
    let settings = ["tool", "uv"]
        .into_iter()
        .try_fold(metadata, |table, key| table.entry(key).or_insert(Table::new().into()).as_table_mut());
    let list =
        settings.map(|table| table.entry("constraint-dependencies").or_insert(Value::Array(Vec::new())));
    // Uv refuses other types by itself.
    if let Some(Value::Array(list)) = list {
        list.extend(constraints.into_iter().map(Value::from));
    }
}
