//! Carries a worker's connection to another server. The worker authenticates there itself, so it gains no right.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use grey_node::membership::MembershipView;
use grey_node::node_client::{open_socket, read_pieces, write_pieces};
use grey_node::spawn::spawn_future;
use grey_proof::Digest;
use grey_wire::{RelayPiece, decode_digest};
use parking_lot::Mutex;
use tonic::{Status, Streaming};

use super::gate::invalid;
use super::worker_addresses::ConnectedFrom;

/// A worker has about 4 connections to each server, and one for each `grey task exec`.
const MAX_PER_WORKER: usize = 64;
const MAX_RELAYS: usize = 4_096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The relayed connections of each worker. Each holds a reference to its worker's entry.
#[derive(Default)]
pub struct Relays(Mutex<BTreeMap<Digest, Arc<()>>>);

impl Relays {
    fn permit(&self, worker: Digest) -> Result<Arc<()>, Status> {
        let count = |entry: &Arc<()>| Arc::strong_count(entry) - 1;
        let mut open = self.0.lock();
        open.retain(|_, entry| count(entry) > 0);
        if open.get(&worker).map_or(0, count) >= MAX_PER_WORKER
            || open.values().map(count).sum::<usize>() >= MAX_RELAYS
        {
            return Err(Status::resource_exhausted(format!(
                "this server relays at most {MAX_PER_WORKER} connections for one worker, and {MAX_RELAYS} in all; let \
                 the workers reach every server"
            )));
        }
        Ok(open.entry(worker).or_default().clone())
    }

    /// Connects to the server that `opening` names, and returns its bytes. The other server sees only this one's
    /// address, so `from` lists that of the worker here.
    pub(super) async fn open(
        &self,
        membership: &MembershipView,
        (worker, from): (Digest, ConnectedFrom),
        (opening, pieces): (RelayPiece, Streaming<RelayPiece>),
        refused: BoxFuture<'static, Status>,
    ) -> Result<BoxStream<'static, Result<RelayPiece, Status>>, Status> {
        let key = decode_digest(&opening.tls_key).map_err(invalid)?;
        let place = membership.servers().find(|place| place.tls_key == key);
        let place = place.ok_or_else(|| Status::not_found("no server of the cluster has this key"))?;
        let permit = self.permit(worker)?;
        let socket = tokio::time::timeout(CONNECT_TIMEOUT, open_socket(&place.address)).await;
        let socket = socket.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
            Status::unavailable(format!("this server cannot reach {} either: {error}", place.address))
        })?;
        let ((reader, writer), held) = (socket.into_split(), permit.clone());
        // A task of its own, so that one direction moves while the other one is full.
        let writing = spawn_future(async move {
            let _held = (held, from);
            tokio::select! {
                () = write_pieces(pieces, writer) => {}
                _ = refused => {}
            }
        });
        let ended = async move {
            let _permit = permit;
            drop(writing.await);
        };
        Ok(read_pieces(reader).take_until(ended).map(Ok).boxed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relays_are_limited_for_each_worker_and_in_all() {
        let relays = Relays::default();
        let take =
            |worker| (0..100).filter_map(|_| relays.permit(Digest([worker; 32])).ok()).collect::<Vec<_>>();
        let mut held: Vec<_> = (0..70).map(take).collect();
        assert_eq!((held[0].len(), held.concat().len()), (MAX_PER_WORKER, MAX_RELAYS));
        held[0].pop();
        assert_eq!(take(99).len(), 1);
    }
}
