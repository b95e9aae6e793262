//! A Docker engine for one run of `cargo xtask chaos --target compose`, with the images of this checkout.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::deploy::cluster::wait_for;
use crate::deploy::rehearsal::test_cluster::build_this_version;
use crate::process::{read_text, results, root, temporary_directory, text_of, write};

/// Time for the engine to start.
const START_LIMIT: Duration = Duration::from_secs(60);
pub const NEW: &str = "new";

/// Runs `deploy/rehearsal/engine`, which cleans up when this value or the whole process ends.
pub struct Machine {
    child: Child,
    directory: TempDir,
}

impl Machine {
    pub fn start() -> Result<Machine, String> {
        let directory = temporary_directory("rehearsal")?;
        let log = results().join("logs/rehearsal-engine.log");
        write(&log, b"")?;
        let file = File::options().append(true).open(&log);
        let file = file.and_then(|file| Ok((file.try_clone()?, file)));
        let (output, errors) =
            file.map_err(|error| format!("{} cannot be written: {error}", log.display()))?;
        let mut command = Command::new(root().join("deploy/rehearsal/engine"));
        command.arg(directory.path()).stdin(Stdio::piped()).stdout(output).stderr(errors);
        // Ctrl-C ends this program, and must leave the script to clean up.
        let child = command.process_group(0).spawn();
        let child = child.map_err(|error| format!("the engine does not start: {error}"))?;
        let machine = Machine { child, directory };
        wait_for("the engine responds", START_LIMIT, || {
            Ok(text_of(machine.docker().args(["version", "--format", "{{.Server.Version}}"])).ok())
        })
        .map_err(|error| {
            let log = read_text(&log).unwrap_or_default();
            format!("{error}. It needs root, and `dockerd` of Debian's package docker.io:\n{log}")
        })?;
        Ok(machine)
    }

    pub fn socket(&self) -> String {
        format!("unix://{}/docker.sock", self.directory.path().display())
    }

    pub fn docker(&self) -> Command {
        let mut command = Command::new("docker");
        command.env("DOCKER_HOST", self.socket()).stdin(Stdio::null());
        command
    }

    /// Imports a base image.
    fn base(&self, binary: &Path) -> Result<(), String> {
        let mut files = Command::new(root().join("deploy/rehearsal/base"));
        let mut files =
            files.arg(binary).stdout(Stdio::piped()).spawn().map_err(|error| error.to_string())?;
        let from = files.stdout.take().ok_or("the base image has no content")?;
        text_of(self.docker().args(["import", "-", &format!("grey-base:{NEW}")]).stdin(from))?;
        let ended = files.wait().map_err(|error| error.to_string())?;
        if ended.success() { Ok(()) } else { Err(format!("deploy/rehearsal/base ended with {ended}")) }
    }

    /// Builds the images from the debug binary, without a registry.
    pub fn build_image(&self) -> Result<(), String> {
        let binary = build_this_version()?.join("grey");
        self.base(&binary)?;
        let mut build = Command::new(root().join("deploy/image/build"));
        build.arg(&binary).env("DOCKER_HOST", self.socket()).env("GREY_TAG", NEW);
        text_of(build.env("GREY_BASE", format!("grey-base:{NEW}"))).map(drop)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}
