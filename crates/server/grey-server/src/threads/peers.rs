//! The connections of a server, as its control thread sees them: messages to send, and servers to dial.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use grey_node::error::NodeError;
use grey_node::membership::ServerPlace;
use grey_replica::{OutgoingMessage, Peer, Server};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

use crate::messages::PeerEvent;

struct Connection {
    number: u64,
    parcels: UnboundedSender<OutgoingMessage>,
}

/// The connections of a server.
pub struct Peers {
    own: u64,
    dial: UnboundedSender<ServerPlace>,
    connections: BTreeMap<Peer, Connection>,
    dialling: BTreeSet<u64>,
    probes: BTreeMap<u64, Weak<Notify>>,
    /// Servers that have sent a message to this one.
    heard: BTreeSet<u64>,
    /// The addresses of servers at the last start of this one.
    known: BTreeMap<u64, ServerPlace>,
}

impl Peers {
    pub fn new(own: u64, dial: UnboundedSender<ServerPlace>, known: Vec<ServerPlace>) -> Peers {
        let known = known.into_iter().map(|place| (place.number, place)).collect();
        Peers {
            own,
            dial,
            connections: BTreeMap::new(),
            dialling: BTreeSet::new(),
            probes: BTreeMap::new(),
            heard: BTreeSet::new(),
            known,
        }
    }

    /// Whether this is the current connection to the peer. Messages of a replaced connection are ignored.
    pub(crate) fn is_present(&self, peer: Peer, connection: u64) -> bool {
        self.connections.get(&peer).is_some_and(|known| known.number == connection)
    }

    /// Records that a server has sent a message.
    pub(crate) fn heard(&mut self, server: u64) {
        self.heard.insert(server);
    }

    pub fn event(&mut self, server: &mut Server, event: PeerEvent) -> Result<(), NodeError> {
        match event {
            PeerEvent::Connected { peer, connection, parcels } => {
                if let Peer::Server(number) = peer {
                    self.dialling.remove(&number);
                }
                if self.connections.remove(&peer).is_some() {
                    server.disconnected(peer);
                }
                match server.connected(peer) {
                    Ok(()) => drop(self.connections.insert(peer, Connection { number: connection, parcels })),
                    // The channel is dropped, which ends the connection.
                    Err(error) => tracing::warn!(?peer, %error, "a connection was refused"),
                }
            }
            PeerEvent::Disconnected { peer, connection } => {
                if self.is_present(peer, connection) {
                    self.connections.remove(&peer);
                    server.disconnected(peer);
                }
            }
            PeerEvent::Version { server: number, version } => server.heard_version(number, version),
            PeerEvent::Probes { server: number, wanted } => {
                self.probes.retain(|_, wanted| wanted.strong_count() > 0);
                self.probes.insert(number, wanted);
            }
            PeerEvent::Probed { server: number, leader } => server.replica_mut().probed(number, leader),
            PeerEvent::Unreachable(number) => {
                self.dialling.remove(&number);
                server.disconnected(Peer::Server(number));
            }
            PeerEvent::Written { peer, connection, number } => {
                if self.is_present(peer, connection) {
                    server.sent(peer, number);
                }
            }
        }
        Ok(())
    }

    /// Sends the messages that the outboxes release, and dials servers without a connection.
    pub(crate) fn pump(&mut self, server: &mut Server) {
        let mut broken = Vec::new();
        for peer in server.busy_peers() {
            let Some(connection) = self.connections.get(&peer) else { continue };
            while let Some(parcel) = server.take(peer) {
                let number = parcel.number;
                if connection.parcels.send(parcel).is_err() {
                    server.not_sent(peer, number);
                    broken.push(peer);
                    break;
                }
            }
        }
        for peer in broken {
            self.connections.remove(&peer);
            server.disconnected(peer);
        }
        let silent = self.probes.iter().filter(|(number, _)| server.replica().wants_probe(**number));
        silent.filter_map(|(_, wanted)| wanted.upgrade()).for_each(|wanted| wanted.notify_waiters());
        self.dial(server);
    }

    fn dial(&mut self, server: &mut Server) {
        let membership = server.replica().membership();
        let members = membership.voters.iter().chain(&membership.voters_outgoing).chain(&membership.learners);
        let mut wanted: BTreeSet<u64> = members.copied().collect();
        // A server that has just joined is not in its own membership yet, and must answer the others.
        if !wanted.contains(&self.own) {
            wanted.extend(&self.heard);
        }
        wanted.remove(&self.own);
        for number in wanted {
            let peer = Peer::Server(number);
            if self.connections.contains_key(&peer) || self.dialling.contains(&number) {
                continue;
            }
            let Some(place) = self.place(server, number) else { continue };
            if server.may_connect(peer).is_ok() && self.dial.send(place).is_ok() {
                self.dialling.insert(number);
            }
        }
    }

    fn place(&self, server: &Server, number: u64) -> Option<ServerPlace> {
        let row = server.state().node_of_server(number).filter(|row| !row.address.is_empty());
        let place = row.map(|row| ServerPlace { number, address: row.address.clone(), tls_key: row.tls_key });
        place.or_else(|| self.known.get(&number).cloned())
    }
}
