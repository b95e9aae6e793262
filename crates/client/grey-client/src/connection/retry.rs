//! Commands that go on during an outage: when they give up, and what they tell the user. The client chooses the pauses.

use grey_api::{Address, Call, Client, ClientError, OUTAGE_PAUSE, Patience};

use crate::error::Error;
use crate::system::is_locked;
use crate::{Reporter, harmless};

/// Maximum retries of a request that starts work.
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
pub async fn get_patiently<T, Q>(
    client: &Client,
    call: Call<T, Q>,
    reporter: &dyn Reporter,
) -> Result<T, Error> {
    let mut tries = 0;
    loop {
        match client.call(call.clone()).await {
            Ok(document) => return Ok(document),
            Err(error) => await_cluster(client, &mut tries, error, reporter).await?,
        }
    }
}

/// Waits before a retry under the same key. Returns the error if a retry is pointless.
pub async fn again(
    client: &Client,
    tries: &mut u32,
    error: ClientError,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    pause(client, tries, error, Patience::Start, reporter).await
}

/// Like [`again`], for a command that waits for tasks. They go on during an outage, so it waits without a limit.
pub async fn await_cluster(
    client: &Client,
    tries: &mut u32,
    error: ClientError,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    pause(client, tries, error, Patience::Wait, reporter).await
}

async fn pause(
    client: &Client,
    tries: &mut u32,
    error: ClientError,
    patience: Patience,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    *tries = tries.saturating_add(1);
    let most = match patience {
        _ if has_ended(client) => Some(RETRIES_WHEN_ENDED),
        Patience::Start => Some(MAX_RETRIES),
        Patience::Wait => None,
    };
    match error.pause(patience) {
        Some(pause) if most.is_none_or(|most| *tries <= most) => {
            // The client itself announces its retries of requests that a server refused.
            if *tries == SILENT_RETRIES && error.problem().is_none() {
                let limit = most.map(|most| format!("for {} s", OUTAGE_PAUSE.saturating_mul(most).as_secs()));
                let limit = limit.as_deref().unwrap_or("until the cluster answers");
                reporter.note(&format!("{}; trying again {limit}", harmless(&error.to_string())));
            }
            tokio::time::sleep(pause).await;
            Ok(())
        }
        _ => Err(error.into()),
    }
}
