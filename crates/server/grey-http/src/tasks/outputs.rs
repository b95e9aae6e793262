//! Output files that are too many to list, batches of small ones, and those in a bucket.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use bytes::Bytes;
use grey_api::batch::{self, BatchError};
use grey_api::{BlobParts, ErrorCode, Problem};
use grey_core::{Content, DirectoryReference, TaskId};
use grey_node::blobs::directories;
use grey_node::spawn::spawn_blocking;
use grey_server::node::{Node, StoredWork};
use grey_server::problems::{batch_refused, content_refused};
use grey_server::retention::Class;
use grey_server::views;
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;

use super::{epoch, has_expired, output_file};
use crate::part::Part;
use crate::query::Parameters;
use crate::reply::{Refusal, json, typed, value};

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
    let (facts, attempt) = views::attempt_with_files(&node.stored, id, epoch(&query)?).await?;
    let directory = attempt.run().and_then(|(run, _)| run.finished.result.directory()).ok_or_else(|| {
        Problem::new(
            ErrorCode::NotFound,
            format!("the result of task {id} lists its output files, and has no directory"),
        )
        .hint("read each one from /v1/tasks/{id}/outputs/{number}")
    })?;
    let what = format!("the output directory of task {id}");
    node.stored.retention.must_not_be_deleted(facts.job, &what)?;
    if has_expired(&node.stored, &facts, Class::Results) {
        return Err(Refusal(node.stored.retention.not_retained(what, Class::Results)));
    }
    directory_archive(&node, directory, &what).await
}

/// A response with the files of a directory as a tar archive. `what` names it in an error.
pub(crate) async fn directory_archive(
    node: &Node,
    directory: &DirectoryReference,
    what: &str,
) -> Result<Response, Refusal> {
    let index = directories::index(&node.stored.blobs, directory).await;
    let index = index
        .map_err(|error| Problem::new(ErrorCode::Internal, format!("{what} cannot be read: {error}")))?;
    // The thread holds a pack and the pieces that wait, which can be a copy of it.
    let pack_bytes = index.packs.iter().map(|pack| pack.size_bytes as usize).max().unwrap_or(0);
    grey_node::memory::take(2 * (pack_bytes + PIECES_WAITING * PIECE_BYTES))?;
    let ((pieces, body), runtime) = (channel(PIECES_WAITING), tokio::runtime::Handle::current());
    let (blobs, open) = (node.stored.blobs.clone(), node.monitoring.activity.enter());
    spawn_blocking(move || {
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

/// `GET /v1/tasks/{id}/output-batch`.
pub(crate) async fn batch(
    Part(stored): Part<StoredWork>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let (facts, attempt) = views::attempt_with_files(&stored, id, epoch(&query)?).await?;
    let (mut contents, mut blobs, mut size_bytes) = (Vec::new(), BTreeSet::new(), 0u64);
    for number in query.get("numbers").into_iter().flat_map(|numbers| numbers.split(',')) {
        let number: usize = value("numbers", number)?;
        let file = attempt.run().and_then(|(run, _)| run.finished.result.files.get(number));
        let file = file.filter(|file| !matches!(file.content, Content::Directory(_)));
        let file = file.ok_or_else(|| views::no_such("output file", format!("{number} of task {id}")))?;
        size_bytes = size_bytes.saturating_add(file.content.size_bytes());
        if contents.len() == batch::MAX_FILES || size_bytes > batch::MAX_BYTES {
            return Err(Refusal(batch_refused(BatchError::TooLarge).field("numbers")));
        }
        if let Content::Blob(blob) = &file.content {
            blobs.insert(*blob);
        }
        contents.push(file.content.clone());
    }
    let what = format!("an output file of task {id}");
    stored.retention.must_not_be_deleted(facts.job, &what)?;
    if !blobs.is_empty() && has_expired(&stored, &facts, Class::Results) {
        return Err(Refusal(stored.retention.not_retained(what, Class::Results)));
    }
    grey_node::memory::take(size_bytes as usize)?;
    let unreadable =
        |reason: String| Problem::new(ErrorCode::Internal, format!("{what} cannot be read: {reason}"));
    let found = stored.blobs.read_batch(blobs).await.map_err(|error| unreadable(error.to_string()))?;
    let files = contents.into_iter().map(|content| match content {
        Content::Inline(bytes) => Some(Bytes::from(bytes)),
        blob => found.get(&blob.digest()).filter(|bytes| bytes.len() as u64 == blob.size_bytes()).cloned(),
    });
    let files: Option<Vec<Bytes>> = files.collect();
    let files = files.ok_or_else(|| unreadable("its size differs from that in the result".to_owned()))?;
    Ok(typed("application/octet-stream", batch::encode(&files)))
}

/// `GET /v1/tasks/{id}/outputs/{number}/parts`.
pub(crate) async fn parts(
    Part(stored): Part<StoredWork>,
    Path((id, number)): Path<(String, String)>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let (facts, content, offset) = output_file(&stored, &id, &number, &query).await?;
    let mut answer = BlobParts { size_bytes: content.size_bytes(), parts: Vec::new() };
    // The request for the file itself explains a refusal.
    let is_kept =
        !stored.retention.applied.is_deleted(facts.job) && !has_expired(&stored, &facts, Class::Results);
    if is_kept && let Content::Blob(blob) = content {
        answer.parts =
            stored.blobs.parts_of_output(facts.task, blob.digest, offset).await.map_err(content_refused)?;
    }
    json(&answer)
}
