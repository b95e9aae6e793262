//! `grey cluster rekey`: certifies the next issuing key with the root key, which never leaves this machine.

use std::path::PathBuf;

use grey_client::Reporter;
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_deploy::keys;

use crate::cli::keys::issuing_key;
use crate::cli::output::Output;

/// Arguments of `grey cluster rekey`.
#[derive(clap::Args)]
pub struct RekeyArguments {
    /// Root key of the cluster, created by `grey cluster init`. It stays on this machine
    #[arg(long, value_name = "FILE")]
    root_key: PathBuf,
}

/// Replaces the issuing key.
pub fn rekey(arguments: &RekeyArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = connect(target, output).await?;
        let key = keys::rekey(&client, &keys::root_key_in(&arguments.root_key)?).await?;
        output.note("nodes renew their certificates within 1 min; earlier proofs stay valid");
        output.result(&key, || format!("issuing key {}\n", issuing_key(&key)))?;
        Ok(0)
    })
}
