//! Carries the versions that one build has chosen to another, which may have other isolation or run on another cluster.

use std::path::Path;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::files;
use super::pixi::CONDA_WORKSPACE;
use super::prefix::Package;
use crate::error::EnvironmentError;
use crate::recipe::{Kind, Recipe};
use crate::step::RESOLUTION_FILE;
use crate::text;
use crate::tools::{BuildTask, read_json, write};

#[derive(Serialize, Deserialize)]
enum Resolution {
    /// The lock file that the tool has written, below the project's root.
    Lock {
        path: String,
        content: String,
        /// The versions for the section `pip` of an `environment.yml`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pins: Vec<String>,
    },
    /// Requirements files and scripts have no lock file. Their versions may not exist for another platform.
    Versions {
        platform: String,
        pins: Vec<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        commits: Vec<Commit>,
    },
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
pub(super) fn restore(task: &BuildTask, root: &Path, python: &str) -> Result<Vec<String>, EnvironmentError> {
    let file = task.inputs.join(RESOLUTION_FILE);
    match file.exists().then(|| read_json(&file)).transpose()? {
        Some(Resolution::Lock { path, content, pins }) => write(&root.join(path), content).map(|()| pins),
        Some(Resolution::Versions { platform: earlier, pins, commits }) => {
            for file in files::texts_below(root)?.iter().filter(|_| !commits.is_empty()) {
                write(file, commits.iter().fold(text::read(file)?, |text, commit| commit.pin(&text)))?;
            }
            Ok(if earlier == platform(python) { pins } else { Vec::new() })
        }
        None => Ok(Vec::new()),
    }
}

/// Writes the output. `root` is the project as the tool has left it.
pub(super) fn record(
    task: &BuildTask,
    recipe: &Recipe,
    root: &Path,
    python: &str,
    resolved: &[&Package],
) -> Result<(), EnvironmentError> {
    let out = task.out.join(RESOLUTION_FILE);
    if resolved.is_empty() {
        return write(&out, "");
    }
    let nearest = |name: &str| {
        let mut paths = Path::new(&recipe.directory).ancestors().map(|directory| directory.join(name));
        paths.find(|path| root.join(path).is_file()).map(|path| path.display().to_string())
    };
    let lock = recipe.lock.clone().or_else(|| match recipe.kind {
        Kind::Uv => nearest("uv.lock"),
        Kind::Pixi => nearest("pixi.lock"),
        Kind::Conda => Some(format!("{CONDA_WORKSPACE}/pixi.lock")),
        Kind::Requirements | Kind::Script | Kind::Poetry | Kind::Pylock => None,
    });
    let from_index = resolved.iter().filter(|package| !package.is_conda);
    let mut pins = from_index.map(|package| format!("{}=={}", package.name, package.version)).collect();
    let resolution = match lock {
        Some(path) => {
            if recipe.kind != Kind::Conda {
                pins = Vec::new();
            }
            Resolution::Lock { content: text::read(&root.join(&path))?, path, pins }
        }
        None => {
            let commits = resolved.iter().filter_map(|package| package.commit.clone()).collect();
            Resolution::Versions { platform: platform(python), pins, commits }
        }
    };
    write(&out, text::json(&resolution)?)
}

/// Adds constraints to the build's copy of a script, because `uv sync` has no flag for them.
pub(super) fn constrain_script(file: &Path, pins: Vec<String>) -> Result<(), EnvironmentError> {
    if pins.is_empty() {
        return Ok(());
    }
    let mut metadata = crate::source::script::metadata(file)?;
    let settings = ["tool", "uv"]
        .into_iter()
        .try_fold(&mut metadata, |table, key| table.entry(key).or_insert(Table::new().into()).as_table_mut());
    let list =
        settings.map(|table| table.entry("constraint-dependencies").or_insert(Value::Array(Vec::new())));
    // Uv refuses other types by itself.
    if let Some(Value::Array(list)) = list {
        list.extend(pins.into_iter().map(Value::from));
    }
    write(file, crate::source::script::with_only(&metadata))
}
