//! The executor of a local cluster, as its server sees it. Any other server asks a worker over the network instead.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use grey_agent::{OutputStream, Tail};
use grey_core::{AttemptId, Content, Resources};
use grey_machine::reads::Reader;
use tokio::sync::mpsc::{Receiver, Sender};

use crate::blobs::Blobs;

/// An answer that takes time.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The executor in the server's own process.
pub trait LocalExecutor: Send + Sync {
    /// The resources that it has for tasks.
    fn resources(&self) -> Resources;

    /// The output of a running attempt.
    fn tail(&self, attempt: AttemptId, stream: OutputStream) -> Option<Arc<dyn Tail>>;

    /// Runs the program that the first frame of `input` names inside of an attempt, in the background.
    fn enter(&self, attempt: AttemptId, input: Receiver<Bytes>, output: Sender<Bytes>);

    /// The reason why a result with this list of reads is no hit for a task of this user, if there is one.
    fn first_change<'a>(
        &'a self,
        blobs: &'a Blobs,
        list: &'a Content,
        reader: Reader,
    ) -> Answer<'a, Option<String>>;
}
