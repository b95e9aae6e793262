//! Bodies of requests that are sent piece by piece.

use std::fs::File;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio::sync::mpsc::Receiver;

use crate::system::read_exact_at;

/// How much of a file is read at once, in bytes.
const FILE_PIECE_BYTES: u64 = 256 * 1024;

/// Pieces from a channel, as a body.
pub(crate) struct PiecesBody(pub(crate) Receiver<std::io::Result<Bytes>>);

impl hyper::body::Body for PiecesBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
        self.0.poll_recv(context).map(|piece| piece.map(|piece| piece.map(Frame::data)))
    }
}

/// A file as a body, read piece by piece. Reads of a local file are short, so they run in the sending task.
pub(crate) struct FileBody {
    /// Read at explicit offsets, because the rest of an earlier attempt may still read the same file.
    pub(crate) file: Arc<File>,
    pub(crate) offset: u64,
    pub(crate) left_bytes: u64,
    pub(crate) sent: Arc<AtomicU64>,
}

impl hyper::body::Body for FileBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
        let length = usize::try_from(self.left_bytes.min(FILE_PIECE_BYTES)).unwrap_or(0);
        if length == 0 {
            return Poll::Ready(None);
        }
        let mut piece = vec![0; length];
        // A file that became shorter aborts the request: the body must have the announced length.
        if let Err(error) = read_exact_at(&self.file, &mut piece, self.offset) {
            return Poll::Ready(Some(Err(error)));
        }
        self.left_bytes -= length as u64;
        self.offset += length as u64;
        self.sent.fetch_add(length as u64, Ordering::Relaxed);
        Poll::Ready(Some(Ok(Frame::data(piece.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.left_bytes == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left_bytes)
    }
}
