//! `grey cluster rekey`: certifies the next issuing key with the root key, which never leaves this machine.

use std::path::PathBuf;

use grey_api::calls;

use crate::cli::connection::session::{Target, connect};
use crate::cli::error::CliError;
use crate::cli::keys::issuing_key;
use crate::cli::output::Output;
use crate::cli::system::block_on;

/// Arguments of `grey cluster rekey`.
#[derive(clap::Args)]
pub struct RekeyArguments {
    /// Root key of the cluster, created by `grey cluster init`. It stays on this machine
    #[arg(long, value_name = "FILE")]
    root_key: PathBuf,
}

/// Replaces the issuing key.
pub fn rekey(arguments: &RekeyArguments, target: &Target, output: &Output) -> Result<u8, CliError> {
    block_on(async {
        let client = connect(target, output).await?;
        let asked = client.call(calls::request_issuing_key()).await?;
        let certified = grey_node::credentials::certify(&arguments.root_key, &asked);
        let certified = certified.map_err(|error| CliError::failed(error.to_string()))?;
        let key = client.call(calls::certify_issuing_key(&certified)).await?;
        output.note("nodes renew their certificates within 1 min; earlier proofs stay valid");
        output.result(&key, || format!("issuing key {}\n", issuing_key(&key)))?;
        Ok(0)
    })
}
