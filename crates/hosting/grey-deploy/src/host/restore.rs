//! Turns a backup into the data of this host's server.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::Read;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use grey_node::config::ServerConfig;
use grey_node::found::Founded;
use grey_proof::Digest;

use super::account::{self, remove_tree};
use super::error::HostError;
use super::node::Node;
use crate::protocol::{NodeSpec, RECEIVED_BACKUP, Restored, Role, Site};
use crate::secrets_keys::KEY_FILE;

/// The directory with the copy of a backup, and the one to which the server's data is written.
const RECEIVED: &str = "received";
const UNFINISHED: &str = "server.restoring";

/// The parts of a server that a restore needs. This crate does not import them.
pub trait Restorer {
    /// The name of the directory that an incremental backup needs beside it.
    fn shared_directory(&self, backup: &Path) -> Result<Option<String>, String>;
    fn restore(&self, order: &RestoreOrder<'_>) -> Result<RestoreOutcome, String>;
}

pub struct RestoreOrder<'a> {
    pub config: &'a ServerConfig,
    pub backup: &'a Path,
    pub root_key: &'a Digest,
    /// The keys of secrets that the user has.
    pub secrets_keys: &'a BTreeSet<Digest>,
    pub extends_retention: bool,
}

pub struct RestoreOutcome {
    pub founded: Founded,
    pub warnings: Vec<String>,
    pub has_secrets: bool,
    /// The one among the user's keys that the secrets need.
    pub secrets_key: Option<Digest>,
}

/// Unpacks a part of a backup. Returns the name of the directory that the backup needs beside it.
pub(super) fn receive(
    site: &Site,
    is_first: bool,
    archive: impl Read,
    restorer: &dyn Restorer,
) -> Result<Option<String>, HostError> {
    let directory = Path::new(&site.directory).join(RECEIVED);
    if is_first {
        // An interrupted command may have left another backup.
        remove_tree(&directory).map_err(HostError::io("remove", &directory))?;
        fs::create_dir_all(&site.directory).map_err(HostError::io("create", &directory))?;
        DirBuilder::new().mode(0o700).create(&directory).map_err(HostError::io("create", &directory))?;
    }
    let unpacked = tar::Archive::new(archive).unpack(&directory);
    // The text of the archive's error names only the file. Its kind has the cause, such as a full disk.
    let unpacked = unpacked.map_err(|error| HostError::io("write", &directory)(error.kind().into()));
    let shared = unpacked.and_then(|()| {
        restorer.shared_directory(&directory.join(RECEIVED_BACKUP)).map_err(HostError::Restore)
    });
    shared.inspect_err(|_| drop(remove_tree(&directory)))
}

/// The arguments of a restore that come from the user's machine.
pub(super) struct RestoreRequest {
    pub(super) spec: NodeSpec,
    /// By default, the one that was received.
    pub(super) backup: Option<PathBuf>,
    pub(super) root_key: Digest,
    pub(super) secrets_keys: BTreeSet<Digest>,
    pub(super) extends_retention: bool,
}

impl RestoreRequest {
    /// Writes the server's data beside its place, so that a backup that fails leaves an earlier server as it is.
    pub(super) fn run(&self, site: &Site, restorer: &dyn Restorer) -> Result<Restored, HostError> {
        let node = Node::of(site, Role::Server);
        let received = Path::new(&site.directory).join(RECEIVED);
        let unfinished = Path::new(&site.directory).join(UNFINISHED);
        let backup = self.backup.clone().unwrap_or_else(|| received.join(RECEIVED_BACKUP));
        remove_tree(&unfinished).map_err(HostError::io("remove", &unfinished))?;
        let config = ServerConfig { data_dir: unfinished.clone(), ..node.server_config(&self.spec)? };
        let outcome = restorer.restore(&RestoreOrder {
            config: &config,
            backup: &backup,
            root_key: &self.root_key,
            secrets_keys: &self.secrets_keys,
            extends_retention: self.extends_retention,
        });
        if self.backup.is_none() {
            // The user's machine has the original. A copy that stays only takes space.
            drop(remove_tree(&received));
        }
        let RestoreOutcome { founded, mut warnings, has_secrets, secrets_key } =
            outcome.map_err(HostError::Restore)?;
        // As at the founding, the user makes a token with the root key.
        fs::remove_file(&founded.token_file).map_err(HostError::io("remove", &founded.token_file))?;
        let ca = fs::read_to_string(&founded.ca_file).map_err(HostError::io("read", &founded.ca_file))?;
        if has_secrets && config.secrets_key_file.is_none() {
            match secrets_key {
                Some(key) => account::write(&unfinished.join(KEY_FILE), &format!("{key}\n"), 0o600, None)?,
                None => warnings.push(format!(
                    "no file {KEY_FILE}* beside the root key has the key of the tenants' secrets, so tasks with \
                     secrets wait (docs/operate/keys.md)"
                )),
            }
        }
        let aside = node.replace_data(&unfinished)?;
        Ok(Restored { ca, aside, warnings })
    }
}
