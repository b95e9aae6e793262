//! Keeps a node running: by systemd where it can, and otherwise as a plain background process.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, Signal, geteuid, kill_process, setrlimit};

use super::account::{self, Account};
use super::error::HostError;
use crate::protocol::{Role, Site};

const SERVER_UNIT: &str = include_str!("../../../../../deploy/systemd/grey-server.service");
const WORKER_UNIT: &str = include_str!("../../../../../deploy/systemd/grey-worker.service");
/// The keys of those units that only the system's manager can follow.
const OF_SYSTEM: [&str; 8] =
    ["After", "Group", "OOMScoreAdjust", "PrivateTmp", "ProtectHome", "ProtectSystem", "User", "Wants"];
/// A node that cannot start usually exits within this time. Later faults show when it does not become ready.
const START_WATCH: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOG_LINES: usize = 5;
const LOG_BYTES: u64 = 16 << 10;

/// Returns the standard output of a command that has succeeded.
pub(super) fn run(command: &mut Command) -> Result<String, HostError> {
    let words =
        [command.get_program()].into_iter().chain(command.get_args()).map(|word| word.to_string_lossy());
    let shown = Vec::from_iter(words).join(" ");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match command.stdin(Stdio::null()).output() {
        Ok(ran) if ran.status.success() => Ok(text(&ran.stdout)),
        Ok(ran) => Err(HostError::Command { command: shown, said: text(&ran.stderr) }),
        Err(error) => Err(HostError::Command { command: shown, said: error.to_string() }),
    }
}

/// A program of systemd, for the manager of this user.
fn of_manager(program: &str) -> Command {
    let mut command = Command::new(program);
    command.args((!geteuid().is_root()).then_some("--user"));
    command
}

/// A path as one word of a unit.
fn quoted(path: &Path) -> String {
    format!(
        "\"{}\"",
        path.display().to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%")
    )
}

pub(super) struct Service<'a> {
    site: &'a Site,
    role: Role,
    data: PathBuf,
    /// The name of its unit. It has the host's name, because the units of a user lie in a home that may be shared.
    pub(super) unit: String,
}

impl<'a> Service<'a> {
    pub(super) fn of(site: &'a Site, role: Role, data: PathBuf) -> Service<'a> {
        Service {
            site,
            role,
            data,
            unit: format!("grey-{}-{}-{}.service", site.cluster, site.host, role.name()),
        }
    }

    fn unit_file(&self) -> PathBuf {
        let directory = match geteuid().is_root() {
            true => PathBuf::from("/etc/systemd/system"),
            false => std::env::home_dir().unwrap_or_default().join(".config/systemd/user"),
        };
        directory.join(&self.unit)
    }

    /// Without lingering, the units of a user would end at the logout, which a plain process usually survives.
    pub(super) fn can_use_systemd(&self) -> bool {
        let lingers = || {
            let uid = geteuid().as_raw().to_string();
            run(Command::new("loginctl").args(["show-user", &uid, "--property=Linger"]))
                .is_ok_and(|said| said == "Linger=yes")
        };
        let enable = || run(Command::new("loginctl").args(["--no-ask-password", "enable-linger"])).is_ok();
        Path::new("/run/systemd/system").is_dir()
            && run(of_manager("systemctl").arg("show-environment")).is_ok()
            && (geteuid().is_root() || lingers() || enable())
    }

    /// The packaged unit with the paths of this node. Without an account, it is one for a user's manager on `machine`.
    fn unit_text(&self, account: Option<Account>, machine: &str, backups: Option<&Path>) -> String {
        let data = quoted(&self.data);
        let mut writable = data.clone();
        if let Some(backups) = backups {
            // With the dash, a server starts although the disk of its backups is away.
            writable.push_str(&format!(" {}", quoted(Path::new(&format!("-{}", backups.display())))));
        }
        let is_needed =
            |top: &&str| self.data.starts_with(top) || backups.is_some_and(|path| path.starts_with(top));
        let is_hidden = ["/home", "/root", "/tmp", "/var/tmp"].iter().any(is_needed);
        let line = |line: &str| match (line.split('=').next().unwrap_or_default(), account) {
            (key, _) if key.starts_with('#') || key.starts_with("StateDirectory") => None,
            (key, None) if OF_SYSTEM.contains(&key) => None,
            ("User" | "Group", Some(Account { uid: 0, .. })) => None,
            ("ProtectHome" | "PrivateTmp", _) if is_hidden => None,
            ("ProtectSystem", _) => Some(format!("{line}\nReadWritePaths={writable}")),
            ("ExecStart", _) => {
                let config = quoted(&self.data.with_extension("toml")).replace('$', "$$");
                Some(format!(
                    "ExecStart={} {} --config {config}",
                    quoted(Path::new(&self.site.binary)),
                    self.role.name()
                ))
            }
            ("[Unit]", Some(_)) => Some(format!("{line}\nRequiresMountsFor={data}")),
            ("[Unit]", None) => Some(format!("{line}\nConditionHost={machine}")),
            ("WantedBy", None) => Some("WantedBy=default.target".to_owned()),
            _ => Some(line.to_owned()),
        };
        let packaged = if self.role == Role::Server { SERVER_UNIT } else { WORKER_UNIT };
        packaged.lines().filter_map(line).map(|line| line + "\n").collect()
    }

    /// The plain process of the node. After a reboot, another one may have its number.
    fn process(&self) -> Option<Pid> {
        let number: i32 = fs::read_to_string(self.data.with_extension("pid")).ok()?.parse().ok()?;
        let words = fs::read(format!("/proc/{number}/cmdline")).ok()?;
        let config = self.data.with_extension("toml");
        words
            .split(|byte| *byte == 0)
            .any(|word| word == config.as_os_str().as_bytes())
            .then(|| Pid::from_raw(number))?
    }

    pub(super) fn is_running(&self) -> bool {
        self.process().is_some()
            || (self.unit_file().exists()
                && run(of_manager("systemctl").args(["is-active", &self.unit])).is_ok())
    }

    pub(super) fn stop(&self) -> Result<(), HostError> {
        if self.unit_file().exists() && Path::new("/run/systemd/system").is_dir() {
            // A unit that was never loaded cannot be stopped. The loop below shows whether the node is gone.
            drop(run(of_manager("systemctl").args(["stop", &self.unit])));
        }
        let _ = self.process().map(|process| kill_process(process, Signal::TERM));
        let begun = Instant::now();
        // The command line of a process vanishes before its files are closed.
        while self.is_running() || grey_client::system::is_locked(&self.data) {
            if begun.elapsed() > STOP_TIMEOUT {
                return Err(HostError::DoesNotStop(self.role.name()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    pub(super) fn remove_unit(&self) -> Result<(), HostError> {
        let file = self.unit_file();
        if file.exists() {
            // Without its file, a unit does not start either.
            drop(run(of_manager("systemctl").args(["disable", &self.unit])));
            fs::remove_file(&file).map_err(HostError::io("remove", &file))?;
            drop(run(of_manager("systemctl").arg("daemon-reload")));
        }
        Ok(())
    }

    fn start_unit(&self, account: Option<Account>, backups: Option<&Path>) -> Result<(), HostError> {
        let file = self.unit_file();
        file.parent().map_or(Ok(()), fs::create_dir_all).map_err(HostError::io("write", &file))?;
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        account::write(&file, &self.unit_text(account, &machine, backups), 0o644, None)?;
        run(of_manager("systemctl").arg("daemon-reload"))?;
        run(of_manager("systemctl").args(["enable", "--now", &self.unit])).map(drop)
    }

    fn start_process(&self, account: Option<Account>) -> Result<(), HostError> {
        let path = self.data.with_extension("log");
        // The log of the last run stays for one more.
        drop(fs::rename(&path, self.data.with_extension("log.1")));
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .mode(0o600)
                .open(&path)
                .map_err(HostError::io("write", &path))
        };
        let mut command = Command::new(&self.site.binary);
        command.args([self.role.name(), "--config"]).arg(self.data.with_extension("toml"));
        command.stdin(Stdio::null()).stdout(log()?).stderr(log()?).current_dir("/").process_group(0);
        // Variables would override the configuration.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_bytes().starts_with(b"GREY_")) {
            command.env_remove(name);
        }
        // RDMA pins memory. Only root can lift the limit.
        let _ = setrlimit(Resource::Memlock, Rlimit { current: None, maximum: None });
        let spawned = match account {
            Some(account @ Account { uid: 1.., .. }) => {
                account.spawn(command.env("HOME", &self.data).env("USER", account::USER))
            }
            _ => command.spawn(),
        };
        let child = spawned.map_err(HostError::io("start", Path::new(&self.site.binary)))?;
        let number = self.data.with_extension("pid");
        account::write(&number, &child.id().to_string(), 0o600, None).inspect_err(|_| {
            // No later command could find it.
            let _ = kill_process(Pid::from_child(&child), Signal::KILL);
        })
    }

    /// `backups` is the directory to which a server writes its backups.
    pub(super) fn start(
        &self,
        account: Option<Account>,
        has_systemd: bool,
        backups: Option<&Path>,
    ) -> Result<(), HostError> {
        if has_systemd {
            self.start_unit(account, backups)?;
        } else {
            self.remove_unit()?;
            self.start_process(account)?;
        }
        std::thread::sleep(START_WATCH);
        if self.is_running() {
            Ok(())
        } else {
            Err(HostError::Exited { role: self.role.name(), log: self.log() })
        }
    }

    pub(super) fn log(&self) -> Vec<String> {
        let of_file = || {
            let mut file = File::open(self.data.with_extension("log")).ok()?;
            file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(LOG_BYTES))).ok()?;
            let mut bytes = Vec::new();
            file.take(LOG_BYTES).read_to_end(&mut bytes).ok()?;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        };
        let text = match self.unit_file().exists() {
            true => {
                run(of_manager("journalctl").args(["--output=cat", "--lines=20", "--unit", &self.unit])).ok()
            }
            false => of_file(),
        };
        let mut lines = Vec::from_iter(text.unwrap_or_default().lines().map(str::to_owned));
        lines.split_off(lines.len().saturating_sub(LOG_LINES))
    }
}
