//! A receipt says that a worker has uploaded all bytes of a blob. Any server takes uploads, and a later leader may get
//! the report, so a majority of the servers stores the receipt before the upload is answered.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grey_core::BlobReference;
use grey_node::membership::{MembershipView, Role, ServerPlace};
use grey_node::node_client::Servers;
use grey_node::spawn::spawn_blocking;
use grey_proof::{Digest, DigestBuilder};
use grey_wire::{ReceiptsReply, ReceiptsRequest, decode_digest};
use tokio::sync::watch;

use super::receipt_files::ReceiptFiles;
use super::refusal::Refusal;
use crate::node::Node;

/// The wait for the leader, before another server gets the receipt.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// It covers the size, for which the tenant is charged.
fn receipt_of(blob: &BlobReference) -> Digest {
    let mut hash = DigestBuilder::domain("grey/receipt/v1");
    hash.field(&blob.digest.0);
    hash.number(blob.size_bytes);
    hash.finish()
}

fn encode(digests: impl IntoIterator<Item = Digest>) -> Bytes {
    digests.into_iter().flat_map(|digest| digest.0).collect()
}

fn decode(bytes: &[u8]) -> BTreeSet<Digest> {
    bytes.as_chunks().0.iter().copied().map(Digest).collect()
}

pub(crate) struct Receipts {
    files: Arc<ReceiptFiles>,
    membership: watch::Receiver<Arc<MembershipView>>,
    role: watch::Receiver<Role>,
    servers: Servers,
    own: u64,
}

impl Receipts {
    pub(super) fn new(node: &Node, servers: Servers) -> Receipts {
        let files = Arc::new(ReceiptFiles::new(node.data_dir.join("receipts")));
        Receipts {
            files,
            membership: node.live.membership.clone(),
            role: node.live.role.clone(),
            servers,
            own: node.live.server,
        }
    }

    /// The other servers, and how many of them make a majority with this one.
    fn others(&self) -> (Vec<ServerPlace>, usize) {
        let mut places = self.servers.places();
        let needed = places.len() / 2;
        places.retain(|place| place.number != self.own);
        (places, needed)
    }

    /// Stores and finds receipts on this server.
    pub(crate) async fn answer(&self, request: ReceiptsRequest) -> io::Result<ReceiptsReply> {
        let (files, membership) = (self.files.clone(), self.membership.borrow().clone());
        let answer = move || {
            let worker = decode_digest(&request.worker).map_err(io::Error::other)?;
            if !request.keep.is_empty() {
                files.add(worker, request.keep.as_chunks().0, |node| membership.node(node).is_some())?;
            }
            Ok(ReceiptsReply { missing: encode(files.missing(worker, decode(&request.find))?) })
        };
        spawn_blocking(answer).await?
    }

    /// Notes durably that this server has checked a worker's uploads.
    pub(crate) async fn issue(&self, worker: Digest, blobs: Vec<BlobReference>) -> io::Result<()> {
        let request = ReceiptsRequest {
            worker: encode([worker]),
            keep: encode(blobs.iter().map(receipt_of)),
            find: Bytes::new(),
        };
        let elsewhere = async {
            let ((mut untried, mut needed), mut last) = (self.others(), Ok(()));
            // The leader then checks the report without a call.
            let leader = self.role.borrow().leader;
            if let Some(place) = untried.iter().find(|place| place.number == leader).cloned()
                && let Ok(Ok(_)) =
                    tokio::time::timeout(LEADER_TIMEOUT, self.servers.receipts(&place, request.clone())).await
            {
                untried.retain(|place| place.number != leader);
                needed = needed.saturating_sub(1);
            }
            while needed > 0 {
                let Some(place) = self.servers.next_to_try(&mut untried).await else { return last };
                match self.servers.receipts(&place, request.clone()).await {
                    Ok(_) => needed -= 1,
                    Err(error) => last = Err(error),
                }
            }
            Ok(())
        };
        let (here, elsewhere) = tokio::join!(self.answer(request.clone()), elsewhere);
        here.and(elsewhere).map_err(|error| {
            io::Error::new(error.kind(), format!("too few servers have noted the upload: {error}"))
        })
    }

    /// Checks that a worker has uploaded all of these blobs.
    pub(super) async fn check(&self, worker: Digest, blobs: &[BlobReference]) -> Result<(), Refusal> {
        let find = |find| ReceiptsRequest { worker: encode([worker]), keep: Bytes::new(), find };
        let wanted = encode(blobs.iter().map(receipt_of));
        let here = self.answer(find(wanted)).await.map_err(Refusal::undecided)?.missing;
        let ((others, needed), mut missing, mut answered) = (self.others(), decode(&here), 0);
        let mut answers = FuturesUnordered::new();
        for place in &others {
            answers.push(self.servers.receipts(place, find(here.clone())));
        }
        while !missing.is_empty()
            && let Some(answer) = answers.next().await
        {
            if let Ok(answer) = answer {
                missing = &missing & &decode(&answer.missing);
                answered += 1;
            }
        }
        match blobs.iter().find(|blob| !missing.is_empty() && missing.contains(&receipt_of(blob))) {
            None => Ok(()),
            Some(blob) if answered >= needed => Err(Refusal::NotUploaded(blob.digest)),
            Some(_) => Err(Refusal::undecided("too few servers answer about the uploads of this worker")),
        }
    }
}
