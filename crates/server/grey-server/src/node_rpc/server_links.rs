//! One server's messages to the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::Duration;

use grey_core::NodeVersion;
use grey_node::membership::ServerPlace;
use grey_node::node_client::{Dialler, RemovalCheck};
use grey_node::spawn::spawn_future;
use grey_proof::Digest;
use grey_replica::{OutgoingMessage, Peer, PeerMessage};
use grey_wire::{ReplicateRequest, ServersRequest, hello, replicate_request};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_stream::{Stream, StreamExt};

use crate::messages::{Message, PeerEvent};

/// The spare connections to each server. At 10 % of loss, 1 probe in 4 stalls too.
const SPARE_CONNECTIONS: usize = 3;
const SPARE_DIAL_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// The next connection number. Servers and workers share the sequence.
static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// A number that no other connection of this process has.
pub(super) fn next_connection() -> u64 {
    NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed)
}

/// The first message of this server to another one.
#[derive(Debug, Clone)]
pub struct OwnHello {
    pub cluster: Digest,
    pub version: NodeVersion,
}

/// Connects to the servers that the control thread asks for, and sends them its messages, until it ends.
pub async fn dial_servers(
    dialler: Dialler,
    own: OwnHello,
    mut asked: UnboundedReceiver<ServerPlace>,
    control: Sender<Message>,
    doubt: RemovalCheck,
) {
    while let Some(place) = asked.recv().await {
        let (dialler, own, control, doubt) = (dialler.clone(), own.clone(), control.clone(), doubt.clone());
        spawn_future(async move {
            if let Err(reason) = send_to(&dialler, &own, &place, &control, &doubt).await {
                // This server may have been removed.
                doubt.raise();
                tracing::debug!(server = place.number, address = place.address, reason, "no connection");
                // The control thread is gone only when the node ends.
                drop(control.send(Message::Peer(PeerEvent::Unreachable(place.number))));
            }
        });
    }
}

/// The messages of a connection. Each counts as written once the transport takes it.
fn messages(
    own: &OwnHello,
    parcels: UnboundedReceiver<OutgoingMessage>,
    peer: Peer,
    connection: u64,
    control: Sender<Message>,
) -> impl Stream<Item = ReplicateRequest> + Send + use<> {
    let first = ReplicateRequest {
        message: Some(replicate_request::Message::Hello(hello(&own.cluster, Some(&own.version)))),
    };
    let rest = UnboundedReceiverStream::new(parcels).filter_map(move |parcel| {
        let number = parcel.number;
        drop(control.send(Message::Peer(PeerEvent::Written { peer, connection, number })));
        match parcel.message {
            PeerMessage::Server(bytes) => {
                Some(ReplicateRequest { message: Some(replicate_request::Message::Engine(bytes.into())) })
            }
            PeerMessage::Worker(_) => None,
        }
    });
    tokio_stream::once(first).chain(rest)
}

/// Keeps a spare connection to a server, and probes it on request. A new connection would need too many packets.
async fn probe(dialler: Dialler, place: ServerPlace, wanted: Arc<Notify>, control: Sender<Message>) {
    loop {
        tokio::time::sleep(SPARE_DIAL_INTERVAL).await;
        let Ok(mut spare) = dialler.dial(&place.address, Some(place.tls_key)).await else { continue };
        loop {
            wanted.notified().await;
            let Ok(answer) = spare.client.servers(ServersRequest {}).await else { break };
            let event = PeerEvent::Probed { server: place.number, leader: answer.get_ref().leader };
            drop(control.send(Message::Peer(event)));
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}

/// Sends a server its messages until the connection ends. The error says why there was no connection.
async fn send_to(
    dialler: &Dialler,
    own: &OwnHello,
    place: &ServerPlace,
    control: &Sender<Message>,
    doubt: &RemovalCheck,
) -> Result<(), String> {
    let dialled = dialler.dial(&place.address, Some(place.tls_key)).await;
    let mut client = dialled.map_err(|error| error.to_string())?.client;
    let (peer, connection) = (Peer::Server(place.number), next_connection());
    let (parcels, written) = unbounded_channel();
    let messages = messages(own, written, peer, connection, control.clone());
    drop(control.send(Message::Peer(PeerEvent::Connected { peer, connection, parcels })));
    let wanted = Arc::new(Notify::new());
    drop(
        control
            .send(Message::Peer(PeerEvent::Probes { server: place.number, wanted: Arc::downgrade(&wanted) })),
    );
    let _probes: JoinSet<()> = (0..SPARE_CONNECTIONS)
        .map(|_| probe(dialler.clone(), place.clone(), wanted.clone(), control.clone()))
        .collect();
    if let Err(status) = client.replicate(messages).await {
        let reason = status.message();
        tracing::debug!(server = place.number, reason, code = ?status.code(), "a connection to a server ended");
        if matches!(status.code(), tonic::Code::PermissionDenied | tonic::Code::Unauthenticated) {
            doubt.raise();
            tracing::warn!(server = place.number, reason, "another server refuses this server's messages");
            // An immediate retry would get the same answer.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    drop(control.send(Message::Peer(PeerEvent::Disconnected { peer, connection })));
    Ok(())
}
