//! Writes the files that set up a project: its defaults, and the rules of `.greyignore`.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use grey_environment::{Source, Survey};
use grey_files::{GREY_IGNORE, MAX_RULES_BYTES, Purpose, Unsent, Walk, text_of_rules, unsent};
use grey_inputs::read_bounded;
use grey_taskfile::{DEFAULTS_FILE, ProjectDefaults};

use crate::error::Error;
use crate::files::atomic_file::write_whole;

/// The most entries that count for a size.
const MAX_MEASURED: usize = 1_000_000;

pub const LIKE_SHELL: &str =
    "like_shell = true       # Ctrl-C, removed files and modification times as in a shell";
pub const DOWNLOAD_CACHE: &str =
    "download_cache = true   # workers keep ~/.cache, where models are downloaded";

pub const BEST_MATCH: &str = "index_strategy = \"unsafe-best-match\"  # as pip, take the newest version on any index; \
                              anybody can then publish a package under a private name";

/// The lines of the defaults that give tasks the project's environment.
pub fn environment_lines(root: &Path, survey: &Survey) -> Vec<String> {
    let found = Source::find(root, Some(root), &[]).ok().flatten();
    let file = survey
        .source
        .as_ref()
        .filter(|_| survey.source != found)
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
{LIKE_SHELL}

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
        Some(table) if start.ends_with('{') => *table = table.replacen('{', &format!("{{ {text},"), 1),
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

/// Sets a key at the top of the defaults, or in their table `defaults`. Returns whether it could.
pub fn add_default(root: &Path, line: &str, is_in_table: bool) -> Result<bool, Error> {
    let key = line.split_inclusive('=').next().unwrap_or(line);
    insert(
        root,
        &[key, if is_in_table { "[defaults]" } else { "version" }].map(|start| (start, line.to_owned())),
    )
}

/// The entry of `env` that gives tasks a variable. Paths into the project become relative, or a task would read your
/// files instead of its own.
pub fn variable_entry(root: &Path, name: &str, value: &str) -> String {
    let top = root.display().to_string();
    let value = value.replace(&format!("{top}/"), "./");
    let parts = Vec::from_iter(value.split(':').map(|part| if part == top { "." } else { part }));
    format!("{name} = {}", serde_json::Value::from(parts.join(":")))
}

/// Adds an entry to `env` in the defaults. Returns whether it could.
pub fn add_variable(root: &Path, entry: &str) -> Result<bool, Error> {
    let dotted = format!("env.{entry}");
    insert(
        root,
        &[("env = {", entry.to_owned()), ("[defaults.env]", entry.to_owned()), ("[defaults]", dotted)],
    )
}

/// Appends a line to `.greyignore`.
pub fn add_rule(root: &Path, rule: &[u8]) -> Result<(), Error> {
    let file = root.join(GREY_IGNORE);
    let old = if file.exists() { read_bounded(&file, MAX_RULES_BYTES)? } else { Vec::new() };
    let mut text = text_of_rules(&old).into_owned();
    text.extend(text.last().is_some_and(|last| *last != b'\n').then_some(b'\n'));
    write_whole(&file, &[&text, rule, b"\n"].concat())
}

/// The entries that Git ignores and about which `.greyignore` says nothing, each with its size in bytes.
pub fn undecided_entries(root: &Path) -> Result<Vec<(Unsent, u64)>, Error> {
    let walk = Walk { is_confined: true, ..Walk::default() };
    let report = walk.run(root, Purpose::Project, &mut |_| Ok::<(), grey_inputs::Error>(()))?;
    let sized = |one: Unsent| {
        let size_bytes = size_bytes(one.entries.iter().map(|(_, local)| local.clone()).collect());
        (one, size_bytes)
    };
    Ok(unsent(&report, None).into_iter().map(sized).collect())
}

fn size_bytes(mut waiting: Vec<PathBuf>) -> u64 {
    let mut sum = 0_u64;
    for _ in 0..MAX_MEASURED {
        let Some(path) = waiting.pop() else { break };
        match path.symlink_metadata() {
            Ok(facts) if facts.is_dir() => {
                waiting.extend(path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()))
            }
            facts => sum = sum.saturating_add(facts.map_or(0, |facts| facts.len())),
        }
    }
    sum
}

/// Whether an entry is named like a file with secret variables.
pub fn is_env_file(entry: &Unsent) -> bool {
    let name = entry.shown.rsplit('/').next().unwrap_or_default();
    name.ends_with(".env") || name.starts_with(".env.")
}
