//! `grey cluster init`.

use std::path::{Path, PathBuf};

use grey_client::error::{Error, REFUSED};
use grey_client::system::create_private_directory;
use grey_client::{Reporter, harmless};
use grey_proof::RootClass;
use serde::Serialize;

use super::node_config::ServerArguments;
use crate::cli::output::Output;

/// Arguments of `grey cluster init`.
#[derive(Debug, clap::Args)]
pub struct InitArguments {
    /// Create a cluster for tests of attestation: it can accept evidence under your own roots, and its root file,
    /// status and certificates say `lab`
    #[arg(long, help_heading = "New cluster")]
    lab: bool,
    #[command(flatten)]
    server: ServerArguments,
}

/// Result of `grey cluster init`.
#[derive(Serialize)]
struct Founded {
    cluster: String,
    ca_file: PathBuf,
    token_file: PathBuf,
    root_key_file: PathBuf,
    before: bool,
}

/// Creates a cluster, or reports the one that the data directory already has.
pub fn init(arguments: &InitArguments, data_dir: Option<&Path>, output: &Output) -> Result<u8, Error> {
    let config = arguments.server.config(data_dir)?;
    let class = if arguments.lab { RootClass::Lab } else { RootClass::Production };
    create_private_directory(&config.data_dir)
        .map_err(|error| Error::io("make", config.data_dir.display(), &error))?;
    let founded = grey_node::found::found(&config, class).map_err(|error| match error {
        grey_node::error::NodeError::FoundedOtherwise { .. } => {
            Error { exit_status: REFUSED, ..Error::failed(error.to_string()) }.hint(
                "the first server keeps its name and address; for another cluster, choose another directory \
                 with --data-dir",
            )
        }
        error => Error::failed(error.to_string()),
    })?;
    let result = Founded {
        cluster: founded.cluster.to_string(),
        ca_file: founded.ca_file,
        token_file: founded.token_file,
        root_key_file: founded.root_key_file,
        before: founded.before,
    };
    if result.before {
        output.note("the cluster already exists; nothing was changed");
    } else if config.join.is_some() {
        output.note(
            "this is a new cluster, although servers to join are named; to join theirs, start `grey server` with an \
             empty data directory",
        );
    }
    let root_key = if result.root_key_file.exists() {
        "keep it elsewhere; no server needs it to run"
    } else {
        "it is not there any more"
    };
    output.result(&result, || {
        format!(
            "cluster   {}\nroot      {} (for clients: GREY_CA)\ntoken     {} (for an operator: GREY_TOKEN; valid for 365 days)\nroot key  {} ({root_key})\n",
            result.cluster,
            harmless(&result.ca_file.display().to_string()),
            harmless(&result.token_file.display().to_string()),
            harmless(&result.root_key_file.display().to_string()),
        )
    })?;
    Ok(0)
}
