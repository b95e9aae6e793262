//! The binary of an earlier revision, built beside this one, and the suite that upgrades a cluster of it.

use std::path::PathBuf;
use std::process::Command;

use crate::process::{cargo, root, run, run_suite};
use crate::profile::{DIST, dist_arguments};

/// The version and the commit of the last release. A rolling upgrade starts from no earlier one.
pub const LAST_RELEASE: &str = "0.5.0";
const LAST_RELEASE_COMMIT: &str = "b14e5f33";
/// Number of digits that identify a revision.
const REVISION_DIGITS: usize = 12;
/// Benchmarks enable more features of dependencies. A release binary without them would be a second build of most
/// crates, so every revision is built with them.
pub const WITH_BENCHMARKS: [&str; 2] = ["--bench", "network"];

fn git() -> Command {
    let mut command = Command::new("git");
    command.current_dir(root());
    command
}

/// The whole name of a revision, or of the last release's version.
pub fn resolve(revision: &str) -> Result<String, String> {
    let revision = if revision == LAST_RELEASE { LAST_RELEASE_COMMIT } else { revision };
    let asked = git()
        .args(["rev-parse", "--verify", "--quiet", "--end-of-options"])
        .arg(format!("{revision}^{{commit}}"))
        .output();
    let answer = asked.map_err(|error| format!("git does not run: {error}"))?;
    if !answer.status.success() {
        return Err(format!("git knows no revision {revision}"));
    }
    Ok(String::from_utf8_lossy(&answer.stdout).trim().to_owned())
}

/// Builds the `grey` of a revision in a profile, unless it exists already, and returns its path. Keeps the build
/// directory, so that the next revision needs little more than our crates.
fn build(revision: &str, profile: &str) -> Result<PathBuf, String> {
    let place = root().join("target/upgrade");
    let short = revision.get(..REVISION_DIGITS).unwrap_or(revision);
    let (source, built) = (place.join(format!("source-{short}")), place.join("build"));
    let folder = if profile == "dev" { "debug" } else { profile };
    let binary = place.join(format!("grey-{folder}-{short}"));
    if binary.exists() {
        return Ok(binary);
    }
    // Remove the leftovers of an interrupted run.
    let _ = std::fs::remove_dir_all(&source);
    run(git().args(["worktree", "prune"]))?;
    run(git().args(["worktree", "add", "--detach"]).args([source.as_os_str(), revision.as_ref()]))?;
    let mut command = cargo();
    command.args(["build", "--locked", "-p", "grey", "--bin", "grey", "--profile", profile]);
    if profile == "dev" {
        // A revision may ask for optimised dependencies, which take most of the build and change nothing here.
        command.args(["--config", "profile.dev.package.\"*\".opt-level=0"]);
    } else {
        command.args(WITH_BENCHMARKS).args(dist_arguments()?);
    }
    let compiled = run(command.current_dir(&source).env("CARGO_TARGET_DIR", &built));
    let kept = compiled.and_then(|()| {
        // Copy under another name first, so that a file with the final name is complete.
        let part = binary.with_extension("part");
        std::fs::copy(built.join(folder).join("grey"), &part)
            .and_then(|_| std::fs::rename(&part, &binary))
            .map_err(|error| format!("{} cannot be written: {error}", binary.display()))
    });
    run(git().args(["worktree", "remove", "--force"]).arg(&source))?;
    kept.map(|()| binary)
}

/// The binary of a revision in the profile `dist`.
pub fn build_release(revision: &str) -> Result<PathBuf, String> {
    build(&resolve(revision)?, DIST)
}

/// The debug binary of a revision.
pub fn build_debug(revision: &str) -> Result<PathBuf, String> {
    build(&resolve(revision)?, "dev")
}

/// Upgrades a cluster from a revision's binary to this one's.
pub fn run_from(revision: &str) -> Result<(), String> {
    let binary = build_debug(revision)?;
    eprintln!("upgrading from {revision}");
    run_suite("upgrade", "test", &[("GREY_UPGRADE_FROM", &binary.to_string_lossy())])
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::process::read_text;

    #[test]
    fn last_release_is_the_last_recorded_one() {
        let listed = read_text(&root().join("tests/compat/releases.json")).unwrap();
        let releases: Vec<Value> = serde_json::from_str(&listed).unwrap();
        let last = releases.last().unwrap();
        assert_eq!(last["version"], LAST_RELEASE);
        assert_eq!(last["commit"], LAST_RELEASE_COMMIT);
    }
}
