//! The addresses of the cluster's servers and workers, which tasks with the network `internet` cannot reach.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use grey_exec::ClusterAddresses;
use grey_node::config::HostPort;
use grey_node::membership::ServerPlace;
use grey_node::node_client::Servers;
use grey_node::spawn::spawn_task;
use tokio::sync::watch;

/// How often names are resolved again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How long the resolvers may take for one name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the address of a worker counts after the servers have listed it last. A worker may only restart.
const WORKER_KEPT_FOR: Duration = Duration::from_secs(60 * 60);

/// Addresses by host and port. A name that cannot be resolved keeps its last addresses.
#[derive(Default)]
struct Known(BTreeMap<String, Vec<IpAddr>>);

impl Known {
    async fn resolve(&mut self, names: Vec<String>) -> Vec<IpAddr> {
        self.0.retain(|name, _| names.contains(name));
        for name in names {
            let asked = async {
                let found = tokio::net::lookup_host(&name).await?;
                std::io::Result::Ok(found.map(|address| address.ip()).collect())
            };
            let found = tokio::time::timeout(RESOLVE_TIMEOUT, asked).await;
            match found {
                Ok(Ok(found)) => {
                    self.0.insert(name, found);
                }
                Ok(Err(error)) => {
                    tracing::debug!(server = name, %error, "the server's name cannot be resolved; retrying");
                }
                Err(_) => {
                    tracing::debug!(server = name, "the server's name is not resolved in time; retrying")
                }
            }
        }
        self.0.values().flatten().copied().collect()
    }
}

/// The addresses of workers, and when the servers have listed each.
#[derive(Default)]
struct Workers(BTreeMap<IpAddr, Instant>);

impl Workers {
    fn add(&mut self, found: impl IntoIterator<Item = IpAddr>, now: Instant) {
        self.0.extend(found.into_iter().map(|address| (address, now)));
        self.0.retain(|_, seen| now.saturating_duration_since(*seen) < WORKER_KEPT_FOR);
    }

    /// Asks all servers, because this worker may not know the leader.
    async fn ask(&mut self, servers: &Servers) {
        for place in servers.places() {
            match servers.worker_addresses(&place).await {
                Ok(found) => self.add(found, Instant::now()),
                // Earlier versions cannot list them.
                Err(error) => {
                    tracing::debug!(server = place.number, %error, "the addresses of workers are not known");
                }
            }
        }
    }
}

/// Returns the addresses of all servers and workers, which stay up to date. `configured` are the servers by which the
/// worker finds its cluster.
pub(super) async fn follow_addresses(
    configured: &[HostPort],
    servers: Servers,
    mut places: watch::Receiver<Vec<ServerPlace>>,
) -> ClusterAddresses {
    let configured: Vec<String> = configured.iter().map(ToString::to_string).collect();
    let names = move |places: &[ServerPlace]| {
        let mut names = configured.clone();
        names.extend(places.iter().map(|place| place.address.clone()));
        names.sort_unstable();
        names.dedup();
        names
    };
    let (addresses, mut known) = (ClusterAddresses::default(), Known::default());
    let asked = names(&places.borrow_and_update());
    addresses.set(known.resolve(asked).await);
    let followed = addresses.clone();
    spawn_task("addresses", async move {
        let mut workers = Workers::default();
        loop {
            workers.ask(&servers).await;
            let servers = known.0.values().flatten().copied();
            followed.set(servers.chain(workers.0.keys().copied()).collect());
            if let Ok(Err(_)) = tokio::time::timeout(REFRESH_INTERVAL, places.changed()).await {
                // The worker ends.
                return;
            }
            let asked = names(&places.borrow_and_update());
            known.resolve(asked).await;
        }
    });
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_of_a_worker_counts_for_an_hour_after_it_was_listed() {
        let (mut workers, begun) = (Workers::default(), Instant::now());
        let address = |last: u8| IpAddr::from([203, 0, 113, last]);
        workers.add([address(1), address(2)], begun);
        workers.add([address(2)], begun + WORKER_KEPT_FOR / 2);
        assert_eq!(workers.0.len(), 2);
        workers.add([], begun + WORKER_KEPT_FOR);
        assert_eq!(workers.0.keys().copied().collect::<Vec<_>>(), [address(2)]);
    }
}
