//! A worker's list of the servers. It must be current when the leader fails, because any server may lead next.

use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use grey_node::clock::{set_agreed, uptime_ms};
use grey_node::config::HostPort;
use grey_node::membership::ServerPlace;
use grey_node::node_client::Dialler;
use grey_node::spawn::spawn_blocking;
use grey_wire::{NodePlaneClient, ServersReply, ServersRequest};
use tokio::sync::watch;
use tonic::transport::Channel;

/// How often a worker tries the configured servers until one answers.
const FIND_INTERVAL: Duration = Duration::from_secs(5);
/// How often a worker asks the leader for the servers.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ADDRESS_BYTES: u64 = 1_024;

/// Replaces the list with that of an answer. Returns false if the answer has no servers.
pub(crate) fn adopt(answer: ServersReply, places: &watch::Sender<Vec<ServerPlace>>) -> bool {
    let found: Vec<ServerPlace> = answer.servers.into_iter().filter_map(place_of).collect();
    if found.is_empty() {
        return false;
    }
    places.send_if_modified(|known| core::mem::replace(known, found) != *known);
    true
}

/// Asks a server for all servers and the cluster's time. Returns the reason if it names none.
pub(crate) async fn learn_servers(
    client: &mut NodePlaneClient<Channel>,
    places: &watch::Sender<Vec<ServerPlace>>,
) -> Result<(), String> {
    let answer = client.servers(ServersRequest {}).await.map_err(|status| status.message().to_owned())?;
    set_agreed(Some(answer.get_ref().time_ms).filter(|time_ms| *time_ms > 0), uptime_ms());
    adopt(answer.into_inner(), places).then_some(()).ok_or_else(|| "it knows no servers".to_owned())
}

/// Asks the leader for all servers at an interval.
pub(crate) async fn follow_servers(
    mut leader: NodePlaneClient<Channel>,
    places: &watch::Sender<Vec<ServerPlace>>,
) -> Infallible {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        // The known servers stay until the next answer.
        drop(learn_servers(&mut leader, places).await);
    }
}

/// Asks the configured servers for all servers until one answers: those that the worker knows from its last run may
/// have other addresses now, or be gone.
pub async fn find_servers(
    configured: Vec<String>,
    dialler: Dialler,
    places: watch::Sender<Vec<ServerPlace>>,
    has_registered: Arc<AtomicBool>,
) {
    for round in (1..).take_while(|_: &u64| !places.is_closed()) {
        let mut reasons = Vec::new();
        for address in &configured {
            match ask_configured(address, &dialler, &places).await {
                Ok(()) => return,
                Err(reason) => reasons.push(format!("{address}: {reason}")),
            }
        }
        // A server that lags refuses a worker that has just joined, so the first round proves nothing.
        if round == 2 && !reasons.is_empty() && !has_registered.load(Ordering::Relaxed) {
            tracing::warn!(
                reasons = reasons.join("; "),
                "no server of --join answers this worker. It has an identity in its data directory, so it uses no join \
                 token; if the cluster was restored or has removed it, empty that directory"
            );
        }
        tokio::time::sleep(FIND_INTERVAL).await;
    }
}

/// The address in a worker's `server_file`, unless that cannot be read now.
pub fn listed_server(file: &Path) -> Option<HostPort> {
    let mut text = String::new();
    File::open(file).ok()?.take(MAX_ADDRESS_BYTES).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

/// Follows the only server to the address that a file has.
pub async fn follow_server_file(file: PathBuf, dialler: Dialler, places: watch::Sender<Vec<ServerPlace>>) {
    while !places.is_closed() {
        tokio::time::sleep(FIND_INTERVAL).await;
        let file = file.clone();
        let Ok(Some(listed)) = spawn_blocking(move || listed_server(&file)).await else { continue };
        let address = listed.to_string();
        if places.borrow().iter().all(|place| place.address != address) {
            // The next turn asks again.
            drop(ask_configured(&address, &dialler, &places).await);
        }
    }
}

/// Asks a configured server for all servers. Returns the reason if it names none.
async fn ask_configured(
    address: &str,
    dialler: &Dialler,
    places: &watch::Sender<Vec<ServerPlace>>,
) -> Result<(), String> {
    let mut dialled = dialler.dial(address, None).await.map_err(|error| error.to_string())?;
    let learned = tokio::time::timeout(ANSWER_TIMEOUT, learn_servers(&mut dialled.client, places)).await;
    learned.map_err(|_| "no answer".to_owned())?
}

/// The address and key of a server; none if the key cannot be read.
fn place_of(address: grey_wire::ServerAddress) -> Option<ServerPlace> {
    let tls_key = grey_wire::decode_digest(&address.tls_key).ok()?;
    Some(ServerPlace { number: address.number, address: address.address, tls_key })
}
