//! The requests to the binary on a host. They travel as JSON on the standard input of `ssh`, so no shell reads them, and
//! no list of processes shows their secrets.

use std::collections::BTreeSet;
use std::path::PathBuf;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

/// The argument that makes the binary serve a request.
pub(crate) const ARGUMENT: &str = "__host";
/// Begins the line with an answer. Login scripts may print others.
pub(crate) const MARK: &str = "grey-host ";
/// The name of a backup in the archive that a host receives.
pub(crate) const RECEIVED_BACKUP: &str = "backup.snapshot";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    Server,
    Worker,
}

impl Role {
    pub(crate) const ALL: [Role; 2] = [Role::Server, Role::Worker];

    /// Also the command, the table of the configuration and the data directory.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Role::Server => "server",
            Role::Worker => "worker",
        }
    }
}

/// The place of a cluster on a host.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Site {
    pub(crate) cluster: String,
    pub(crate) host: String,
    /// The directory with everything of its nodes. It has the host's name, because homes may be shared.
    pub(crate) directory: String,
    pub(crate) binary: String,
}

impl Site {
    pub(crate) fn node_name(&self, role: Role) -> String {
        match role {
            Role::Server => format!("{}-server", self.host),
            Role::Worker => self.host.clone(),
        }
    }
}

/// A node as it should be.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct NodeSpec {
    pub(crate) role: Role,
    /// The user's own configurations, as TOML. The keys of a later one win.
    pub(crate) configs: Vec<String>,
    /// The address and the port at which others reach a server.
    pub(crate) endpoint: String,
    pub(crate) port: u16,
    /// The other servers.
    pub(crate) servers: Vec<String>,
    pub(crate) keeps_root: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Action {
    /// Answers with an [`Inspection`].
    Inspect,
    /// Moves this binary to its place, if it is whole and can read the data of this feature level.
    Install {
        digest: Digest,
        feature_level: Option<u16>,
    },
    /// Answers with the root certificate. The root key stays in memory.
    Found {
        node: NodeSpec,
        root_key: Digest,
    },
    /// A tar archive with a part of a backup follows the request. Answers with the name of the directory that the backup
    /// needs beside it, if it is incremental.
    Receive {
        is_first: bool,
    },
    /// Answers with [`Restored`]. The root key stays in memory.
    Restore {
        node: NodeSpec,
        /// A backup on the host, instead of the one that it has received.
        backup: Option<PathBuf>,
        root_key: Digest,
        secrets_keys: BTreeSet<Digest>,
        extends_retention: bool,
    },
    /// Stops the server for good. Answers with the new place of its data, if it had any.
    RetireServer,
    /// Answers with [`Started`]. With a token, the node joins anew, and any data that it had is put aside.
    Start {
        node: NodeSpec,
        join_token: Option<String>,
        may_restart: bool,
        /// The key of secrets for a server that has none.
        secrets_key: Option<Digest>,
    },
    /// Answers with the last lines of a node's log.
    Log(Role),
    /// Installs Slurm's commands, and makes the cluster the default of all users.
    Share {
        addresses: Vec<String>,
        ca: String,
    },
    Stop {
        deletes_data: bool,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) site: Site,
    pub(crate) action: Action,
}

/// A node that has founded or joined a cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) role: Role,
    pub(crate) cluster: Digest,
    pub(crate) node: Digest,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Inspection {
    pub(crate) binary: Digest,
    pub(crate) nodes: Vec<Identity>,
    /// The keys of secrets in its server's data directory.
    #[serde(default)]
    pub(crate) secrets_keys: BTreeSet<Digest>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Restored {
    /// The root certificate.
    pub(crate) ca: String,
    /// The new place of the data of the host's earlier server.
    pub(crate) aside: Option<PathBuf>,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    Unchanged,
    Started,
    Restarted,
    /// It runs with an earlier binary or configuration.
    Outdated,
}

impl Change {
    pub fn name(self) -> &'static str {
        match self {
            Change::Unchanged => "unchanged",
            Change::Started => "started",
            Change::Restarted => "restarted",
            Change::Outdated => "outdated",
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Started {
    pub(crate) change: Change,
    pub(crate) has_systemd: bool,
}
