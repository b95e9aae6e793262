//! Reads content while it arrives, so that a node can pass it on. Only the receiver of all of it can check the digest.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use grey_proof::Digest;
use tokio::sync::watch;

use crate::error::BlobError;

/// How much of a blob is read at once, in bytes.
pub(crate) const READ_BYTES: usize = 256 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) bytes: u64,
    pub(crate) stored_as: Option<Digest>,
}

/// The file of incoming content. It keeps its disk space while this exists.
#[derive(Debug, Clone)]
pub struct Growing {
    pub(crate) file: Arc<File>,
    pub(crate) written: watch::Receiver<Written>,
}

impl Growing {
    /// Waits until more than `offset` bytes can be read, and returns how many. `None` once the content is stored or
    /// given up.
    pub async fn beyond(&mut self, offset: u64) -> Option<u64> {
        let bytes = self.written.wait_for(|written| written.bytes > offset).await.ok()?.bytes;
        self.written.has_changed().is_ok().then_some(bytes)
    }

    /// The blob that the content has become.
    pub fn stored_as(&self) -> Option<Digest> {
        self.written.borrow().stored_as
    }

    pub fn read(&self, range: Range<u64>) -> BoxStream<'static, Result<Bytes, BlobError>> {
        read_range(self.file.clone(), range)
    }
}

pub(crate) fn read_range(file: Arc<File>, range: Range<u64>) -> BoxStream<'static, Result<Bytes, BlobError>> {
    let end = range.end;
    let read = move |offset: u64| {
        let (file, mut piece) = (file.clone(), vec![0; (end - offset).min(READ_BYTES as u64) as usize]);
        async move {
            let read =
                tokio::task::spawn_blocking(move || file.read_exact_at(&mut piece, offset).map(|()| piece));
            let read = read.await.map_err(BlobError::failed("read", "a blob"))?;
            read.map(Bytes::from).map_err(BlobError::failed("read", "a blob"))
        }
    };
    stream::iter(range.step_by(READ_BYTES)).then(read).boxed()
}
