//! The binary of this version on the files of a release.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use grey_core::OLDEST_SERVED_LEVEL;
use grey_testkit::RunsGrey;
use grey_testkit::machine::{Clock, Namespaces};
use grey_testkit::{Home, Ran, kill, require, wait_until, without_ed25519};
use serde_json::Value;

use super::Release;

pub(super) fn unpack(archive: &Path, directory: &Path) {
    let mut archive = archive.to_owned();
    // `tar` needs a further program for this compression.
    if archive.extension().is_some_and(|extension| extension == "zst") {
        let mut content = ruzstd::decoding::StreamingDecoder::new(File::open(&archive).unwrap()).unwrap();
        archive = directory.join("kept.tar");
        std::io::copy(&mut content, &mut File::create(&archive).unwrap()).unwrap();
    }
    // Contents are stamped with the time until which they are promised, which may lie ahead.
    let mut tar = Command::new("tar");
    tar.args(["--warning=no-timestamp", "-xf"]).arg(archive).arg("-C").arg(directory);
    assert!(tar.status().unwrap().success());
}

/// A machine at the time and with the files of a release.
pub(super) struct Machine {
    pub(super) home: Home,
    clock: Clock,
    /// Its loopback interface, where it is not this machine's.
    pub(super) network: Option<Namespaces>,
    running: Vec<Child>,
    /// Further variables of every command, such as the address of a server.
    pub(super) environment: Vec<(&'static str, String)>,
}

impl Machine {
    pub(super) fn with(release: &Release, archive: &str) -> Machine {
        let machine = Machine::unpacked(&release.path(&format!("{archive}.{}", release.archive_suffix)));
        machine.set_clock(release.now_s);
        machine
    }

    /// The same for an archive that has its own time in `recorded.json`. Also returns the content of that file.
    pub(super) fn recorded(release: &Release, archive: &str) -> (Machine, Value) {
        let machine = Machine::unpacked(&release.path(&format!("{archive}.tar.zst")));
        let facts: Value =
            serde_json::from_slice(&std::fs::read(machine.home.path("recorded.json")).unwrap()).unwrap();
        machine.set_clock(facts["now_s"].as_i64().unwrap());
        (machine, facts)
    }

    fn unpacked(archive: &Path) -> Machine {
        let home = Home::new();
        unpack(archive, &home.path(""));
        let clock = Clock::new(&home.path(""));
        Machine { home, clock, network: None, running: Vec::new(), environment: Vec::new() }
    }

    fn set_clock(&self, now_s: i64) {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        self.clock.set("machine", now_s - i64::try_from(since_1970.as_secs()).unwrap());
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(self.home.path("log")).unwrap_or_else(|_| self.home.log())
    }

    /// Starts a node in one of the directories.
    pub(super) fn start(&mut self, directory: &str, arguments: &[&str]) {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.home.path("log"));
        let directory = self.home.path(directory);
        let mut command = self.command(&[&["--data-dir", directory.to_str().unwrap()], arguments].concat());
        self.running.push(command.stdout(Stdio::null()).stderr(log.unwrap()).spawn().unwrap());
    }

    /// Gives later commands a loopback interface of their own. A kept worker knows one address, which another process of
    /// this machine may have.
    pub(super) fn take_own_network(&mut self) {
        self.network = require("ip").then(|| Namespaces::open(&["--net"], "ip link set lo up")).flatten();
    }

    pub(super) fn stop_all(&mut self) {
        while !self.running.is_empty() {
            self.stop_latest();
        }
    }

    /// Ends the node that started last.
    pub(super) fn stop_latest(&mut self) {
        if let Some(mut child) = self.running.pop() {
            kill(i32::try_from(child.id()).unwrap(), "TERM");
            drop(child.wait());
        }
    }

    /// A command of this machine that verifies signatures as browsers do.
    pub(super) fn like_browser(&self, program: &str, arguments: &[&str]) -> Ran {
        let mut command = Command::new(program);
        self.clock.wear("machine", &mut command);
        without_ed25519(command.args(arguments), &self.home.path(""));
        let mut command = match &self.network {
            Some(network) => network.enter(&command),
            None => command,
        };
        Ran::of(command.output().unwrap())
    }

    /// Has commands go to a server, as whoever founded its cluster, and waits until the cluster does work.
    pub(super) fn operate(&mut self, directory: &str, address: &str) {
        self.reach(directory, address);
        wait_until("the cluster has risen", || self.level() >= u64::from(OLDEST_SERVED_LEVEL));
    }

    pub(super) fn level(&self) -> u64 {
        self.status()["feature_level"].as_u64().unwrap()
    }

    /// The status, also of a cluster with a critical condition.
    pub(super) fn status(&self) -> Value {
        let ran = self.grey(&["cluster", "status", "--json"]);
        serde_json::from_str(&ran.text).unwrap_or_else(|_| panic!("{}{}", ran.errors, self.log()))
    }

    /// The same as [`Machine::operate`], but only waits for an answer.
    pub(super) fn reach(&mut self, directory: &str, address: &str) {
        let token = std::fs::read_to_string(self.home.path(directory).join("operator.token")).unwrap();
        let authority = self.home.path(directory).join("ca.pem").to_str().unwrap().to_owned();
        self.environment = vec![
            ("GREY_ADDR", format!("https://{address}")),
            ("GREY_CA", authority),
            ("GREY_TOKEN", token.trim().to_owned()),
        ];
        wait_until("the server answers", || self.grey(&["cluster", "status"]).status == 0);
    }

    pub(super) fn assert_completes(&self, task: &str, logs: &str) {
        let status = || self.json(&["task", "status", task]);
        wait_until("the task has ended", || {
            ["completed", "failed", "cancelled"].contains(&status()["state"].as_str().unwrap())
        });
        assert_eq!(self.ok(&["task", "logs", task]), logs, "{task}");
        let status = status();
        assert_eq!(status["state"], "completed", "{status}");
    }

    pub(super) fn assert_jobs_complete(&self, jobs: &[String]) {
        for job in jobs {
            wait_until("the job has ended", || self.json(&["job", "status", job])["ended"] == true);
            assert_eq!(self.json(&["job", "status", job])["state"], "completed", "{job}");
        }
    }
}

impl RunsGrey for Machine {
    fn path(&self, name: &str) -> PathBuf {
        self.home.path(name)
    }

    fn command_of(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = self.home.command_of(program, arguments);
        self.clock.wear("machine", &mut command);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        match &self.network {
            Some(network) => network.enter(&command),
            None => command,
        }
    }

    /// A failure shows the log of the node too, which says why old data has not opened.
    fn ok(&self, arguments: &[&str]) -> String {
        let ran = self.grey(arguments);
        assert_eq!(ran.status, 0, "{arguments:?}: {}{}", ran.errors, self.log());
        ran.text
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.stop_all();
    }
}
