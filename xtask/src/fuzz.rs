//! Every fuzz target runs for a fixed time, and keeps its inputs.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::pipeline::Pipeline;
use crate::process::{cargo, read, results, root, run, run_logged, write};
use crate::tools::from_crates;

const CARGO_FUZZ_VERSION: &str = "0.13.2";
/// Time in which a target starts and reads its corpus.
const START_LIMIT: Duration = Duration::from_secs(5 * 60);

fn targets() -> Result<Vec<String>, String> {
    let directory = root().join("fuzz/fuzz_targets");
    let entries = fs::read_dir(&directory)
        .map_err(|error| format!("{} cannot be read: {error}", directory.display()))?;
    let name = |path: PathBuf| path.file_stem().map(|name| name.to_string_lossy().into_owned());
    let mut names: Vec<String> = entries.flatten().filter_map(|entry| name(entry.path())).collect();
    names.sort();
    Ok(names)
}

fn cargo_fuzz(subcommand: &str) -> Result<Command, String> {
    let tool = from_crates("cargo-fuzz", CARGO_FUZZ_VERSION)?;
    let path = std::env::var("PATH").unwrap_or_default();
    let mut fuzz = cargo();
    fuzz.env("PATH", format!("{}:{path}", tool.parent().unwrap_or(&tool).display()));
    // Without a sanitizer, the stable toolchain is enough. The workflows cache only `target`.
    fuzz.args(["fuzz", subcommand, "--sanitizer", "none", "--target-dir"]).arg(root().join("target/fuzz"));
    Ok(fuzz)
}

/// Builds one target or all, with the product's versions of dependencies.
fn build(target: Option<&str>) -> Result<(), String> {
    write(&root().join("fuzz/Cargo.lock"), &read(&root().join("Cargo.lock"))?)?;
    run(cargo_fuzz("build")?.args(target))
}

/// Runs a target. New inputs go to `target/fuzz-corpus`, and inputs that break a rule to `target/ci/fuzz`.
fn run_target(name: &str, seconds: u64) -> Result<(), String> {
    let (corpus, found) = (root().join("target/fuzz-corpus").join(name), results().join("fuzz").join(name));
    for directory in [&corpus, &found] {
        fs::create_dir_all(directory)
            .map_err(|error| format!("{} cannot be made: {error}", directory.display()))?;
    }
    let mut fuzz = cargo_fuzz("run")?;
    fuzz.arg(name).arg(&corpus);
    fuzz.arg(root().join("fuzz/corpus").join(name)).arg("--");
    fuzz.args([
        format!("-max_total_time={seconds}"),
        "-timeout=10".to_owned(),
        "-print_final_stats=1".to_owned(),
    ]);
    fuzz.arg(format!("-artifact_prefix={}/", found.display()));
    let limit = Duration::from_secs(2 * seconds) + START_LIMIT;
    run_logged(&mut fuzz, &results().join(format!("logs/fuzz-{name}.log")), limit)
        .map_err(|error| format!("{error}; inputs that broke a rule are in {}", found.display()))
}

/// Fuzzes one target, or each one in turn.
pub fn fuzz(target: Option<&str>, seconds: u64) -> Result<(), String> {
    let all = targets()?;
    let chosen: Vec<&String> =
        all.iter().filter(|name| target.is_none_or(|target| target == *name)).collect();
    if chosen.is_empty() {
        return Err(format!("no such fuzz target; there are {}", all.join(", ")));
    }
    let mut pipeline = Pipeline::new("fuzz");
    pipeline.stage("build", || build(target));
    if pipeline.has_failed() {
        return pipeline.finish();
    }
    for name in chosen {
        pipeline.stage(name, || run_target(name, seconds));
    }
    pipeline.finish()
}
