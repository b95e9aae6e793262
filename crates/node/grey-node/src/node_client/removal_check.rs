//! Whether this node still belongs to its cluster.
//!
//! A refusal by a server proves nothing, because a server that lags does not have the nodes that joined recently. Only
//! the leader's answer ends a node: it includes everything that was committed before the request, and a removed node
//! cannot join again under its key. The request needs no certificate, because that of a node that was removed while it
//! was off may have expired.
//!
//! A founder that starts again from the files of `grey cluster init` leads an empty cluster with the same keys. Its
//! answer must not end the others, whose error would advise to empty the only copies of the state.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grey_proof::Digest;
use grey_wire::{Standing, StandingRequest};
use tokio::sync::Notify;

use super::servers::Servers;
use crate::error::NodeError;

/// The shortest time between 2 rounds of requests.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The node that asks.
#[derive(Debug, Clone, Copy)]
pub enum Asker {
    Server { number: u64 },
    Worker { incarnation: u64 },
}

/// A request to check whether this node still belongs to the cluster.
#[derive(Debug, Clone, Default)]
pub struct RemovalCheck(Arc<Notify>);

impl RemovalCheck {
    /// Requests a check.
    pub fn raise(&self) {
        self.0.notify_one();
    }

    /// Returns the error to end with, once the leader reports this TLS key's node as removed or superseded. `servers`
    /// are dialled without a certificate.
    pub async fn until_removed(
        &self,
        servers: &Servers,
        tls_key: &Digest,
        asker: Asker,
        directory: &Path,
    ) -> NodeError {
        let (server, incarnation) = match asker {
            Asker::Server { number } => (number, 0),
            Asker::Worker { incarnation } => (0, incarnation),
        };
        let asked = StandingRequest { tls_key: Bytes::copy_from_slice(&tls_key.0), server, incarnation };
        let directory = directory.display().to_string();
        loop {
            self.0.notified().await;
            // Nobody can have removed the only server, and its connection to itself would keep it from resting.
            if servers.places().iter().all(|place| server > 0 && place.number == server) {
                continue;
            }
            let mut answers = Vec::new();
            // This node may not know the leader. The other servers forward the request.
            for place in servers.places() {
                match servers.standing(&place, asked.clone()).await {
                    // A removed server may still lead other removed ones, after `grey cluster recover`.
                    Ok(Standing::Removed) if server > 0 => return NodeError::Removed { directory },
                    Ok(Standing::Superseded) => return NodeError::Superseded { directory },
                    Ok(standing) => answers.push((standing, place)),
                    Err(error) => {
                        tracing::debug!(server = place.number, %error, "does not say whether this node belongs");
                    }
                }
            }
            let place_of =
                |standing| answers.iter().find(|answer| answer.0 == standing).map(|answer| &answer.1);
            let is_blocked = place_of(Standing::Blocked).is_some();
            let removed = place_of(Standing::Removed);
            if removed.is_some() && !is_blocked && place_of(Standing::Belongs).is_none() {
                return NodeError::Removed { directory };
            }
            if let Some(place) = place_of(Standing::Unknown) {
                tracing::error!(
                    "the server at {} leads a cluster with the same keys that never had this server: it has started \
                     from a copy of its first data directory. Stop it, and replace it with `grey node remove` and an \
                     empty directory. Keep the data of this server",
                    place.address
                );
            }
            if is_blocked {
                tracing::warn!("this node is blocked; waiting for `grey node unblock`");
            }
            if removed.is_some() {
                // The answers also differ if the node was removed between them.
                self.raise();
            }
            tokio::time::sleep(MIN_CHECK_INTERVAL).await;
        }
    }
}
