//! Runs fixed scripts on a host with the system's `ssh`. Paths reach them as lines of their standard input.

mod master;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};

use grey_client::error::Error;
use grey_client::harmless;
use serde::de::DeserializeOwned;

pub(crate) use self::master::Forward;
use self::master::Master;
use crate::protocol::{Action, MARK, Request, Site};

/// A login shell of any kind passes these on, because they have no line break, backslash, `!` or single quote.
const PROBE: &str = r#"echo; echo "grey-host $(uname -s) $(uname -m) $(id -u) $(getconf GNU_LIBC_VERSION 2>/dev/null | cut -c7-) $(cat /proc/sys/kernel/random/boot_id)$(readlink /proc/self/ns/net) $HOME""#;
const SERVE: &str = r#"read -r program; exec "$program""#;
const UPLOAD: &str = r#"read -r file; umask 022; mkdir -p "${file%/*}" && rm -f "$file" && cat >"$file" && chmod 755 "$file" || { rm -f "$file"; exit 1; }"#;
const FIND: &str = r#"read -r file; echo; test -e "$file"; echo "grey-host $?""#;
const REMOVE: &str = r#"read -r file; rm -f "$file""#;
/// Settings that end the wait for a dead host, each with its value if the user has not set it.
const TIMEOUTS: [(&str, &str, &str); 2] =
    [("connecttimeout", "none", "20"), ("serveraliveinterval", "0", "15")];
/// The most output of a script, and the lines of its errors that a message has.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
const ERROR_LINES: usize = 4;

pub(crate) struct Ssh {
    destination: String,
    uses_sudo: bool,
    /// The user's configuration for this host, with keys in lower case.
    settings: BTreeMap<String, String>,
    /// The connection that all scripts share, where `ssh` can do that.
    master: Option<Master>,
    /// Options that lead to another host than the destination's own.
    detour: Vec<String>,
}

/// The facts about a host that are known before it has a binary.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Machine {
    pub(crate) system: String,
    pub(crate) architecture: String,
    pub(crate) is_root: bool,
    /// The version of its GNU C library.
    pub(crate) glibc: Option<String>,
    /// Equal for all names of one machine.
    pub(crate) identity: String,
    pub(crate) home: String,
}

impl Machine {
    fn of(line: &str) -> Option<Machine> {
        let mut words = line.splitn(6, ' ').map(str::to_owned);
        Some(Machine {
            system: words.next()?,
            architecture: words.next()?,
            is_root: words.next()? == "0",
            glibc: words.next().filter(|version| !version.is_empty()),
            identity: words.next()?,
            home: words.next()?,
        })
    }
}

fn text_of(stream: Option<impl Read>) -> String {
    let mut bytes = Vec::new();
    // A broken stream shows in the exit status.
    drop(stream.map(|stream| stream.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the standard output of `ssh`. With `shows_errors`, its standard error goes to the user instead of a message.
fn run(command: &mut Command, mut input: impl Read + Send, shows_errors: bool) -> Result<String, Error> {
    let failed = |error| Error::io("run", "ssh", &error);
    // A connection that stays in the background could hold a pipe open.
    let mut errors = tempfile::tempfile().map_err(failed)?;
    let stderr = if shows_errors { Stdio::inherit() } else { errors.try_clone().map_err(failed)?.into() };
    let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr).spawn();
    let mut child = spawned.map_err(|error| failed(error).hint("install OpenSSH's client"))?;
    let stdin = child.stdin.take();
    let output = std::thread::scope(|scope| {
        // A script that stops reading says why.
        scope.spawn(move || drop(stdin.map(|mut stdin| io::copy(&mut input, &mut stdin))));
        text_of(child.stdout.take())
    });
    let status = child.wait().map_err(|error| Error::io("wait for", "ssh", &error))?;
    if status.success() {
        return Ok(output);
    }
    let errors = text_of(errors.rewind().ok().map(|()| errors));
    let lines = Vec::from_iter(errors.lines().map(str::trim).filter(|line| !line.is_empty()).map(harmless));
    let last = lines.get(lines.len().saturating_sub(ERROR_LINES)..).unwrap_or_default().join("; ");
    Err(Error::failed(if last.is_empty() { format!("ssh ended with {status}") } else { last }))
}

/// Whether a person can answer a prompt for a password or a second factor.
pub(crate) fn is_attended() -> bool {
    io::stderr().is_terminal()
}

fn answer_in(output: &str) -> Result<&str, Error> {
    output.lines().rev().find_map(|line| line.strip_prefix(MARK)).ok_or_else(|| {
        Error::failed("the host did not answer").hint("check that `ssh HOST echo hello` prints hello")
    })
}

impl Ssh {
    /// The way to a host for one command. The first script logs in, and the others use that connection.
    pub(crate) fn to(destination: &str, uses_sudo: bool) -> Result<Ssh, Error> {
        Ssh::new(destination, uses_sudo, None)
    }

    /// The way to the login node of a cluster. Its connection outlives the command, and carries the tunnel.
    pub(crate) fn to_login_node(destination: &str, cluster: &str) -> Result<Ssh, Error> {
        Ssh::new(destination, false, Some(cluster))
    }

    fn new(destination: &str, uses_sudo: bool, tunnel_of: Option<&str>) -> Result<Ssh, Error> {
        let listed = run(Command::new("ssh").args(["-G", "--", destination]), io::empty(), false)?;
        let pairs = listed.lines().filter_map(|line| line.split_once(' '));
        let settings = BTreeMap::from_iter(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let master = Master::choose(destination, settings.get("controlpath"), tunnel_of)?;
        Ok(Ssh { destination: destination.to_owned(), uses_sudo, settings, master, detour: Vec::new() })
    }

    /// The way to another host behind the same login name, through this one. It takes a login of its own.
    pub(crate) fn through(&self, host: &str, port: u16) -> Result<Ssh, Error> {
        let detour = vec!["-oControlPath=none".to_owned(), self.master()?.proxy_option(host, port)];
        let destination = self.destination.clone();
        let settings = self.settings.clone();
        Ok(Ssh { destination, uses_sudo: false, settings, master: None, detour })
    }

    pub(crate) fn master(&self) -> Result<&Master, Error> {
        self.master.as_ref().ok_or_else(|| {
            Error::usage("--slurm needs an `ssh` that can share its connection, which that of Windows cannot")
                .hint("run Grey in WSL")
        })
    }

    /// The name or address behind an alias.
    pub(crate) fn host_name(&self) -> &str {
        self.settings.get("hostname").unwrap_or(&self.destination)
    }

    /// The timeout of a connection also covers the login to a jump host, for which a person needs longer.
    fn prompts_on_the_way(&self) -> bool {
        let has_proxy = ["proxyjump", "proxycommand"].iter().any(|key| self.settings.contains_key(*key));
        has_proxy && (is_attended() || std::env::var_os("SSH_ASKPASS").is_some())
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("ssh");
        command.args(["-T", "-oRemoteCommand=none", "-oClearAllForwardings=yes"]).args(&self.detour);
        command.args(self.master.iter().flat_map(Master::options));
        for (key, unset, value) in TIMEOUTS {
            let is_unset = self.settings.get(key).is_none_or(|own| own == unset);
            if is_unset && !(key == "connecttimeout" && self.prompts_on_the_way()) {
                command.arg(format!("-o{key}={value}"));
            }
        }
        let sudo = if self.uses_sudo { "sudo -n " } else { "" };
        command.args(["--", &self.destination, &format!("{sudo}sh -c '{script}'")]);
        command
    }

    fn script(&self, script: &str, input: impl Read + Send) -> Result<String, Error> {
        run(&mut self.command(script), input, false)
    }

    /// Logs in. The instructions for a second factor come on standard error, so a person gets to see that.
    pub(crate) fn probe(&self) -> Result<Machine, Error> {
        let output = run(&mut self.command(PROBE), io::empty(), is_attended())?;
        Machine::of(answer_in(&output)?).ok_or_else(|| Error::failed("the host did not say what it is"))
    }

    pub(crate) fn upload(&self, file: &Path, place: &str) -> Result<(), Error> {
        let file = File::open(file).map_err(|error| Error::io("read", file.display(), &error))?;
        self.script(UPLOAD, format!("{place}\n").as_bytes().chain(file)).map(drop)
    }

    pub(crate) fn has(&self, place: &str) -> Result<bool, Error> {
        Ok(answer_in(&self.script(FIND, format!("{place}\n").as_bytes())?)?.trim() == "0")
    }

    pub(crate) fn remove(&self, place: &str) -> Result<(), Error> {
        self.script(REMOVE, format!("{place}\n").as_bytes()).map(drop)
    }

    /// Lets the binary at `program` serve a request.
    pub(crate) fn ask<T: DeserializeOwned>(
        &self,
        program: &str,
        site: &Site,
        action: Action,
    ) -> Result<T, Error> {
        self.ask_with(program, site, action, io::empty())
    }

    /// Like [`Ssh::ask`], with data that follows the line of the request.
    pub(crate) fn ask_with<T: DeserializeOwned>(
        &self,
        program: &str,
        site: &Site,
        action: Action,
        data: impl Read + Send,
    ) -> Result<T, Error> {
        let request = serde_json::to_string(&Request { site: site.clone(), action }).unwrap_or_default();
        let lines = format!("{program}\n{request}\n");
        let output = self.script(&format!("{SERVE} {}", site.argument()), lines.as_bytes().chain(data))?;
        let answer: Result<T, String> = serde_json::from_str(answer_in(&output)?).map_err(|error| {
            Error::failed(format!("the answer of {program} is that of another version: {error}"))
        })?;
        answer.map_err(|message| Error::failed(Vec::from_iter(message.lines().map(harmless)).join("\n    ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_have_nothing_that_a_login_shell_would_change() {
        assert!(
            [PROBE, SERVE, UPLOAD, FIND, REMOVE]
                .iter()
                .all(|script| !script.contains(['\'', '!', '\\', '\n']))
        );
    }

    #[test]
    fn probe_is_read_among_the_lines_of_a_login_script() {
        let output = "Welcome\ngrey-host Linux x86_64 1000 2.28 7net:[4] /home/a b\nBye\n";
        let machine = Machine::of(answer_in(output).unwrap()).unwrap();
        assert_eq!((machine.is_root, machine.home.as_str()), (false, "/home/a b"));
    }
}
