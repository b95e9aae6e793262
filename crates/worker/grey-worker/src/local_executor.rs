//! Lends the worker's executor to the server of a local cluster.

use std::sync::Arc;

use bytes::Bytes;
use grey_agent::{Executor, OutputStream, Tail};
use grey_core::{AttemptId, Content, Resources};
use grey_exec::ProcessExecutor;
use grey_machine::reads::Reader;
use grey_node::attempts::local_executor::{Answer, LocalExecutor};
use grey_node::blobs::Blobs;
use grey_node::spawn::spawn_future;
use tokio::sync::mpsc::{Receiver, Sender};

use crate::{programs, read_check};

/// The executor of a worker that shares its process with its server.
pub struct SharedExecutor(pub Arc<ProcessExecutor>);

impl LocalExecutor for SharedExecutor {
    fn resources(&self) -> Resources {
        self.0.capabilities().resources
    }

    fn tail(&self, attempt: AttemptId, stream: OutputStream) -> Option<Arc<dyn Tail>> {
        self.0.tail(attempt, stream)
    }

    fn enter(&self, attempt: AttemptId, input: Receiver<Bytes>, output: Sender<Bytes>) {
        // No connection lies between the server and this worker, so none can break.
        let disconnected = core::future::pending();
        spawn_future(programs::attend(self.0.clone(), attempt, input, output, disconnected));
    }

    fn first_change<'a>(
        &'a self,
        blobs: &'a Blobs,
        list: &'a Content,
        reader: Reader,
    ) -> Answer<'a, Option<String>> {
        Box::pin(read_check::first_change(self.0.clone(), blobs, list, reader))
    }
}
