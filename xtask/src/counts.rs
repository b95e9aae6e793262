//! Counts that stand for the time of builds and tests, against their limits. Times are too noisy to be limits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::process::{cargo, read_text, results, root, text_of};
use crate::product::{is_product, test_items};

const LIMITS: &str = ".ci/counts.toml";

fn product_lines() -> Result<usize, String> {
    let mut git = Command::new("git");
    git.args(["ls-files", "--cached", "--others", "--exclude-standard", "*.rs"]).current_dir(root());
    let mut lines = 0;
    for file in text_of(&mut git)?.lines().map(Path::new) {
        // The index still has a file that was deleted.
        if root().join(file).exists() && is_product(&root(), file) {
            let source = read_text(&root().join(file))?;
            lines += source.lines().count() - test_items(&source).into_iter().flatten().count();
        }
    }
    Ok(lines)
}

/// Also those that `cargo test` leaves out.
fn test_programs() -> Result<usize, String> {
    let text = text_of(cargo().args(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&text).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let targets = packages.filter_map(|package| package["targets"].as_array()).flatten();
    Ok(targets.filter(|target| target["test"] == true || target["kind"][0] == "test").count())
}

/// The servers of the last run of a stage of `.ci/run`; `None` if it has not run here.
fn servers(stage: &str) -> Option<usize> {
    let list = read_text(&results().join(format!("servers-{stage}"))).ok()?;
    Some(list.lines().collect::<BTreeSet<_>>().len())
}

/// A line for each count, and the names of those above their limit.
fn judge<'a>(counts: &[(&'a str, usize)], limits: &str) -> Result<(String, Vec<&'a str>), String> {
    let limits: BTreeMap<String, usize> =
        toml::from_str(limits).map_err(|error| format!("{LIMITS}: {error}"))?;
    let mut table = String::new();
    let mut exceeded = Vec::new();
    for &(name, count) in counts {
        let limit = *limits.get(name).ok_or_else(|| format!("{LIMITS} has no limit for `{name}`"))?;
        table.push_str(&format!("{name:18} {count:>7} of {limit:>7}\n"));
        exceeded.extend((count > limit).then_some(name));
    }
    Ok((table, exceeded))
}

pub fn check() -> Result<(), String> {
    let mut counts = vec![("product_lines", product_lines()?), ("test_programs", test_programs()?)];
    counts.extend(servers("test").map(|count| ("servers_of_test", count)));
    counts.extend(servers("system").map(|count| ("servers_of_system", count)));
    let (table, exceeded) = judge(&counts, &read_text(&root().join(LIMITS))?)?;
    print!("{table}");
    if exceeded.is_empty() {
        return Ok(());
    }
    Err(format!(
        "above the limit: {}. Remove something, or raise the number in {LIMITS} in a commit that says why",
        exceeded.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_may_reach_its_limit_and_needs_one() {
        let limits = "lines = 10\nprograms = 3";
        assert_eq!(judge(&[("lines", 10), ("programs", 4)], limits).unwrap().1, ["programs"]);
        assert!(judge(&[("servers", 0)], limits).unwrap_err().contains("no limit for `servers`"));
    }
}
