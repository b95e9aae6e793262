//! Programs of other projects, in pinned versions below `target/tools`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::{cargo, root, run, text_of};

fn place() -> PathBuf {
    root().join("target/tools")
}

/// A program from crates.io. Its first installation compiles it.
pub fn from_crates(name: &str, version: &str) -> Result<PathBuf, String> {
    let directory = place().join(format!("{name}-{version}"));
    let program = directory.join("bin").join(name);
    if !program.exists() {
        let mut install = cargo();
        // The programs run for seconds, and their optimisation takes minutes.
        install.env("CARGO_PROFILE_DEV_DEBUG", "false");
        install
            .args(["install", "--locked", "--quiet", "--debug", name, "--version", version, "--root"])
            .arg(&directory);
        run(&mut install).map_err(|error| format!("{name} cannot be installed: {error}"))?;
    }
    Ok(program)
}

/// Reports a check that lacks a capability of `.ci/require`. It is an error unless this machine may go without.
pub fn missing(capability: &str, subject: &str, reason: &str) -> Result<(), String> {
    let mut script = Command::new(root().join(".ci/missing"));
    run(script.args([capability, subject, reason]))
}

/// A program of a package from conda-forge.
pub fn from_conda(package: &str, version: &str, program: &str) -> Result<PathBuf, String> {
    text_of(Command::new(root().join(".ci/conda")).args([package, version, program])).map(PathBuf::from)
}

/// Installs the packages of a list with hashes from PyPI into a directory, unless `program` is there.
pub fn from_pypi(list: &Path, directory: &Path, program: &str) -> Result<PathBuf, String> {
    let program = directory.join(program);
    if !program.exists() {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]);
        // These wheels only carry programs. With a fixed version, every Python picks the files whose hashes are listed.
        pip.args(["--python-version", "3.12", "--only-binary", ":all:"]);
        pip.args(["--root-user-action=ignore", "--require-hashes", "--target"]).arg(directory);
        run(pip.arg("-r").arg(list))
            .map_err(|error| format!("{} cannot be installed from PyPI: {error}", program.display()))?;
    }
    Ok(program)
}

/// Installs the packages of `.ci/tools/NAME.txt` from PyPI.
pub fn listed(name: &str, program: &str) -> Result<PathBuf, String> {
    from_pypi(&root().join(format!(".ci/tools/{name}.txt")), &place().join(name), program)
}
