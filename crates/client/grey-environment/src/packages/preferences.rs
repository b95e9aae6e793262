//! Lets the versions that the user has installed settle the choices that a source leaves open. Unlike constraints, they
//! yield to a requirement that the user has changed since.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use toml::{Table, Value};

use crate::error::EnvironmentError;
use crate::installed::Versions;
use crate::pip_syntax::lines;
use crate::step::PREFERENCES_FILE;
use crate::text;
use crate::tools::{BuildTask, read_json, write};

/// A search among conda's versions stops after this many solutions.
const MAX_SOLUTIONS: usize = 60;

/// The versions that the client has sent.
pub(super) fn read(task: &BuildTask) -> Result<Versions, EnvironmentError> {
    let file = task.inputs.join(PREFERENCES_FILE);
    let mut versions: Versions = if file.exists() { read_json(&file)? } else { Versions::default() };
    // A verdict ignores this input, so it must not reach a tool as an option or a URL.
    let is_plain = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
            && text.chars().all(|one| one.is_ascii_alphanumeric() || "._-+!".contains(one))
    };
    for packages in [&mut versions.python, &mut versions.conda] {
        packages.retain(|name, version| is_plain(name) && is_plain(version));
    }
    Ok(versions)
}

pub(super) fn pins(versions: &BTreeMap<String, String>) -> Vec<String> {
    versions.iter().map(|(name, version)| format!("{name}=={version}")).collect()
}

/// The versions that `uv pip compile` can keep. It prefers those in the file that it writes.
pub(super) fn kept_by_uv(
    task: &BuildTask,
    versions: &BTreeMap<String, String>,
    mut compile: Command,
) -> Result<Vec<String>, EnvironmentError> {
    if versions.is_empty() {
        return Ok(Vec::new());
    }
    let file = task.scratch.join("preferred.txt");
    let mut preferred = pins(versions);
    write(&file, preferred.join("\n"))?;
    task.output(
        compile.args(["--no-header", "--no-annotate", "--no-universal", "--output-file"]).arg(&file),
    )?;
    let chosen = lines(&text::read(&file)?);
    preferred.retain(|pin| chosen.iter().any(|line| line.split(' ').next() == Some(pin)));
    Ok(preferred)
}

/// Writes a stale `uv.lock`, whose versions `uv lock` then prefers.
pub(super) fn seed_uv_lock(file: &Path, versions: &BTreeMap<String, String>) -> Result<(), EnvironmentError> {
    let mut packages = Vec::new();
    for (name, version) in versions {
        let mut package = toml::toml! { source = { registry = "https://pypi.org/simple" } };
        package.insert("name".to_owned(), name.as_str().into());
        package.insert("version".to_owned(), version.as_str().into());
        packages.push(Value::Table(package));
    }
    let mut lock: Table = toml::toml! {
        version = 1
        requires-python = ">=3"
    };
    lock.insert("package".to_owned(), packages.into());
    write(file, lock.to_string())
}

/// The pins that can hold together, with earlier ones first. `solves` tries a set of them.
pub(super) fn kept_by_search(
    pins: &[String],
    mut solves: impl FnMut(&[String]) -> Result<bool, EnvironmentError>,
) -> Result<Vec<String>, EnvironmentError> {
    let mut kept = Vec::new();
    let mut untried = vec![pins];
    for _ in 0..MAX_SOLUTIONS {
        let Some(part) = untried.pop() else { break };
        let more = [&kept, part].concat();
        if solves(&more)? {
            kept = more;
        } else if part.len() == pins.len() && !solves(&[])? {
            // The source itself has no solution, which its installation reports.
            break;
        } else if part.len() > 1 {
            let (first, second) = part.split_at(part.len() / 2);
            untried.extend([second, first]);
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_drops_only_the_pins_that_conflict_and_prefers_earlier_ones() {
        let pins = Vec::from_iter((0..200).map(|number| number.to_string()));
        let has = |tried: &[String], pin: &str| tried.iter().any(|one| one == pin);
        let solves = |tried: &[String]| Ok(!(has(tried, "7") || has(tried, "20") && has(tried, "150")));
        let kept = kept_by_search(&pins, solves).unwrap();
        assert_eq!(Vec::from_iter(pins.iter().filter(|pin| !kept.contains(pin))), ["7", "150"]);
    }
}
