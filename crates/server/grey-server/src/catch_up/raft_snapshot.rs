//! A server that lacks more than the others' logs still have fetches a snapshot of the state from the leader.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use grey_disk::Disk;
use grey_node::error::NodeError;
use grey_node::membership::ServerPlace;
use grey_node::node_client::Servers;
use grey_node::spawn::spawn_blocking;
use grey_replica::FetchedSnapshot;
use grey_store::Incoming;
use grey_wire::SnapshotRequest;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;

use super::initial_sync::read_from;
use crate::messages::Message;

/// Fetches a snapshot whenever the replica asks for one, and answers it, until the node ends.
pub async fn catch_up(
    mut wanted: UnboundedReceiver<u64>,
    disk: Arc<dyn Disk>,
    servers: Servers,
    places: watch::Receiver<Vec<ServerPlace>>,
    control: Sender<Message>,
) {
    while let Some(from) = wanted.recv().await {
        let place = places.borrow().iter().find(|place| place.number == from).cloned();
        let fetched = match place {
            Some(place) => fetch(&disk, &servers, &place).await,
            None => Err("its address is unknown".to_owned()),
        };
        let snapshot = fetched.inspect_err(|reason| {
            tracing::warn!(server = from, reason, "fetching a snapshot failed; retrying");
        });
        if control.send(Message::Fetched(snapshot.ok().map(Box::new))).is_err() {
            return;
        }
    }
}

async fn fetch(
    disk: &Arc<dyn Disk>,
    servers: &Servers,
    place: &ServerPlace,
) -> Result<FetchedSnapshot, String> {
    let disk = disk.clone();
    let opened = spawn_blocking(move || {
        let incoming = Incoming::open(&disk)?;
        Ok::<_, NodeError>((incoming.position(), incoming))
    });
    let text = |error: NodeError| error.to_string();
    let (position, incoming) = opened.await.map_err(|error| error.to_string())?.map_err(text)?;
    tracing::info!(
        server = place.number,
        "this server lags behind the log of the leader; fetching a snapshot"
    );
    let request = SnapshotRequest {
        state_only: true,
        index: position.index,
        after: position.after.into(),
        ..SnapshotRequest::default()
    };
    read_from(servers, place, request, move |reader| Ok(incoming.receive(reader)?)).await
}
