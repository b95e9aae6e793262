//! Fetches a snapshot from a server, and continues it after a broken connection.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use grey_wire::{BlobPiece, SnapshotRequest};
use tonic::Streaming;

use super::failure::{Failure, Fault};
use super::progress::RECEIVED;
use super::servers::{MAX_PATIENCE, NEXT_PIECE, RETRY_PAUSE, Servers, random_number, within};
use crate::membership::ServerPlace;

/// Timeout for the start of a snapshot: the server may have to write a checkpoint first.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(90);
/// The shortest wait for a server that has sent the start of a snapshot.
const MIN_PATIENCE: Duration = Duration::from_secs(10);

struct Fetch<'a> {
    servers: &'a Servers,
    place: &'a ServerPlace,
    /// Its offset stays 0 if the server cannot continue.
    request: SnapshotRequest,
    begun: Instant,
}

impl Fetch<'_> {
    async fn open(&self) -> Result<Streaming<BlobPiece>, Failure> {
        let mut client = self.servers.reach(self.place).await?;
        let opened = within(SNAPSHOT_TIMEOUT, client.snapshot(self.request.clone())).await;
        Ok(opened.inspect_err(|failure| self.servers.blame(self.place, failure))?.into_inner())
    }

    async fn next(&mut self, pieces: &mut Streaming<BlobPiece>) -> Result<Option<Bytes>, Failure> {
        let (mut read, mut deadline) = (within(NEXT_PIECE, pieces.message()).await, None);
        while let Err(failure) = &read {
            self.servers.blame(self.place, failure);
            let patience = self.begun.elapsed().clamp(MIN_PATIENCE, MAX_PATIENCE);
            let is_over = *deadline.get_or_insert(Instant::now() + patience) < Instant::now();
            if failure.fault != Fault::Link || self.request.offset == 0 || is_over {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            read = async {
                *pieces = self.open().await?;
                within(NEXT_PIECE, pieces.message()).await
            }
            .await;
        }
        let Some(BlobPiece { data, transfer, .. }) = read? else { return Ok(None) };
        RECEIVED.count(&data);
        if transfer != 0 {
            self.request.offset += data.len() as u64;
        }
        Ok(Some(data))
    }
}

impl Servers {
    /// A snapshot of a server, or the part of it that is requested. Its reader checks the digest at its end.
    pub async fn snapshot<'a>(
        &'a self,
        place: &'a ServerPlace,
        request: SnapshotRequest,
    ) -> io::Result<BoxStream<'a, io::Result<Bytes>>> {
        // The state alone continues by its rows, which also outlasts a restart, and must not wait for a former leader.
        let transfer = if request.state_only { 0 } else { random_number() };
        let request = SnapshotRequest { transfer, ..request };
        let fetch = Fetch { servers: self, place, request, begun: Instant::now() };
        let pieces = fetch.open().await.map_err(|failure| io::Error::other(failure.reason))?;
        let content = stream::try_unfold((fetch, pieces), |(mut fetch, mut pieces)| async move {
            let piece = fetch.next(&mut pieces).await.map_err(|failure| io::Error::other(failure.reason))?;
            Ok(piece.map(|piece| (piece, (fetch, pieces))))
        });
        Ok(content.boxed())
    }
}
