//! One connection of the program.

use std::io;

use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::failure::Failure;
use crate::frames;

/// The most data in a frame of a response.
const PIECE_BYTES: usize = 1 << 20;

pub(super) type Reader = BufReader<Box<dyn AsyncRead + Send + Unpin>>;
pub(super) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// The next piece of a request's data; `None` at its end.
pub(super) async fn next_piece(reader: &mut Reader) -> io::Result<Option<Vec<u8>>> {
    let (kind, content) = frames::read(reader).await?;
    Ok((kind == frames::DATA).then_some(content))
}

pub(super) async fn read_body(reader: &mut Reader) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(piece) = next_piece(reader).await? {
        body.extend(piece);
    }
    Ok(body)
}

/// Drops the work if the program closes the connection. It sends nothing else while it waits.
pub(super) async fn unless_closed<T>(reader: &mut Reader, work: impl Future<Output = T>) -> io::Result<T> {
    tokio::select! {
        biased;
        done = work => Ok(done),
        _ = reader.read_u8() => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

/// Runs work that reads or writes files on a thread of its own, so that it holds up no other request. The work is dropped
/// with this future, as soon as it waits.
pub(super) async fn on_own_thread<T: Send + 'static>(
    work: impl AsyncFnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let runtime = Handle::current();
    let (_wanted, unwanted) = oneshot::channel::<()>();
    let running = tokio::task::spawn_blocking(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                done = work() => done,
                _ = unwanted => Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()),
            }
        })
    });
    running.await.map_err(io::Error::other)?
}

/// The response to the present request. A short one is sent in one piece, at its end.
pub(super) struct Reply {
    writer: Writer,
    unsent: Vec<u8>,
}

impl Reply {
    pub(super) fn new(writer: Writer) -> Reply {
        Reply { writer, unsent: Vec::new() }
    }

    pub(super) fn notice(&mut self, said: &impl Serialize) {
        frames::append_json(&mut self.unsent, frames::NOTICE, said);
    }

    pub(super) fn answer(&mut self, answer: &impl Serialize) {
        frames::append_json(&mut self.unsent, frames::ANSWER, answer);
    }

    pub(super) fn data(&mut self, data: &[u8]) {
        for piece in data.chunks(PIECE_BYTES) {
            frames::append(&mut self.unsent, frames::DATA, piece);
        }
    }

    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.writer.write_all(&core::mem::take(&mut self.unsent)).await
    }

    pub(super) async fn end(&mut self, answered: Result<(), Failure>) -> io::Result<()> {
        match answered {
            Ok(()) => frames::append(&mut self.unsent, frames::END, &[]),
            Err(failure) => frames::append_json(&mut self.unsent, frames::FAILURE, &failure),
        }
        self.flush().await
    }

    pub(super) fn into_writer(self) -> Writer {
        self.writer
    }
}
