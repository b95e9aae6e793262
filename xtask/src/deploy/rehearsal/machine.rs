//! A Docker engine that ends with the rehearsal, and the images of the versions that it deploys.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::deploy::cluster::wait_for;
use crate::package::target_directory;
use crate::process::{cargo, read_text, results, root, run, temporary_directory, text_of, write};

/// Time for the engine to start.
const START_LIMIT: Duration = Duration::from_secs(60);
/// The newest feature level of the old version, which makes it an earlier one. Spares need level 9.
const OLD_LEVEL: u64 = 16;
pub const OLD: &str = "old";
pub const NEW: &str = "new";
/// The same as the new version under another name.
pub const NEWER: &str = "newer";

/// New versions with a fault: a program before others of its name.
pub struct Faulty {
    pub version: &'static str,
    program: &'static str,
    script: &'static str,
    pub is_of_servers: bool,
    /// Part of the reason for the rollback.
    pub reason: &'static str,
}

pub const FAULTY: [Faulty; 4] = [
    Faulty {
        version: "failing",
        program: "true",
        script: "exit 1",
        is_of_servers: false,
        reason: "% of the tasks fail",
    },
    Faulty {
        version: "slow",
        program: "true",
        script: "exec sleep 8",
        is_of_servers: false,
        reason: "tasks take",
    },
    Faulty {
        version: "crashing",
        program: "grey",
        // Its tasks and the other servers go on, so that only the restarts show it.
        script: "[ \"$1\" = server ] || exec /usr/local/bin/grey \"$@\"\n\
                 exec timeout -s KILL 2 /usr/local/bin/grey \"$@\"",
        is_of_servers: true,
        reason: "restarted",
    },
    Faulty {
        version: "diverging",
        program: "grey",
        script: "if [ \"$1\" = server ] && [ ! -e /data/falsified ]; then\n\
                 touch /data/falsified\n\
                 falsify \"$GREY_DATA\"\n\
                 fi\n\
                 exec /usr/local/bin/grey \"$@\"",
        is_of_servers: true,
        reason: "differs from that of the other servers",
    },
];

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
        // Ctrl-C ends the rehearsal, and must leave the script to clean up.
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

    /// Imports a base image. The variable of a version is part of it.
    fn base(&self, binary: &Path, version: &str, changes: &[String]) -> Result<(), String> {
        let mut files = Command::new(root().join("deploy/rehearsal/base"));
        let mut files =
            files.arg(binary).stdout(Stdio::piped()).spawn().map_err(|error| error.to_string())?;
        let from = files.stdout.take().ok_or("the base image has no content")?;
        let mut import = self.docker();
        import.arg("import");
        for change in changes {
            import.args(["--change", change]);
        }
        text_of(import.args(["-", &format!("grey-base:{version}")]).stdin(from))?;
        let ended = files.wait().map_err(|error| error.to_string())?;
        if ended.success() { Ok(()) } else { Err(format!("deploy/rehearsal/base ended with {ended}")) }
    }

    fn build_faulty(&self, faulty: &Faulty, falsify: &Path) -> Result<(), String> {
        let context = self.directory.path().join(faulty.version);
        let script = format!("#!/bin/sh\n{}\n", faulty.script);
        write(&context.join("programs").join(faulty.program), script.as_bytes())?;
        run(Command::new("chmod").arg("-R").arg("755").arg(&context))?;
        if faulty.script.contains("falsify") {
            run(Command::new("cp").arg(falsify).arg(context.join("programs/falsify")))?;
        }
        // Programs there come before those of /usr/local/bin.
        let steps = format!("FROM grey-worker:{NEW}\nCOPY programs/ /usr/local/sbin/\n");
        write(&context.join("Dockerfile"), steps.as_bytes())?;
        let tag = format!("grey-worker:{}", faulty.version);
        text_of(self.docker().args(["build", "--quiet", "--tag", &tag]).arg(&context)).map(drop)
    }

    /// Builds the images of one version from the debug binary, without a registry. `changes` are instructions of a
    /// Dockerfile.
    pub fn build_image(&self, version: &str, changes: &[String]) -> Result<(), String> {
        // The example enables the features of tests, so that the binary is the one that tests have built.
        let targets = ["--bin", "grey", "--example", "falsify"];
        run(cargo().args(["build", "--profile", "test", "--locked"]).args(targets))?;
        let binary = target_directory()?.join("debug/grey");
        self.base(&binary, version, changes)?;
        let mut build = Command::new(root().join("deploy/image/build"));
        build.arg(&binary).env("DOCKER_HOST", self.socket()).env("GREY_TAG", version);
        text_of(build.env("GREY_BASE", format!("grey-base:{version}"))).map(drop)
    }

    /// Builds the images of all versions.
    pub fn build_images(&self) -> Result<(), String> {
        self.build_image(OLD, &[format!("ENV GREY_FEATURE_LEVEL_LIMIT={OLD_LEVEL}")])?;
        self.build_image(NEW, &[])?;
        let falsify = target_directory()?.join("debug/examples/falsify");
        let names = [NEW, NEWER].map(|version| format!("grey-worker:{version}"));
        text_of(self.docker().arg("tag").args(&names))?;
        FAULTY.iter().try_for_each(|faulty| self.build_faulty(faulty, &falsify))
    }

    /// Removes all containers, disks and networks, so that another cluster can begin.
    pub fn clear(&self) -> Result<(), String> {
        let containers = text_of(self.docker().args(["ps", "--all", "--quiet"]))?;
        if !containers.is_empty() {
            text_of(self.docker().args(["rm", "--force"]).args(containers.lines()))?;
        }
        let volumes = text_of(self.docker().args(["volume", "ls", "--quiet"]))?;
        if !volumes.is_empty() {
            text_of(self.docker().args(["volume", "rm"]).args(volumes.lines()))?;
        }
        text_of(self.docker().args(["network", "prune", "--force"])).map(drop)
    }

    /// Keeps the logs of all containers in `target/ci/logs/rehearsal`.
    pub fn keep_logs(&self, part: &str) -> Result<(), String> {
        let names = text_of(self.docker().args(["ps", "--all", "--format", "{{.Names}}"]))?;
        for name in names.lines() {
            let file = results().join(format!("logs/rehearsal/{part}-{name}.log"));
            let logs = self.docker().args(["logs", "--timestamps", name]).output();
            let logs = logs.map_err(|error| format!("the logs of {name} cannot be read: {error}"))?;
            write(&file, &[logs.stdout, logs.stderr].concat())?;
        }
        Ok(())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}
