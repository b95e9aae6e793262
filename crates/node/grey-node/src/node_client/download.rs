//! Fetches a blob in stripes, from one server after another. After a failure, any server continues at the same byte.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::future::join_all;
use grey_proof::Digest;
use grey_wire::{BlobPiece, FetchBlobRequest};
use tonic::Streaming;

use super::failure::{Failure, Failures, Fault};
use super::progress::{Progress, RECEIVED};
use super::responsive::{SLOW_AFTER, Turn};
use super::servers::{ANSWER_TIMEOUT, NEXT_PIECE, SMALL_BYTES, Servers, within};
use crate::membership::ServerPlace;

/// Each stripe costs 2 round trips. Longer ones would wait longer for a server that is still fetching the blob.
const MAX_STRIPE_BYTES: u64 = 32 << 20;

/// The length of stripes that gives each server the same number of them.
fn stripe_bytes(size_bytes: u64, servers: u64) -> u64 {
    let rounds = size_bytes.div_ceil(servers * MAX_STRIPE_BYTES).max(1);
    size_bytes.div_ceil(servers * rounds).max(SMALL_BYTES)
}

/// The answer of one server.
struct Answer {
    place: ServerPlace,
    pieces: Streaming<BlobPiece>,
    /// The offset that was asked for.
    asked: u64,
    begun: Instant,
}

pub(crate) struct Download<'a> {
    servers: &'a Servers,
    /// The number of this node if it is a server. It asks the others only for their own copies.
    own: Option<u64>,
    digest: Digest,
    progress: Arc<Progress>,
    offset: u64,
    size_bytes: Option<u64>,
    answer: Option<Answer>,
    /// The position of the server with the first stripe.
    first: Option<u64>,
    /// Earlier results with a wrong digest. After one, a single server sends everything, a different one each time.
    mismatches: u64,
    sources: Vec<ServerPlace>,
    /// The failures since the last progress.
    failures: Failures,
}

impl<'a> Download<'a> {
    pub(crate) fn new(servers: &'a Servers, own: Option<u64>, digest: Digest, offset: u64) -> Download<'a> {
        Download {
            servers,
            own,
            digest,
            progress: servers.progress.of(digest),
            offset,
            size_bytes: None,
            answer: None,
            first: None,
            mismatches: 0,
            sources: Vec::new(),
            failures: Failures::default(),
        }
    }

    /// The length of the blob, once a server has told it.
    pub(crate) fn size_bytes(&self) -> Option<u64> {
        self.size_bytes
    }

    fn request(&self, length: u64) -> FetchBlobRequest {
        let (digest, anywhere) = (Bytes::copy_from_slice(&self.digest.0), self.own.is_none());
        FetchBlobRequest { digest, anywhere, offset: self.offset, length, verify: false }
    }

    /// The next piece, unchecked. It fails only after every server has failed at this offset.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failures> {
        loop {
            let mut answer = match self.answer.take() {
                Some(answer) => answer,
                None if self.size_bytes.is_some_and(|size_bytes| self.offset >= size_bytes) => {
                    self.progress.advance(false);
                    return Ok(None);
                }
                None => self.ask().await?,
            };
            match self.read(&mut answer).await {
                Ok(Some(piece)) => {
                    self.offset += piece.len() as u64;
                    (self.answer, self.failures) = (self.unless_slow(answer), Failures::default());
                    self.progress.advance(true);
                    return Ok(Some(piece));
                }
                Ok(None) => self.servers.responsive.served(answer.place.number),
                Err(failure) => {
                    self.servers.note(&answer.place, &failure, &self.progress);
                    if self.offset == answer.asked || failure.fault != Fault::Link {
                        self.failures.add(&answer.place, failure);
                    }
                }
            }
        }
    }

    /// Ends the answer of a slow server, so that another one sends the rest of its stripe.
    fn unless_slow(&self, answer: Answer) -> Option<Answer> {
        let (bytes, took) = (self.offset - answer.asked, answer.begun.elapsed());
        let is_measurable = self.mismatches == 0 && (bytes >= SMALL_BYTES || took >= SLOW_AFTER);
        let is_slow = is_measurable && self.servers.responsive.measured(answer.place.number, bytes, took);
        (!is_slow).then_some(answer)
    }

    /// The server and the length for the next request.
    fn stripe(&self, servers: u64) -> (Turn, u64) {
        match (self.first, self.size_bytes) {
            (Some(first), _) if self.mismatches > 0 => (Turn::Stripe(first + self.mismatches), u64::MAX),
            (Some(first), Some(size_bytes)) if servers > 1 => {
                // The first server also has the last stripe, which is shorter by its first answer.
                let length = stripe_bytes(size_bytes, servers);
                let shifted = self.offset + length - SMALL_BYTES;
                (Turn::Stripe(first + shifted / length), length - shifted % length)
            }
            _ => (Turn::Rotating, if servers > 1 { SMALL_BYTES } else { u64::MAX }),
        }
    }

    async fn ask(&mut self) -> Result<Answer, Failures> {
        loop {
            let all = self.servers.others(self.own);
            let mut untried: Vec<_> = all.iter().filter(|place| !self.failures.has(place)).cloned().collect();
            let (turn, length) = self.stripe(all.len() as u64);
            let Some(place) = self.servers.take_turn(&mut untried, turn).await else {
                return Err(core::mem::take(&mut self.failures));
            };
            let (servers, request) = (self.servers, self.request(length));
            let asked =
                async { within(ANSWER_TIMEOUT, servers.reach(&place).await?.fetch_blob(request)).await };
            match asked.await {
                Ok(answer) => {
                    self.first =
                        self.first.or(all.iter().position(|other| *other == place).map(|at| at as u64));
                    if !self.sources.contains(&place) {
                        self.sources.push(place.clone());
                    }
                    let pieces = answer.into_inner();
                    return Ok(Answer { place, pieces, asked: self.offset, begun: Instant::now() });
                }
                Err(failure) => {
                    servers.note(&place, &failure, &self.progress);
                    self.failures.add(&place, failure);
                }
            }
        }
    }

    /// The next bytes of an answer.
    async fn read(&mut self, answer: &mut Answer) -> Result<Option<Bytes>, Failure> {
        while let Some(BlobPiece { data, size_bytes, .. }) =
            within(NEXT_PIECE, answer.pieces.message()).await?
        {
            RECEIVED.count(&data);
            // The first piece has the length of the blob.
            self.size_bytes = size_bytes.or(self.size_bytes);
            if self.size_bytes.is_none() {
                return Err(Fault::Link.because("the answer lacks the length of the blob"));
            }
            if !data.is_empty() {
                return Ok(Some(data));
            }
        }
        if self.offset == answer.asked && self.size_bytes.is_none_or(|size_bytes| self.offset < size_bytes) {
            return Err(Fault::Link.because("the answer ended before its first byte"));
        }
        Ok(None)
    }

    /// Begins anew after a wrong digest, and has the sources check their copies. False if each server has had its try.
    pub(crate) async fn begin_again(&mut self) -> bool {
        (self.offset, self.size_bytes, self.answer) = (0, None, None);
        let (servers, request) = (self.servers, &FetchBlobRequest { verify: true, ..self.request(1) });
        let check = |place: ServerPlace| async move {
            within(ANSWER_TIMEOUT, servers.reach(&place).await?.fetch_blob(request.clone())).await.map(drop)
        };
        join_all(core::mem::take(&mut self.sources).into_iter().map(check)).await;
        self.mismatches += 1;
        self.mismatches <= servers.others(self.own).len() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use prost::Message;

    use super::super::test_server::{answering, canned_response, only_message};
    use super::*;

    const MIB: usize = 1 << 20;

    /// Fetches a blob from 3 servers, from `offset` on. Returns the requests and the bytes of each server.
    async fn fetched(size: usize, offset: usize) -> Vec<[usize; 2]> {
        let content = Bytes::from(b"a period of 17 b.".repeat(size / 17 + 1)).slice(..size);
        let counts: Vec<Arc<[AtomicUsize; 2]>> = (0..3).map(|_| Arc::default()).collect();
        let server = |counts: Arc<[AtomicUsize; 2]>| {
            let content = content.clone();
            answering(move |request| {
                let (content, counts) = (content.clone(), counts.clone());
                async move {
                    let FetchBlobRequest { offset, length, .. } = only_message(request).await;
                    if length == 0 {
                        return canned_response(&[&[]]);
                    }
                    let end = size.min(offset.saturating_add(length) as usize);
                    let data = content.slice(offset as usize..end);
                    counts[0].fetch_add(1, Ordering::Relaxed);
                    counts[1].fetch_add(data.len(), Ordering::Relaxed);
                    let piece = BlobPiece { data, size_bytes: Some(size as u64), ..BlobPiece::default() };
                    canned_response(&[&piece.encode_to_vec()])
                }
            })
        };
        let servers = Servers::of(counts.iter().cloned().map(server));
        let (mut download, mut got) =
            (Download::new(&servers, None, Digest::ZERO, offset as u64), Vec::new());
        while let Some(piece) = download.next().await.unwrap() {
            got.extend_from_slice(&piece);
        }
        assert!(got == content[offset..]);
        counts.iter().map(|counts| counts.each_ref().map(|count| count.load(Ordering::Relaxed))).collect()
    }

    #[tokio::test]
    async fn small_blob_takes_one_request_and_a_large_one_comes_from_all_servers_equally() {
        for size in [0, 1, SMALL_BYTES as usize] {
            assert_eq!(fetched(size, 0).await.iter().map(|[requests, _]| requests).sum::<usize>(), 1);
        }
        assert!(fetched(6 * MIB, 0).await.iter().all(|[_, bytes]| *bytes == 2 * MIB));
        assert_eq!(100_000_000_000_u64.div_ceil(stripe_bytes(100_000_000_000, 3)) % 3, 0);
    }

    #[tokio::test]
    async fn download_continues_at_its_offset() {
        let sent: usize = fetched(3 * MIB, 5).await.iter().map(|[_, bytes]| bytes).sum();
        assert_eq!(sent, 3 * MIB - 5);
    }

    #[tokio::test]
    async fn answer_without_a_length_fails_the_download() {
        let piece = BlobPiece { data: "bytes".into(), ..BlobPiece::default() }.encode_to_vec();
        let server = answering(move |_| {
            let piece = piece.clone();
            async move { canned_response(&[&piece]) }
        });
        let servers = Servers::by(server);
        assert!(Download::new(&servers, None, Digest::ZERO, 0).next().await.is_err());
    }
}
