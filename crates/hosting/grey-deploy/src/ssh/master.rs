//! One connection of `ssh` in the background, which scripts and a tunnel share. So a host asks for one login.

use std::io;
use std::path::PathBuf;
use std::process::Command;

use grey_client::connection::contexts;
use grey_client::error::Error;
use grey_client::system::create_private_directory;
use grey_io::shell::shell_word;
use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::run;

/// The time for which the connection of an interrupted command stays.
const PERSIST: &str = "10m";
/// The longest path of a socket on macOS, less the suffix that `ssh` adds while it makes one.
const MAX_SOCKET_BYTES: usize = 104 - 18;
const NAME_DIGITS: usize = 12;

/// A port of this machine that leads to a port at the other end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Forward {
    pub(crate) port: u16,
    /// The host and the port, as the login node reaches them.
    pub(crate) target: String,
}

#[derive(PartialEq, Eq)]
enum Lifetime {
    /// It ends with this command.
    Command,
    /// It stays until the cluster is stopped.
    Tunnel,
    /// The user has opened it, and it is not Grey's to close.
    Borrowed,
}

pub(crate) struct Master {
    socket: String,
    lifetime: Lifetime,
}

/// A directory of this user for sockets, which must not lie on a network's file system or have a long path.
fn socket_directory() -> Result<PathBuf, Error> {
    let own = contexts::file()?;
    let name = format!("grey-ssh-{}", short(&own.to_string_lossy()));
    let mut directory = std::env::temp_dir().join(&name);
    if directory.as_os_str().len() + 1 + NAME_DIGITS > MAX_SOCKET_BYTES {
        directory = PathBuf::from("/tmp").join(name);
    }
    let failed = |error| Error::io("use", directory.display(), &error);
    create_private_directory(&directory).map_err(failed)?;
    // Anybody who can place a socket there would get the secrets of the requests.
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let facts = directory.symlink_metadata().map_err(failed)?;
        let own_uid = tempfile::tempfile().and_then(|file| file.metadata()).map_err(failed)?.uid();
        if !facts.is_dir() || facts.uid() != own_uid || grey_client::system::is_open_to_others(&facts) {
            let error = Error::failed(format!("{} is not a private directory of yours", directory.display()));
            return Err(error.hint("remove it, or set TMPDIR to another directory"));
        }
    }
    Ok(directory)
}

fn short(text: &str) -> String {
    Digest::of(text.as_bytes()).to_string().chars().take(NAME_DIGITS).collect()
}

impl Master {
    /// `users` is the `ControlPath` of the user's configuration. `tunnel_of` is the cluster for which it has to stay.
    pub(super) fn choose(
        destination: &str,
        users: Option<&String>,
        tunnel_of: Option<&str>,
    ) -> Result<Option<Master>, Error> {
        if !cfg!(unix) {
            return Ok(None);
        }
        // Commands for several clusters can run at once, and each closes its own connection.
        let purpose = tunnel_of.map_or_else(|| format!("process {}", std::process::id()), str::to_owned);
        let socket = socket_directory()?.join(short(&format!("{purpose} {destination}")));
        let lifetime = if tunnel_of.is_some() { Lifetime::Tunnel } else { Lifetime::Command };
        let own = Master { socket: socket.to_string_lossy().replace('%', "%%"), lifetime };
        if let Some(path) = users {
            let borrowed = Master { socket: path.replace('%', "%%"), lifetime: Lifetime::Borrowed };
            if borrowed.is_open() && !own.is_open() {
                return Ok(Some(borrowed));
            }
        }
        Ok(Some(own))
    }

    pub(super) fn options(&self) -> Vec<String> {
        let mut options = vec!["-S".to_owned(), self.socket.clone()];
        let persist = match self.lifetime {
            Lifetime::Command => PERSIST,
            Lifetime::Tunnel => "yes",
            Lifetime::Borrowed => return options,
        };
        options.extend(["-oControlMaster=auto".to_owned(), format!("-oControlPersist={persist}")]);
        options
    }

    /// The option with which `ssh` connects to a host through this connection.
    pub(super) fn proxy_option(&self, host: &str, port: u16) -> String {
        let target = format!("[{host}]:{port}");
        // Without the connection, the command must fail instead of looking for a host of that name.
        let command = format!(
            "ssh -F /dev/null -S {} -oProxyCommand=false -W {} grey",
            shell_word(&self.socket),
            shell_word(&target)
        );
        format!("-oProxyCommand={}", command.replace('%', "%%"))
    }

    /// The user's configuration is left out, because its forwardings would be requested too.
    fn control(&self, request: &str, forward: Option<&Forward>) -> Result<(), Error> {
        let mut command = Command::new("ssh");
        command.args(["-F", "/dev/null", "-S", &self.socket, "-O", request]);
        if let Some(Forward { port, target }) = forward {
            command.arg(format!("-L127.0.0.1:{port}:{target}"));
        }
        run(command.arg("grey"), io::empty(), false).map(drop)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.control("check", None).is_ok()
    }

    /// Also succeeds if the connection has that forwarding already.
    pub(crate) fn forward(&self, forward: &Forward) -> Result<(), Error> {
        self.control("forward", Some(forward))
    }

    /// The connection may not have that forwarding, or may be closed.
    pub(crate) fn cancel(&self, forward: &Forward) {
        drop(self.control("cancel", Some(forward)));
    }

    pub(crate) fn close(&self) {
        if self.lifetime != Lifetime::Borrowed {
            // It may never have been opened.
            drop(self.control("exit", None));
        }
    }
}

impl Drop for Master {
    fn drop(&mut self) {
        if self.lifetime == Lifetime::Command {
            self.close();
        }
    }
}
