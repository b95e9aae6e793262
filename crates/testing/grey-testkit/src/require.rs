//! Programs and rights that a test needs. The script `.ci/require` knows them, and decides whether a test may go without.

use std::process::{Command, Stdio};
use std::sync::Mutex;

/// The exit status of the script for a capability that is missing, and may be.
const NOT_RUN: i32 = 77;

/// Whether this machine has a capability of `.ci/require`. If it has not, the user is told which test does not run and
/// what to install.
///
/// # Panics
///
/// In CI, if the capability is missing and `.ci/excused` does not excuse it.
#[must_use]
pub fn require(capability: &str) -> bool {
    ask(capability, None)
}

/// Like a [`require`] that fails, for a test that has found out by itself. `reason` is its evidence.
pub fn missing(capability: &str, reason: &str) {
    ask(capability, Some(reason));
}

/// The path of a program from conda-forge, which the first caller installs. `None` is like a [`require`] that fails.
pub fn conda_program(package: &str, version: &str, program: &str) -> Option<String> {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let ran = {
        let _alone = INSTALLING.lock();
        Command::new(crate::repository().join(".ci/conda"))
            .args([package, version, program])
            .output()
            .unwrap()
    };
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if !ran.status.success() {
        missing("conda-forge", &text(&ran.stderr));
    }
    ran.status.success().then(|| text(&ran.stdout))
}

fn ask(capability: &str, reason: Option<&str>) -> bool {
    let thread = std::thread::current();
    let mut script = Command::new(crate::repository().join(".ci/require"));
    script.args([capability, thread.name().unwrap_or("a test")]).args(reason);
    // The harness hides the prints of a test that passes, but not those of a process that inherits the stream.
    let ran = script.stdin(Stdio::null()).stderr(Stdio::inherit()).output().unwrap();
    match ran.status.code() {
        Some(0) => true,
        Some(NOT_RUN) => false,
        _ => panic!("{}", String::from_utf8_lossy(&ran.stdout).trim()),
    }
}
