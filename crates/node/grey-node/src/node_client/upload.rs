//! Sends a blob to servers. A server keeps the start of a large one under the number of its upload, so the sender
//! returns to that server after a failure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use grey_blob::{BlobError, BlobStore, Growing, Pieces};
use grey_proof::Digest;
use grey_wire::{BlobPiece, NodePlaneClient, PIECE_BYTES, StoreBlobReply};
use parking_lot::Mutex;
use tokio::sync::mpsc::channel;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::failure::{Failure, Failures, Fault};
use super::progress::{Progress, SENT};
use super::responsive::Turn;
use super::servers::{
    ANSWER_TIMEOUT, MAX_PATIENCE, NEXT_PIECE, RETRY_PAUSE, SMALL_BYTES, Servers, random_number, within,
};
use crate::membership::ServerPlace;

/// Pieces of content that wait to be sent.
const PIECES_WAITING: usize = 4;
/// Timeouts for content that is sent to a server.
const TRANSFER_TIMEOUTS: TransferTimeouts = TransferTimeouts {
    a_piece: NEXT_PIECE,
    kept: ANSWER_TIMEOUT,
    spread: Duration::from_secs(120),
    least_bytes_a_second: 1024 * 1024,
};

/// Timeouts for a server that stores content.
#[derive(Debug, Clone, Copy)]
struct TransferTimeouts {
    /// For room for the next piece.
    a_piece: Duration,
    /// For its answer after the last piece: most of the content is on its disk by then.
    kept: Duration,
    /// For its answer where it replicates the content, to one server after the other. Some may not answer.
    spread: Duration,
    /// The slowest rate at which it writes or forwards content. The timeout of the answer grows with the size.
    least_bytes_a_second: u64,
}

impl TransferTimeouts {
    /// The timeout of the answer after so many bytes.
    fn answer_within(&self, bytes: u64, replicate: bool) -> Duration {
        let at_once = if replicate { self.spread } else { self.kept };
        at_once.saturating_add(Duration::from_secs(bytes / self.least_bytes_a_second.max(1)))
    }
}

/// The content of an upload.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    Blob(&'a BlobStore, Digest),
    /// The start of a blob that is still arriving here.
    Arriving(&'a Growing),
}

impl Source<'_> {
    async fn read(self, range: std::ops::Range<u64>) -> Result<Pieces, BlobError> {
        match self {
            Source::Blob(local, digest) => Ok(local.range(&digest, range).await?.1),
            Source::Arriving(growing) => Ok(growing.read(range)),
        }
    }
}

/// The part of an upload that one server has.
#[derive(Default, Clone, Copy)]
struct Start {
    confirmed_bytes: u64,
    /// Whether bytes were sent since, so that the server has to be asked.
    is_uncertain: bool,
    /// The time that the sending took, and so the time for which the server is worth a wait. 0 once it is given up.
    worth: Duration,
    /// The first break since the server has confirmed new bytes.
    broken_at: Option<Instant>,
}

/// The state of an upload over all of its tries.
pub(crate) struct Upload {
    number: u64,
    starts: Mutex<BTreeMap<u64, Start>>,
}

impl Default for Upload {
    fn default() -> Upload {
        Upload { number: random_number(), starts: Mutex::default() }
    }
}

impl Upload {
    fn at<T>(&self, place: &ServerPlace, access: impl FnOnce(&mut Start) -> T) -> T {
        access(self.starts.lock().entry(place.number).or_default())
    }

    fn confirm(&self, place: &ServerPlace, bytes: u64) {
        self.at(place, |start| {
            start.broken_at = start.broken_at.filter(|_| bytes <= start.confirmed_bytes);
            (start.confirmed_bytes, start.is_uncertain) = (bytes, false);
        });
    }

    /// Makes a call without data, and returns the bytes that the server has afterwards.
    async fn probe(&self, mut client: NodePlaneClient<Channel>, offset: u64) -> Result<u64, Failure> {
        let opening = BlobPiece { transfer: self.number, offset, ..BlobPiece::default() };
        let answer = within(ANSWER_TIMEOUT, client.store_blob(stream::iter([opening]))).await?;
        Ok(answer.into_inner().received_bytes)
    }

    /// Frees the disk space of an upload that will not end. A server that misses this does so later by itself.
    pub(crate) async fn discard(&self, servers: &Servers) {
        for place in servers.places() {
            if self.at(&place, |start| start.confirmed_bytes > 0 || start.is_uncertain)
                && let Ok(client) = servers.reach(&place).await
            {
                drop(self.probe(client, 0).await);
            }
        }
    }

    /// Sends `size_bytes` towards a majority of the servers. A server, which has a number of its `own`, sends to as many
    /// others as that takes. A worker sends to one, which passes the blob on. An error has the number of copies made.
    pub(crate) async fn send(
        &self,
        (servers, own): (&Servers, Option<u64>),
        source: Source<'_>,
        size_bytes: u64,
        progress: &Progress,
    ) -> Result<(), (u32, Failures)> {
        let needed = if own.is_some() { servers.places().len() / 2 } else { 1 };
        let round = Round {
            upload: self,
            servers,
            source,
            size_bytes,
            replicate: own.is_none(),
            progress,
            untried: servers.others(own).into(),
            failures: Mutex::default(),
        };
        let made: u32 = join_all((0..needed).map(|_| round.copy())).await.into_iter().map(u32::from).sum();
        let failures = round.failures.into_inner();
        if made as usize == needed { Ok(()) } else { Err((made, failures)) }
    }
}

/// A try of an upload, in which each server has at most one turn.
struct Round<'a> {
    upload: &'a Upload,
    servers: &'a Servers,
    source: Source<'a>,
    size_bytes: u64,
    replicate: bool,
    progress: &'a Progress,
    untried: tokio::sync::Mutex<Vec<ServerPlace>>,
    failures: Mutex<Failures>,
}

impl Round<'_> {
    /// Makes one copy, on the first server that takes it.
    async fn copy(&self) -> bool {
        while let Some(place) = self.next_server().await {
            let Err(failure) = self.insist(&place).await else {
                self.servers.responsive.served(place.number);
                return true;
            };
            let is_local = failure.fault == Fault::Local;
            self.failures.lock().add(&place, failure);
            if is_local {
                break;
            }
        }
        false
    }

    async fn next_server(&self) -> Option<ServerPlace> {
        let mut untried = self.untried.lock().await;
        let best =
            untried.iter().map(|place| self.upload.at(place, |start| start.worth)).zip(0_usize..).max();
        match best {
            Some((worth, position)) if !worth.is_zero() => Some(untried.remove(position)),
            _ => self.servers.take_turn(&mut untried, Turn::Rotating).await,
        }
    }

    /// Sends to one server, through breaks that are shorter than a new start at another one would take.
    async fn insist(&self, place: &ServerPlace) -> Result<(), Failure> {
        let mut last_try_after = None;
        loop {
            let Err(failure) = self.call(place).await else { return Ok(()) };
            self.servers.note(place, &failure, self.progress);
            let (worth, broken_at) = self
                .upload
                .at(place, |start| (start.worth, *start.broken_at.get_or_insert_with(Instant::now)));
            if failure.fault != Fault::Link || worth.is_zero() || last_try_after == Some(broken_at) {
                self.upload.at(place, |start| (start.worth, start.broken_at) = (Duration::ZERO, None));
                return Err(failure);
            }
            if broken_at.elapsed() < worth.min(MAX_PATIENCE) {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            // The broken link may be this node's own. The server is to blame only if it fails after another has answered.
            let mut untried = self.untried.lock().await;
            if !self.servers.any_answers(&untried).await {
                untried.clear();
                return Err(failure);
            }
            last_try_after = Some(broken_at);
        }
    }

    async fn call(&self, place: &ServerPlace) -> Result<(), Failure> {
        let Round { upload, size_bytes, replicate, .. } = *self;
        let (client, is_large) = (self.servers.reach(place).await?, size_bytes > SMALL_BYTES);
        if upload.at(place, |start| start.is_uncertain) {
            upload.confirm(place, upload.probe(client.clone(), u64::MAX).await?);
        }
        let offset = upload.at(place, |start| {
            start.is_uncertain = is_large;
            if start.confirmed_bytes > size_bytes { 0 } else { start.confirmed_bytes }
        });
        let transfer = if is_large { upload.number } else { 0 };
        let mut opening = BlobPiece { transfer, offset, replicate, ..BlobPiece::default() };
        if let Source::Blob(_, digest) = self.source {
            (opening.digest, opening.size_bytes) = (Bytes::copy_from_slice(&digest.0), Some(size_bytes));
        }
        let content =
            self.source.read(offset..size_bytes).await.map_err(|error| Fault::Local.because(error))?;
        let (mut position, mut last) = (offset, Instant::now());
        let content = content.inspect(move |piece| {
            // A small blob fits into the buffers of a dead connection.
            if is_large && let Ok(piece) = piece {
                position += piece.len() as u64;
                self.progress.advance(position < size_bytes);
                upload.at(place, |start| {
                    start.worth += core::mem::replace(&mut last, Instant::now()).elapsed()
                });
            }
        });
        let reply = stored(client, opening, content.boxed(), TRANSFER_TIMEOUTS).await?;
        if reply.servers == 0 {
            upload.confirm(place, reply.received_bytes);
            if reply.received_bytes != size_bytes || matches!(self.source, Source::Blob(..)) {
                return Err(Fault::Link
                    .because(format!("{} of {size_bytes} bytes have arrived", reply.received_bytes)));
            }
        }
        self.progress.advance(false);
        Ok(())
    }
}

/// Sends content to a server in one call.
async fn stored(
    mut client: NodePlaneClient<Channel>,
    opening: BlobPiece,
    mut content: BoxStream<'_, Result<Bytes, BlobError>>,
    patience: TransferTimeouts,
) -> Result<StoreBlobReply, Failure> {
    let answer_timeout = patience.answer_within(opening.size_bytes.unwrap_or(0), opening.replicate);
    let (sender, received) = channel(PIECES_WAITING);
    let sent = async move {
        let mut next = vec![opening];
        loop {
            for piece in next {
                match tokio::time::timeout(patience.a_piece, sender.send(piece)).await {
                    Ok(Ok(())) => {}
                    // The server reads no more: its answer is there, or about to be.
                    Ok(Err(_)) => return Ok(()),
                    Err(_) => return Err(Fault::Link.because("it accepted no more of the file for 30 s")),
                }
            }
            next = match content.next().await {
                Some(Ok(piece)) => pieces_of(piece),
                Some(Err(error)) => return Err(Fault::Local.because(error)),
                None => return Ok(()),
            };
        }
    };
    let answered = client.store_blob(ReceiverStream::new(received));
    tokio::pin!(sent, answered);
    let answer = tokio::select! {
        answer = &mut answered => answer,
        sent = &mut sent => {
            sent?;
            let answer = tokio::time::timeout(answer_timeout, answered).await;
            answer.map_err(|_| Fault::Link.because("it did not confirm the file in time"))?
        }
    };
    Ok(answer?.into_inner())
}

/// Splits a piece into messages, and counts it as sent.
pub fn pieces_of(mut piece: Bytes) -> Vec<BlobPiece> {
    SENT.count(&piece);
    let mut pieces = Vec::with_capacity(piece.len().div_ceil(PIECE_BYTES));
    while !piece.is_empty() {
        let data = piece.split_to(piece.len().min(PIECE_BYTES));
        pieces.push(BlobPiece { data, ..BlobPiece::default() });
    }
    pieces
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::super::test_server::{answering, canned_response};
    use super::*;

    const TIGHT: TransferTimeouts = TransferTimeouts {
        a_piece: Duration::from_millis(200),
        kept: Duration::from_millis(200),
        spread: Duration::from_millis(200),
        least_bytes_a_second: u64::MAX,
    };

    /// Content of so many pieces. 32 are more than the buffers on the way to a stalled server hold.
    fn content(pieces: usize) -> Pieces {
        let piece = |_| Ok(Bytes::from(vec![7; PIECE_BYTES]));
        futures_util::stream::iter((0..pieces).map(piece)).boxed()
    }

    #[tokio::test]
    async fn upload_times_out_when_server_stops_reading_or_never_answers() {
        // A server that reads no content, and one that reads all of it and does not answer.
        for (takes, said) in [(false, "no more of the file"), (true, "in time")] {
            let client = answering(move |request| async move {
                let mut body = request.into_body();
                while takes && body.frame().await.is_some() {}
                // Unread content stays in flight.
                let _body = body;
                core::future::pending().await
            });
            for replicate in [false, true] {
                let storing = stored(
                    client.clone(),
                    BlobPiece { replicate, ..BlobPiece::default() },
                    content(32),
                    TIGHT,
                );
                let stored = tokio::time::timeout(Duration::from_secs(30), storing).await.unwrap();
                assert!(
                    matches!(&stored, Err(Failure { fault: Fault::Link, reason }) if reason.contains(said)),
                    "{stored:?}"
                );
            }
        }
    }

    #[tokio::test]
    async fn upload_to_slow_server_continues_while_it_reads() {
        let client = answering(|request| async move {
            let mut body = request.into_body();
            while body.frame().await.is_some() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            // The answer: 2 servers have the content.
            canned_response(&[&[0x08, 2]])
        });
        let patient =
            TransferTimeouts { a_piece: Duration::from_secs(20), kept: Duration::from_secs(20), ..TIGHT };
        let stored = stored(client, BlobPiece::default(), content(32), patient).await;
        assert_eq!(stored.unwrap().servers, 2);
    }

    #[tokio::test]
    async fn unreadable_local_content_is_not_blamed_on_server() {
        let client = answering(|request| async move {
            let mut body = request.into_body();
            while body.frame().await.is_some() {}
            core::future::pending().await
        });
        let broken =
            content(1).chain(futures_util::stream::iter([Err(BlobError::NotFound { digest: Digest::ZERO })]));
        let stored = stored(client, BlobPiece::default(), broken.boxed(), TRANSFER_TIMEOUTS).await;
        assert!(matches!(&stored, Err(Failure { fault: Fault::Local, .. })));
    }

    #[test]
    fn answer_timeout_grows_with_sent_bytes() {
        assert_eq!(TRANSFER_TIMEOUTS.answer_within(0, false), Duration::from_secs(30));
        assert_eq!(TRANSFER_TIMEOUTS.answer_within(1 << 30, false), Duration::from_secs(30 + 1_024));
        assert_eq!(TRANSFER_TIMEOUTS.answer_within(1 << 30, true), Duration::from_secs(120 + 1_024));
    }
}
