//! The requests to the binary on a host. They travel as JSON on the standard input of `ssh`, so no shell reads them, and
//! no list of processes shows their secrets.

use std::collections::BTreeSet;
use std::path::PathBuf;

use grey_autoscale::site::{SitePool, SiteWish};
use grey_proof::Digest;
use serde::{Deserialize, Serialize};

/// The argument that makes the binary serve a request.
pub(crate) const ARGUMENT: &str = "__host";
/// The same on a login node, where the request needs Slurm's commands.
pub(crate) const LOGIN_ARGUMENT: &str = "__login-node";
/// The argument that makes the binary exit with 0 if it can connect to the HOST:PORT that follows.
pub(crate) const REACH_ARGUMENT: &str = "__reach";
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
    /// Whether the host is a login node of Slurm. Several hosts may then share the directory.
    #[serde(default)]
    pub(crate) is_login_node: bool,
}

impl Site {
    pub(crate) fn argument(&self) -> &'static str {
        if self.is_login_node { LOGIN_ARGUMENT } else { ARGUMENT }
    }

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
    /// Answers with the size of a node's data in bytes.
    Measure(Role),
    LoginNode(LoginAction),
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

/// The requests to a login node.
#[derive(Serialize, Deserialize)]
pub(crate) enum LoginAction {
    /// Makes this host the one that may run the server. Answers with the [`Holder`] if another one is that.
    Claim {
        /// A host that the user has declared off. It loses its claim.
        off: Option<String>,
    },
    /// Stops the server on the host that holds the claim, and gives that up.
    Release,
    /// Writes the pools for the autoscaler. Answers with [`Planned`].
    Plan(PoolsSpec),
    /// Starts the server on a free port, unless it runs. Answers with [`Woken`].
    Wake {
        node: NodeSpec,
        /// A host, and the address at which compute nodes reach it, if the user has named one.
        address: Option<[String; 2]>,
        may_restart: bool,
        secrets_key: Option<Digest>,
    },
    /// Answers with the name of this host.
    Name,
    /// Gives the autoscaler an operator's token.
    Token(String),
    /// Answers whether this host can connect to HOST:PORT.
    Reaches(String),
}

/// The login node that may run the server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub(crate) host: String,
    pub(crate) ssh_port: u16,
    /// The address and the port of the server's last start.
    pub(crate) endpoint: Option<String>,
}

/// The pools as they should be.
#[derive(Serialize, Deserialize)]
pub(crate) struct PoolsSpec {
    pub(crate) site: SiteWish,
    /// The pools of an earlier answer, so that Slurm need not be asked again.
    pub(crate) known: Option<Vec<SitePool>>,
    pub(crate) max: u32,
    pub(crate) idle_ms: u64,
    pub(crate) work_dir: Option<String>,
    /// The user's own configurations, as in [`NodeSpec`].
    pub(crate) configs: Vec<String>,
    pub(crate) builds_here: bool,
}

/// The name of the pool that builds environments on the login node.
pub(crate) const BUILD_POOL: &str = grey_api::StoredEnvironment::BUILD_PARTITION;

#[derive(Serialize, Deserialize)]
pub(crate) struct Planned {
    pub(crate) pools: Vec<SitePool>,
    /// Whether the pools or the configuration of their workers differ from the last ones.
    pub(crate) has_changed: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Woken {
    pub(crate) started: Started,
    pub(crate) host: String,
    pub(crate) port: u16,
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
    /// The number of servers that it knew at the end of its last run.
    #[serde(default)]
    pub(crate) known_servers: usize,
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
    /// The name of its unit, if it has one.
    #[serde(default)]
    pub(crate) unit: Option<String>,
}
