//! Tests that are scripts of a user's shell.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::home::{Ran, grey_binary, patience};

/// Runs a script, and returns its output. It has `grey`, and `await COMMAND`, which repeats a command until it succeeds.
/// The test fails with the first command that fails.
pub fn bash(shell: &mut Command, script: &str) -> String {
    let (binaries, seconds) = (Path::new(grey_binary()).parent().unwrap(), patience().as_secs());
    let prelude = format!(
        "set -e; trap 'echo \"failed: $BASH_COMMAND\" >&2' ERR; PATH={binaries:?}:$PATH\n\
         await() {{ local end=$((SECONDS + {seconds})); until \"$@\"; do \
         [ $SECONDS -lt $end ] || {{ echo \"timeout: $*\" >&2; exit 1; }}; sleep 0.1; done; }}"
    );
    let ran =
        Ran::of(shell.args(["-c", &format!("{prelude}\n{script}")]).stdin(Stdio::null()).output().unwrap());
    assert!(ran.status == 0, "{}\n{}", ran.text, ran.errors);
    ran.text
}

/// Like [`bash`], with Slurm's commands of Grey.
pub fn with_slurm_commands(shell: &mut Command, script: &str) -> String {
    bash(shell, &format!("grey -q slurm install bin; PATH=$PWD/bin:$PATH\n{script}"))
}
