//! Writes the defaults of a project.

use std::io::{ErrorKind, Write};
use std::path::Path;

use grey_environment::{Search, Survey};
use grey_taskfile::{DEFAULTS_FILE, ProjectDefaults};

use crate::error::Error;
use crate::files::atomic_file::write_whole;

pub const DOWNLOAD_CACHE: &str =
    "download_cache = true   # workers keep ~/.cache, where models are downloaded";

pub const BEST_MATCH: &str = "index_strategy = \"unsafe-best-match\"  # as pip, take the newest version on any index; \
                              anybody can then publish a package under a private name";

/// The lines of the defaults that give tasks the project's environment.
pub fn environment_lines(root: &Path, survey: &Survey) -> Vec<String> {
    let found = Search::new(root, Some(root), &[]).run().ok().flatten();
    let file = survey
        .source
        .as_ref()
        .filter(|source| found.as_ref().is_none_or(|found| found.file != source.file))
        .and_then(|source| source.file.strip_prefix(root).ok());
    let name = file.map_or("auto".into(), |file| file.to_string_lossy().replace('\\', "/"));
    let line = |key: &str, value: serde_json::Value, effect: &str| {
        format!("{:22}  # {effect}", format!("{key} = {value}"))
    };
    let has_packages = survey.source.is_some() || !survey.others.is_empty();
    let lines = [
        has_packages.then(|| line("environment", name.into(), "the file with Python's packages")),
        survey
            .python
            .clone()
            .map(|version| line("python", version.into(), "the version in your environment")),
        survey.has_members.then(|| line("all_packages", true.into(), "all members of the workspace")),
    ];
    lines.into_iter().flatten().collect()
}

/// Writes the defaults with these lines about the environment. Returns false if the file exists.
pub fn create_defaults(root: &Path, environment: &[String]) -> Result<bool, Error> {
    let environment =
        if environment.is_empty() { "# environment = \"auto\"".to_owned() } else { environment.join("\n") };
    let text = format!(
        "# Defaults for `grey run`, `shell`, `map` and `submit` in this directory and below. Flags win.
version = 2

[defaults]
project = \".\"           # the files that Git shows; .greyignore changes that
{environment}
{DOWNLOAD_CACHE}
# extras = [\"test\"]
# cpu = 4
# memory = \"8GiB\"
# gpu = 1
"
    );
    let file = root.join(DEFAULTS_FILE);
    match std::fs::File::create_new(&file).and_then(|mut new| new.write_all(text.as_bytes())) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(Error::io("write", file.display(), &error)),
    }
}

/// Inserts text into the defaults. Each choice is the start of a line and a text, and the first one that the file has
/// counts. The text follows that line, or replaces it if both start alike. Returns false if the file does not allow it.
fn insert(root: &Path, choices: &[(&str, String)]) -> Result<bool, Error> {
    let file = root.join(DEFAULTS_FILE);
    let Ok(old) = std::fs::read_to_string(&file) else { return Ok(false) };
    let mut lines: Vec<String> = old.lines().map(str::to_owned).collect();
    let found = choices.iter().find_map(|(start, text)| {
        lines.iter().position(|line| line.trim_start().starts_with(start)).map(|at| (at, start, text))
    });
    let Some((at, start, text)) = found else { return Ok(false) };
    match lines.get_mut(at) {
        Some(line) if text.starts_with(start) => line.clone_from(text),
        _ => lines.insert(at + 1, text.clone()),
    }
    let end = if old.contains("\r\n") { "\r\n" } else { "\n" };
    write_whole(&file, (lines.join(end) + end).as_bytes())?;
    let is_valid = ProjectDefaults::read(root, root).is_ok();
    if !is_valid {
        write_whole(&file, old.as_bytes())?;
    }
    Ok(is_valid)
}

/// Sets a key in the table `defaults`. Returns whether it could.
pub fn add_default(root: &Path, line: &str) -> Result<bool, Error> {
    let key = line.split_inclusive('=').next().unwrap_or(line);
    insert(root, &[key, "[defaults]"].map(|start| (start, line.to_owned())))
}
