//! Every test is part of a test program, and a test that cannot run says so.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use grey_testkit::{Ran, repository};

fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// The Rust files in a folder and below it, with their texts.
fn sources(folder: &Path) -> Vec<(PathBuf, String)> {
    let below = |path: PathBuf| match path.extension() {
        Some(extension) if extension == "rs" => vec![(path.clone(), fs::read_to_string(path).unwrap())],
        _ => sources(&path),
    };
    entries(folder).into_iter().flat_map(below).collect()
}

fn packages() -> Vec<PathBuf> {
    let mut packages = vec![repository().to_owned(), repository().join("xtask")];
    for group in entries(&repository().join("crates")) {
        packages.extend(entries(&group));
    }
    packages
}

fn manifest(package: &Path) -> toml::Table {
    fs::read_to_string(package.join("Cargo.toml")).unwrap().parse().unwrap()
}

#[test]
fn every_file_of_the_tests_is_a_program_or_a_module() {
    let manifest = manifest(repository());
    let programs = manifest["test"].as_array().unwrap();
    for package in packages() {
        let (folder, is_root) = (package.join("tests"), package == repository());
        let files = sources(&folder);
        for (path, _) in &files {
            let (name, above) = (path.file_stem().unwrap().to_str().unwrap(), path.parent().unwrap());
            let (name, above) = match name {
                "mod" => (above.file_name().unwrap().to_str().unwrap(), above.parent().unwrap()),
                _ => (name, above),
            };
            let is_program = match is_root {
                true => above == folder && programs.iter().any(|test| test["name"].as_str() == Some(name)),
                false => above == folder || name == "main",
            };
            let declares = |(other, text): &(PathBuf, String)| {
                (other.parent() == Some(above) || *other == above.with_extension("rs"))
                    && text.contains(&format!("mod {name};"))
            };
            assert!(
                is_program || files.iter().any(declares),
                "{} never runs: add `mod {name};` to its program, such as tests/e2e.rs",
                path.display()
            );
        }
    }
}

#[test]
fn libraries_with_disabled_test_programs_have_no_such_tests() {
    for package in packages() {
        let manifest = manifest(&package);
        let is_off = |key| manifest.get("lib").and_then(|lib| lib.get(key)?.as_bool()) == Some(false);
        for (path, text) in sources(&package.join("src")) {
            let advice =
                |key| format!("{} has tests: remove `{key} = false` from Cargo.toml", path.display());
            assert!(!(is_off("test") && text.contains("test]")), "{}", advice("test"));
            let lines = text.lines().filter_map(|line| {
                let line = line.trim_start();
                line.strip_prefix("/// ```").or(line.strip_prefix("//! ```"))
            });
            // Every second fence closes a block.
            let has_example = lines.step_by(2).any(|language| ["", "rust"].contains(&language));
            assert!(!(is_off("doctest") && has_example), "{}", advice("doctest"));
        }
    }
}

#[test]
fn tests_share_code_through_the_test_kit() {
    let attribute = ["#[", "path ="].concat();
    for folder in packages().iter().flat_map(|package| [package.join("tests"), package.join("benches")]) {
        for (path, text) in sources(&folder) {
            assert!(!text.contains(&attribute), "{}: move shared code to grey-testkit", path.display());
        }
    }
}

/// Runs `.ci/require` on a kind of machine, or on a user's.
fn required(machine: Option<&str>, arguments: &[&str]) -> Ran {
    let mut script = Command::new(repository().join(".ci/require"));
    script.args(arguments).env_remove("GREY_TEST_MACHINE").env_remove("GITHUB_ACTIONS");
    Ran::of(script.envs(machine.map(|kind| ("GREY_TEST_MACHINE", kind))).output().unwrap())
}

#[test]
fn require_tells_a_user_which_test_does_not_run_and_what_to_install() {
    let ran = required(None, &["swtpm_setup", "tpm::offer", "not found"]);
    assert_eq!(ran.status, 77, "{ran:?}");
    for text in ["NOT RUN", "tpm::offer", "not found", "swtpm-tools"] {
        assert!(ran.errors.contains(text), "{ran:?}");
    }
}

#[test]
fn require_fails_in_ci_unless_the_kind_of_machine_is_excused() {
    for (machine, capability, status) in [("user", "root", 77), ("user", "swtpm", 1), ("root", "root", 1)] {
        let ran = required(Some(machine), &[capability, "a test", "not found"]);
        assert_eq!(ran.status, status, "{machine} without {capability}: {ran:?}");
    }
}

#[test]
fn require_probes_the_machine_and_refuses_an_unknown_capability() {
    // The toolchain links with it.
    let present = required(Some("root"), &["cc", "a test"]);
    assert_eq!((present.status, present.errors.as_str()), (0, ""));
    let status = if rustix::process::geteuid().is_root() { 0 } else { 77 };
    assert_eq!(required(None, &["root", "a test"]).status, status);
    let unknown = required(None, &["swtmp", "a test"]);
    assert!(unknown.status == 2 && unknown.text.contains("swtmp"), "{unknown:?}");
}
