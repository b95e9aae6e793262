//! Sends and fetches small blobs in batches. Nothing is retried here: after a failure, the blobs travel one by one.

use bytes::Bytes;
use futures_util::future::join_all;
use grey_api::batch;
use grey_proof::Digest;
use grey_wire::{BlobBatch, BlobDigests, NodePlaneClient};
use tokio::sync::Mutex;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::progress::{RECEIVED, SENT};
use super::responsive::Turn;
use super::servers::{ANSWER_TIMEOUT, Servers, within};
use crate::membership::ServerPlace;

pub fn digest_list(digests: impl IntoIterator<Item = Digest>) -> BlobDigests {
    BlobDigests { digests: digests.into_iter().flat_map(|digest| digest.0).collect() }
}

/// The calls about one batch, in which each server has at most one turn.
pub(crate) struct BatchRound<'a> {
    servers: &'a Servers,
    untried: Mutex<Vec<ServerPlace>>,
    /// The copies that this node has to make for a majority. A server passes those of a worker on.
    needed: usize,
}

impl<'a> BatchRound<'a> {
    pub(crate) fn new((servers, own): (&'a Servers, Option<u64>)) -> BatchRound<'a> {
        let needed = if own.is_some() { servers.places().len() / 2 } else { 1 };
        BatchRound { servers, untried: servers.others(own).into(), needed }
    }

    /// The next answer of a server; `None` if none is left, or if one takes no batches.
    async fn answer<T, Asking: Future<Output = Result<Response<T>, Status>>>(
        &self,
        ask: impl Fn(NodePlaneClient<Channel>) -> Asking,
    ) -> Option<T> {
        loop {
            let place = self.servers.take_turn(&mut *self.untried.lock().await, Turn::Rotating).await?;
            let asked = async {
                let asking = ask(self.servers.reach(&place).await?);
                let answer = async {
                    match asking.await {
                        Err(status) if status.code() == Code::Unimplemented => Ok(None),
                        answer => answer.map(|answer| Some(answer.into_inner())),
                    }
                };
                within(ANSWER_TIMEOUT, answer).await
            };
            match asked.await {
                Ok(answer) => return answer.inspect(|_| self.servers.responsive.served(place.number)),
                Err(failure) => self.servers.blame(&place, &failure),
            }
        }
    }

    /// Returns whether enough servers have stored these blobs.
    pub(crate) async fn store(&self, blobs: Vec<(Digest, Bytes)>) -> bool {
        let (digests, files): (Vec<Digest>, Vec<Bytes>) = blobs.into_iter().unzip();
        let (expected, request) = (Some(digest_list(digests)), BlobBatch { blobs: batch::encode(&files) });
        let send = |mut client: NodePlaneClient<Channel>| {
            let request = request.clone();
            SENT.count(&request.blobs);
            async move { client.store_batch(request).await }
        };
        let answers = join_all((0..self.needed).map(|_| self.answer(send))).await;
        answers.iter().all(|answer| *answer == expected)
    }

    /// The blobs that the next server sends, unchecked.
    pub(crate) async fn fetch(&self, digests: Vec<Digest>) -> Option<Vec<Bytes>> {
        let request = digest_list(digests);
        let ask = |mut client: NodePlaneClient<Channel>| {
            let request = request.clone();
            async move { client.fetch_batch(request).await }
        };
        let BlobBatch { blobs } = self.answer(ask).await?;
        RECEIVED.count(&blobs);
        batch::decode(blobs).ok()
    }
}
