//! `grey cluster rekey`: certifies the next issuing key with the root key, which never leaves this machine.

use std::path::PathBuf;

use grey_api::{ClientError, ErrorCode, calls};
use grey_client::Reporter;
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;

use crate::cli::keys::issuing_key;
use crate::cli::output::Output;

/// How often the command asks for a key, if the leader changes each time before the key is certified.
const MAX_ROUNDS: u32 = 3;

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
        let term = async || client.call(calls::get_cluster()).await.ok().map(|status| status.term);
        let mut rounds_left = MAX_ROUNDS;
        let key = loop {
            rounds_left -= 1;
            let asked_in = term().await;
            let asked = client.call(calls::request_issuing_key()).await?;
            let certified = grey_node::credentials::certify(&arguments.root_key, &asked);
            let certified = certified.map_err(|error| Error::failed(error.to_string()))?;
            let answer = client.call(calls::certify_issuing_key(&certified)).await;
            // Only the leader that made the key has it. Its successor refuses, and nothing has changed.
            let problem = answer.as_ref().err().and_then(ClientError::problem);
            let is_refused = problem.is_some_and(|problem| problem.code == ErrorCode::Conflict);
            if !is_refused || rounds_left == 0 || term().await == asked_in {
                break answer?;
            }
        };
        output.note("nodes renew their certificates within 1 min; earlier proofs stay valid");
        output.result(&key, || format!("issuing key {}\n", issuing_key(&key)))?;
        Ok(0)
    })
}
