//! The failures on a host.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub(super) enum HostError {
    #[error("cannot {action} {}: {error}", path.display())]
    Io { action: &'static str, path: PathBuf, error: io::Error },
    #[error("the binary on the host has another version than this one: {0}")]
    OtherVersion(serde_json::Error),
    #[error("its copy is damaged")]
    DamagedCopy,
    #[error("it is older than the cluster's feature level")]
    TooOld,
    #[error("--config: {0}")]
    Config(String),
    #[error("`{command}` has failed: {said}")]
    Command { command: String, said: String },
    #[error("its {role} has exited:\n{}", log.join("\n"))]
    Exited { role: &'static str, log: Vec<String> },
    #[error("{0}")]
    Restore(String),
    #[error("its {0} does not stop")]
    DoesNotStop(&'static str),
    #[error("this host is {own}, and the server belongs to {holder}")]
    NotHolder { own: String, holder: String },
    #[error("no port is free for the server; choose one with --port")]
    NoPort,
    #[error("{0}")]
    Autoscaler(String),
    #[error(transparent)]
    Site(#[from] grey_autoscale::site::SiteError),
    #[error(transparent)]
    Node(#[from] grey_node::error::NodeError),
}

impl HostError {
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> HostError {
        move |error| HostError::Io { action, path: path.to_owned(), error }
    }
}
