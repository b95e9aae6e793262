//! The threads that run beside a server on a login node: the autoscaler, and a watch of the claim. In one process, they
//! are killed and started again together.

use std::fs;
use std::path::Path;
use std::time::Duration;

use grey_api::{Address, Client, Trust};
use grey_client::error::{ANSWER_IS_NO, Error};
use grey_io::backoff::Backoff;
use grey_node::credentials::CA_FILE;

use super::Files;
use crate::host::error::HostError;

const CLAIM_INTERVAL: Duration = Duration::from_secs(20);
/// The bounds of the pause before the autoscaler starts again. At first it waits for the server and for its token.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// Ends the process once another host may run the server, which happens if this one was wrongly declared off.
fn watch_claim(files: &Files) {
    loop {
        std::thread::sleep(CLAIM_INTERVAL);
        if let Err(error @ HostError::NotHolder { .. }) = files.claim().must_be_own() {
            tracing::error!(%error, "exiting at once, because two servers must not write the same files");
            std::process::exit(ANSWER_IS_NO.into());
        }
    }
}

fn client(site_directory: &Path, data_dir: &Path, port: u16) -> Result<Client, Error> {
    let token_file = Files::of(site_directory).token();
    let token = move || fs::read_to_string(&token_file).ok();
    let ca_file = data_dir.join(CA_FILE);
    let ca = fs::read(&ca_file).map_err(|error| Error::io("read", ca_file.display(), &error))?;
    let trust = Trust::from_pem(&ca).map_err(|error| Error::failed(error.to_string()))?;
    let first = token().ok_or_else(|| Error::failed("it has no token yet"))?;
    let address = Address::Https { host: "127.0.0.1".to_owned(), port };
    Ok(Client::new(address, Some(first)).with_trust(trust).with_token_source(token))
}

fn autoscale(site_directory: &Path, data_dir: &Path, port: u16) {
    let pools = Files::of(site_directory).pools();
    let mut pauses = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
    let mut last_error = None;
    loop {
        std::thread::sleep(pauses.next_wait());
        let ran = client(site_directory, data_dir, port).and_then(|client| {
            grey_autoscale::run_with(&pools, client, &|text| tracing::info!("autoscaler: {text}"))
        });
        let Err(error) = ran;
        if last_error.as_ref() != Some(&error.message) {
            tracing::warn!(reason = error.message, "the autoscaler does not run yet");
            last_error = Some(error.message);
        }
    }
}

/// Starts the threads, if this is the data directory of a server that `grey cluster up --slurm` has set up.
///
/// # Errors
/// When another login node may run that server.
pub fn attend_login_node(data_dir: &Path, port: u16) -> Result<(), Error> {
    let Some(site_directory) = data_dir.parent().map(Path::to_owned) else { return Ok(()) };
    let files = Files::of(&site_directory);
    if !files.pools().exists() || !files.worker_config().exists() {
        return Ok(());
    }
    let is_own = files.claim().must_be_own();
    is_own.map_err(|error| Error::failed(error.to_string()).hint("start it with `grey cluster up`"))?;
    let data_dir = data_dir.to_owned();
    let failed = |error: grey_node::error::NodeError| Error::failed(error.to_string());
    grey_node::spawn::spawn("claim", move || watch_claim(&files)).map_err(failed)?;
    grey_node::spawn::spawn("autoscale", move || autoscale(&site_directory, &data_dir, port))
        .map_err(failed)?;
    Ok(())
}
