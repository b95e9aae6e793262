//! Retries of requests while a node does not answer.

use std::time::Duration;

use grey_api::{Address, Client, ClientError, ErrorCode};
use serde::de::DeserializeOwned;

use crate::cli::error::CliError;
use crate::cli::output::{Output, harmless};
use crate::cli::system::is_locked;

/// Interval and maximum number of retries.
const INTERVAL: Duration = Duration::from_millis(500);
const MAX_RETRIES: u32 = 60;
/// Retries without a message. A restarted server answers within this time.
const SILENT_RETRIES: u32 = 4;
/// Maximum retries after the local cluster has ended: it does not start again by itself.
const RETRIES_WHEN_ENDED: u32 = 3;

/// Retries of a download whose body broke.
pub const BROKEN_RETRIES: u32 = 3;

/// Whether the local cluster behind a client has ended: no process holds its directory.
pub fn has_ended(client: &Client) -> bool {
    match client.address() {
        Address::Unix(socket) => {
            socket.parent().is_some_and(|directory| directory.join("lock").exists() && !is_locked(directory))
        }
        Address::Http { .. } | Address::Https { .. } => false,
    }
}

/// Gets a document from a cluster that has answered before, and outlasts any outage of its servers.
pub async fn get_patiently<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    output: &Output,
) -> Result<T, CliError> {
    let mut tries = 0;
    loop {
        match client.get(path).await {
            Ok(document) => return Ok(document),
            Err(error) => await_cluster(client, &mut tries, error, output).await?,
        }
    }
}

/// Waits before a retry under the same key. Returns the error if a retry is pointless.
pub async fn again(
    client: &Client,
    tries: &mut u32,
    error: ClientError,
    output: &Output,
) -> Result<(), CliError> {
    pause(client, tries, error, Some(MAX_RETRIES), output).await
}

/// Like [`again`], for a command that waits for tasks. They go on during an outage, so it waits without a limit.
pub async fn await_cluster(
    client: &Client,
    tries: &mut u32,
    error: ClientError,
    output: &Output,
) -> Result<(), CliError> {
    pause(client, tries, error, None, output).await
}

async fn pause(
    client: &Client,
    tries: &mut u32,
    error: ClientError,
    most: Option<u32>,
    output: &Output,
) -> Result<(), CliError> {
    let wait = match error.problem() {
        // The client has already retried these errors.
        Some(problem)
            if matches!(
                problem.code,
                ErrorCode::Overloaded
                    | ErrorCode::RateExceeded
                    | ErrorCode::QueueFull
                    | ErrorCode::QuotaInUse
            ) =>
        {
            None
        }
        Some(problem) if problem.status >= 500 || problem.status == 429 => problem.retry_after_ms,
        Some(_) => None,
        None => matches!(error, ClientError::Broken { .. } | ClientError::Unreachable { .. })
            .then_some(u64::try_from(INTERVAL.as_millis()).unwrap_or(500)),
    };
    let full = error.problem().is_some_and(|problem| problem.code == ErrorCode::DiskFull);
    *tries = tries.saturating_add(1);
    let most = if has_ended(client) { Some(RETRIES_WHEN_ENDED) } else { most };
    match wait {
        Some(wait_ms) if most.is_none_or(|most| *tries <= most) && !full => {
            // The client itself announces its retries of requests that a server refused.
            if *tries == SILENT_RETRIES && error.problem().is_none() {
                let limit = most.map(|most| format!("for {} s", INTERVAL.saturating_mul(most).as_secs()));
                let limit = limit.as_deref().unwrap_or("until the cluster answers");
                output.note(&format!("{}; trying again {limit}", harmless(&error.to_string())));
            }
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
            Ok(())
        }
        _ => Err(error.into()),
    }
}
