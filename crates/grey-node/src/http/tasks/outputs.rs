//! Output files that are too many to list.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use bytes::Bytes;
use grey_api::{ErrorCode, Problem};
use grey_core::TaskId;
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;

use super::{epoch, has_expired};
use crate::blobs::directories;
use crate::http::query::Parameters;
use crate::http::reply::{Refusal, typed, value};
use crate::node::Node;
use crate::retention::Class;
use crate::views;

const PIECE_BYTES: usize = 256 << 10;
const PIECES_WAITING: usize = 8;

struct Pieces(Sender<io::Result<Bytes>>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// `GET /v1/tasks/{id}/outputs`.
pub(crate) async fn archive(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let (facts, attempt) = views::ended_attempt(&node, id, epoch(&query)?).await?;
    let directory = attempt.run().and_then(|(run, _)| run.finished.result.directory()).ok_or_else(|| {
        Problem::new(
            ErrorCode::NotFound,
            format!("the result of task {id} lists its output files, and has no directory"),
        )
        .hint("read each one from /v1/tasks/{id}/outputs/{number}")
    })?;
    let what = format!("the output directory of task {id}");
    node.retention.must_not_be_deleted(facts.job, &what)?;
    if has_expired(&node, &facts, Class::Results) {
        return Err(Refusal(node.retention.not_retained(what, Class::Results)));
    }
    let index = directories::index(&node.blobs, directory).await;
    let index = index
        .map_err(|error| Problem::new(ErrorCode::Internal, format!("{what} cannot be read: {error}")))?;
    let ((pieces, body), runtime) = (channel(PIECES_WAITING), tokio::runtime::Handle::current());
    let (blobs, open) = (node.blobs.clone(), node.activity.enter());
    tokio::task::spawn_blocking(move || {
        // An open response keeps the node from being idle.
        let _open = open;
        let to = BufWriter::with_capacity(PIECE_BYTES, Pieces(pieces.clone()));
        if let Err(error) = directories::write_tar(&blobs, &index, &runtime, to)
            // The client sees a broken connection.
            && pieces.blocking_send(Err(io::Error::other(error.to_string()))).is_ok()
        {
            tracing::error!(%error, "reading an output directory failed before its end");
        }
    });
    Ok(typed("application/x-tar", Body::from_stream(ReceiverStream::new(body))))
}
