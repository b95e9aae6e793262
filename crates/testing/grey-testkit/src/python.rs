//! Packages of PyPI, which tests install once below the target directory.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use crate::{Ran, missing, require, target_directory};

/// Held during an installation, so that several tests share one.
static TURN: Mutex<()> = Mutex::new(());

/// Runs Python with the packages of a directory.
pub fn python(packages: &Path) -> Command {
    let mut command = Command::new("python3");
    command
        .env("PYTHONPATH", packages)
        .env("PYTHONPYCACHEPREFIX", packages.join("bytecode"))
        .env_remove("PYTHONDONTWRITEBYTECODE")
        .stdin(Stdio::null());
    command
}

/// Installs packages, unless an earlier run has. `None` without the capabilities `pip` and `pypi`.
pub fn installed(packages: &[&str]) -> Option<PathBuf> {
    require("pip").then_some(())?;
    let place = &target_directory().join("tools");
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let directory = place.join(packages[0].replace(['[', ']', '='], "-"));
    if directory.exists() {
        return Some(directory);
    }
    std::fs::create_dir_all(place).unwrap();
    // A directory has its final name only when it is complete.
    let partial = tempfile::tempdir_in(place).unwrap();
    let mut pip = Command::new("python3");
    // Python compiles the few modules that a test imports.
    pip.args(["-m", "pip", "install", "--no-compile", "--quiet", "--disable-pip-version-check", "--target"]);
    let ran = Ran::of(pip.arg(partial.path()).args(packages).output().unwrap());
    if ran.status != 0 {
        missing("pypi", &ran.errors);
        return None;
    }
    drop(std::fs::rename(partial.path(), &directory));
    assert!(directory.exists());
    Some(directory)
}
