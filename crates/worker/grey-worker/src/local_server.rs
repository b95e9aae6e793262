//! The server of a local cluster, as its worker sees it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use grey_agent::SecretValues;
use grey_core::{AttemptId, FromWorker, Stage};
use grey_node::error::GatherError;
use grey_node::node_client::Gathered;

/// The calls that a worker makes directly, instead of over a connection, if its server is in the same process.
pub trait LocalServer: Send + Sync {
    /// Passes a message to the leader. It is dropped if the server has stopped.
    fn send(&self, message: FromWorker);

    /// The output files that a stage's tasks get, once history has every entry up to `index`. The paths in `taken` are
    /// already in use. With `skips_failures`, a task that did not succeed has no files.
    fn gather(
        &self,
        stage: Arc<Stage>,
        skips_failures: bool,
        index: u64,
        taken: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<Gathered, GatherError>>;

    /// The values of an attempt's secrets.
    fn secrets(&self, attempt: AttemptId) -> BoxFuture<'_, Result<SecretValues, GatherError>>;
}
