//! The size of the product in tokens, and the counts that stand for the time of tests, against their limits. Times are
//! too noisy to be limits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use proc_macro2::{LexError, Spacing, TokenStream, TokenTree};
use serde_json::Value;

use crate::process::{cargo, read_text, results, root, text_of};
use crate::product::{is_product, test_items};

const LIMITS: &str = ".ci/counts.toml";

/// The tokens of the product, by the folder of their group. Unlike lines, they do not reward packed code.
fn product_tokens() -> Result<BTreeMap<String, usize>, String> {
    let mut git = Command::new("git");
    git.args(["ls-files", "--cached", "--others", "--exclude-standard", "*.rs"]).current_dir(root());
    let mut groups = BTreeMap::new();
    for name in text_of(&mut git)?.lines() {
        let file = Path::new(name);
        // The index still has a file that was deleted.
        if !root().join(file).exists() || !is_product(&root(), file) {
            continue;
        }
        let tokens =
            tokens_in(&read_text(&root().join(file))?).map_err(|error| format!("{name}: {error}"))?;
        let group = match name.strip_prefix("crates/").and_then(|below| below.split_once('/')) {
            Some((group, _)) => format!("crates/{group}"),
            None => "src".to_owned(),
        };
        *groups.entry(group).or_default() += tokens;
    }
    Ok(groups)
}

/// The tokens of a source file, without its comments and its tests.
fn tokens_in(source: &str) -> Result<usize, LexError> {
    let tests = test_items(source);
    let mut code = String::new();
    for (number, line) in (1..).zip(source.lines()) {
        // The lexer drops other comments, but turns these into attributes.
        let is_documentation = line.trim_start().starts_with("///") || line.trim_start().starts_with("//!");
        if !is_documentation && !tests.iter().any(|item| item.contains(&number)) {
            code.push_str(line);
            code.push('\n');
        }
    }
    Ok(count(code.parse()?))
}

fn count(tokens: TokenStream) -> usize {
    let mut sum = 0;
    for token in tokens {
        sum += match token {
            TokenTree::Group(group) => 2 + count(group.stream()),
            // An operator such as `->` counts once, by its last character.
            TokenTree::Punct(punctuation) if punctuation.spacing() == Spacing::Joint => 0,
            _ => 1,
        };
    }
    sum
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
    let groups = product_tokens()?;
    println!("{:18} {:>7}", "product_tokens", groups.values().sum::<usize>());
    for (group, tokens) in &groups {
        println!("  {group:16} {tokens:>7}");
    }
    let mut counts = vec![("test_programs", test_programs()?)];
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
    fn tokens_do_not_depend_on_lines_comments_or_tests() {
        let packed = "fn a() -> u8 { 1 }";
        let plain = "//! A file.\n/// One.\nfn a() -> u8 {\n    // Why.\n    1\n}\n#[cfg(test)]\nmod tests {\n    fn b() {}\n}";
        assert_eq!(tokens_in(packed).unwrap(), 9);
        assert_eq!(tokens_in(plain).unwrap(), 9);
    }

    #[test]
    fn count_may_reach_its_limit_and_needs_one() {
        let limits = "tests = 10\nprograms = 3";
        assert_eq!(judge(&[("tests", 10), ("programs", 4)], limits).unwrap().1, ["programs"]);
        assert!(judge(&[("servers", 0)], limits).unwrap_err().contains("no limit for `servers`"));
    }
}
