//! The file that names the one login node that may run the server. It takes the place of a lock, which may not span hosts.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use crate::host::account;
use crate::host::error::HostError;
use crate::protocol::Holder;

const SSH_PORT: u16 = 22;

pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The port of the `sshd` that has started this process. It can differ from the one that the user reaches.
fn ssh_port() -> u16 {
    let connection = std::env::var("SSH_CONNECTION").unwrap_or_default();
    connection.split(' ').nth(3).and_then(|port| port.parse().ok()).unwrap_or(SSH_PORT)
}

pub(super) struct Claim(pub(super) PathBuf);

impl Claim {
    pub(super) fn holder(&self) -> Result<Option<Holder>, HostError> {
        match fs::read(&self.0) {
            Ok(bytes) => {
                serde_json::from_slice(&bytes).map_err(|error| HostError::io("read", &self.0)(error.into()))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(HostError::io("read", &self.0)(error)),
        }
    }

    /// Claims the server for this host. Returns the holder if that is another host, and not the one that is `off`.
    pub(super) fn take(&self, off: Option<&str>) -> Result<Option<Holder>, HostError> {
        let host = host_name();
        match self.holder()? {
            Some(holder) if holder.host == host => return Ok(None),
            Some(holder) if Some(holder.host.as_str()) == off => self.give_up()?,
            Some(holder) => return Ok(Some(holder)),
            None => {}
        }
        let offered = self.0.with_file_name(format!("host.{host}.offered"));
        let own = Holder { host, ssh_port: ssh_port(), endpoint: None };
        account::write(&offered, &serde_json::to_string(&own).unwrap_or_default(), 0o600, None)?;
        // Of several hosts, only one can make this link, also on NFS. The result of the call is less reliable there than
        // the file itself.
        let linked = fs::hard_link(&offered, &self.0);
        fs::remove_file(&offered).map_err(HostError::io("remove", &offered))?;
        match (self.holder()?, linked) {
            (Some(holder), _) => Ok((holder.host != own.host).then_some(holder)),
            (None, linked) => {
                Err(HostError::io("write", &self.0)(linked.err().unwrap_or(ErrorKind::NotFound.into())))
            }
        }
    }

    pub(super) fn must_be_own(&self) -> Result<(), HostError> {
        let own = host_name();
        match self.holder()? {
            Some(holder) if holder.host == own => Ok(()),
            other => Err(HostError::NotHolder {
                own,
                holder: other.map_or("no host".to_owned(), |holder| holder.host),
            }),
        }
    }

    pub(super) fn give_up(&self) -> Result<(), HostError> {
        match fs::remove_file(&self.0) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(HostError::io("remove", &self.0)(error)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_of_another_host_yields_only_if_that_host_is_declared_off() {
        let directory = tempfile::tempdir().unwrap();
        let claim = Claim(directory.path().join("host.json"));
        fs::write(&claim.0, r#"{ "host": "login-b", "ssh_port": 22 }"#).unwrap();
        for off in [None, Some("login-c")] {
            assert_eq!(claim.take(off).unwrap().unwrap().host, "login-b");
            assert!(claim.must_be_own().is_err());
        }
        assert!(claim.take(Some("login-b")).unwrap().is_none());
        assert!(claim.take(None).unwrap().is_none());
        claim.must_be_own().unwrap();
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }
}
