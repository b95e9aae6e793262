//! The data that a worker may read, write and name. It all follows from the attempts that the worker holds, as this
//! server's state has them. A server that lags refuses too much, and the worker then asks the next one, up to the leader.

mod allowance;
mod holdings;
mod inputs;
mod listings;
mod named;
mod open_uploads;
mod receipt_files;
mod receipts;
mod refusal;

use std::sync::Arc;

use allowance::Allowances;
pub(super) use allowance::{Allowance, Transfer};
use grey_core::TaskId;
use grey_node::node_client::Servers;
use grey_proof::Digest;
use holdings::{Holdings, View};
use listings::Listings;
pub(super) use named::Named;
use open_uploads::OpenUploads;
pub(super) use open_uploads::{Arrived, Uploader};
use receipts::Receipts;
use refusal::Refusal;

use crate::gather::Gatherer;
use crate::node::Node;
use crate::remote_logs::RemoteLogs;

pub struct Rights {
    holdings: Holdings,
    listings: Arc<Listings>,
    allowances: Allowances,
    pub(super) uploads: Arc<OpenUploads>,
    pub(super) receipts: Receipts,
    questions: Arc<RemoteLogs>,
}

impl Rights {
    pub fn new(node: &Node, servers: Servers, questions: Arc<RemoteLogs>) -> Rights {
        Rights {
            holdings: Holdings::new(node.live.control.clone()),
            listings: Arc::new(Listings::new(node.stored.blobs.clone(), Gatherer::of(&node.stored))),
            allowances: Allowances::default(),
            uploads: Arc::default(),
            receipts: Receipts::new(node, servers),
            questions,
        }
    }

    /// The attempts that workers hold now.
    pub(super) async fn view(&self) -> Result<Arc<View>, Refusal> {
        self.holdings.fresh().await
    }

    /// The room for uploads of one task's attempt, or of all attempts of a worker.
    pub(super) async fn allowance(&self, worker: Digest, task: Option<TaskId>) -> Result<Allowance, Refusal> {
        let view = self.view().await?;
        self.allowances.of(&view, worker, task)
    }
}
