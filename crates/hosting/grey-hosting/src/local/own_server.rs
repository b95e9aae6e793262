//! Connects the worker of a local cluster with its server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use futures_util::future::BoxFuture;
use grey_agent::SecretValues;
use grey_core::{AttemptId, FromWorker, Stage};
use grey_node::error::GatherError;
use grey_node::node_client::Gathered;
use grey_proof::Digest;
use grey_server::gather::Gatherer;
use grey_server::messages::Message;
use grey_server::node::Node;
use grey_server::secrets::Vault;
use grey_worker::LocalServer;

pub(super) struct OwnServer {
    control: Sender<Message>,
    gatherer: Gatherer,
    vault: Vault,
    /// The node of the worker.
    worker: Digest,
}

impl OwnServer {
    pub(super) fn new(node: &Node, worker: Digest) -> OwnServer {
        OwnServer {
            control: node.live.control.sender.clone(),
            gatherer: Gatherer::of(&node.stored),
            vault: node.vault(),
            worker,
        }
    }
}

impl LocalServer for OwnServer {
    fn send(&self, message: FromWorker) {
        drop(self.control.send(Message::FromWorker(message)));
    }

    fn gather(
        &self,
        stage: Arc<Stage>,
        skips_failures: bool,
        index: u64,
        taken: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<Gathered, GatherError>> {
        Box::pin(async move { self.gatherer.gather((&stage, skips_failures), index, taken).await })
    }

    fn secrets(&self, attempt: AttemptId) -> BoxFuture<'_, Result<SecretValues, GatherError>> {
        Box::pin(self.vault.values(attempt, self.worker))
    }
}
