//! Projects with the build backends of PyPI, compared with `uv run` in a plain copy.

use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::package_index::uv;
use grey_testkit::{Home, Ran, grey_binary, require};

fn compare(cases: &[&str]) {
    let Some(uv) = uv().filter(|_| require("git") && require("cc")) else { return };
    let home = Home::new();
    for case in cases {
        let mut script =
            home.command_of(Path::new("bash"), &["-c", include_str!("backends.sh"), "backends", case]);
        let ran = Ran::of(script.env("grey", grey_binary()).env("uv", &uv).output().unwrap());
        assert_eq!(ran.status, 0, "{case}\n{}{}", ran.text, ran.errors);
    }
}

#[test]
fn pure_projects_run_as_with_uv() {
    compare(&["setuptools", "hatchling", "flit", "poetry"]);
}

#[test]
fn versions_follow_the_tags_of_git() {
    compare(&["setuptools-scm", "hatch-vcs", "dunamai", "pdm"]);
}

#[test]
fn extensions_follow_their_sources() {
    compare(&["extension", "cython", "scikit-build", "meson"]);
}
