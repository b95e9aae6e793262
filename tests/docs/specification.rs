//! The page about the specification names only things that exist, and has a row for each part of the pipelines.

use std::fs;

use grey_testkit::manual::read;
use grey_testkit::repository;
use serde_json::Value;

const PAGE: &str = "docs/specification.md";
/// The numbers of suites and of tests that the specification names.
const SPECIFIED_SUITES: usize = 6;
const SPECIFIED_TESTS: usize = 50;

/// The parts of a text that are between backticks.
fn spans(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// The spans of each table row whose first cell is a span.
fn rows(page: &str) -> Vec<Vec<&str>> {
    page.lines().filter(|line| line.starts_with("| `")).map(spans).collect()
}

fn jobs(workflow: &str) -> Value {
    let document: Value =
        serde_saphyr::from_str(&read(&format!(".github/workflows/{workflow}.yml"))).unwrap();
    document["jobs"].clone()
}

/// Paths of the files in a folder that have an extension.
fn paths(folder: &str, extension: &str) -> Vec<String> {
    let entries = fs::read_dir(repository().join(folder)).unwrap();
    let all = entries.map(|entry| format!("{folder}/{}", entry.unwrap().file_name().display()));
    all.filter(|path| path.ends_with(extension)).collect()
}

#[test]
fn every_path_exists() {
    let page = read(PAGE);
    let words = spans(&page).into_iter().flat_map(str::split_whitespace);
    let named: Vec<&str> = words.filter(|word| word.contains('/')).collect();
    assert!(named.len() > 20, "only {named:?} were found");
    for path in named {
        assert!(repository().join(path).exists(), "{PAGE} names {path}, which does not exist");
    }
}

#[test]
fn every_specified_test_is_in_the_file_of_its_suite() {
    let page = read(PAGE);
    let mut suites = rows(&page);
    suites.retain(|row| row[0].starts_with("tests/"));
    assert_eq!(suites.len(), SPECIFIED_SUITES);
    let mut count = 0;
    for row in suites {
        let source = read(row[0]);
        let mut names: Vec<&str> = row.iter().copied().filter(|span| span.starts_with("test_")).collect();
        names.sort_unstable();
        names.dedup();
        for name in &names {
            assert!(source.contains(&format!("#[test]\nfn {name}()")), "{} has no test {name}", row[0]);
        }
        count += names.len();
    }
    assert_eq!(count, SPECIFIED_TESTS);
}

#[test]
fn every_model_has_a_row_and_defines_its_properties() {
    let page = read(PAGE);
    let rows = rows(&page);
    for path in paths("specs", ".tla") {
        let row = rows.iter().find(|row| row[0] == path).unwrap_or_else(|| panic!("{PAGE} lacks {path}"));
        let model = read(&path);
        for property in &row[1..] {
            assert!(model.contains(&format!("\n{property} ==")), "{path} does not define {property}");
        }
    }
}

#[test]
fn every_workflow_and_deployment_stage_has_a_row() {
    let page = read(PAGE);
    let rows = rows(&page);
    let mut wanted = paths(".github/workflows", ".yml");
    wanted.extend(jobs("deploy").as_object().unwrap().keys().cloned());
    // `notify` only reports the failures of the others.
    for name in wanted.iter().filter(|name| !name.contains("notify")) {
        assert!(rows.iter().any(|row| row[0] == name.as_str()), "{PAGE} has no row for {name}");
    }
}

#[test]
fn every_scan_and_threshold_has_its_command() {
    let page = read(PAGE);
    for (start, names) in [
        ("cargo xtask security --only ", jobs("security")["scan"]["strategy"]["matrix"]["scan"].clone()),
        ("cargo xtask bench --check ", jobs("benchmark")["check"]["strategy"]["matrix"]["figure"].clone()),
    ] {
        let mut listed: Vec<&str> = spans(&page).iter().filter_map(|span| span.strip_prefix(start)).collect();
        let mut run: Vec<&str> = names.as_array().unwrap().iter().filter_map(Value::as_str).collect();
        listed.sort_unstable();
        run.sort_unstable();
        assert_eq!(listed, run, "{PAGE} and the workflow differ in `{start}`");
    }
}

#[test]
fn every_command_names_a_known_program_and_known_options() {
    let page = read(PAGE);
    let usage = read("xtask/src/main.rs");
    for command in spans(&page) {
        if let Some(name) = command.strip_prefix("cargo test --test ") {
            assert!(repository().join(format!("tests/{name}.rs")).exists(), "`{command}` has no program");
        }
        let Some(arguments) = command.strip_prefix("cargo xtask ") else { continue };
        let start = format!("cargo xtask {}", arguments.split(' ').next().unwrap());
        let options: Vec<&str> = arguments.split(' ').filter(|word| word.starts_with("--")).collect();
        let fits = |line: &str| line.contains(&start) && options.iter().all(|option| line.contains(option));
        assert!(usage.lines().any(fits), "the usage of xtask lacks `{command}`");
    }
}
