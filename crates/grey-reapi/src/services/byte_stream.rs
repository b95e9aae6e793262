//! The service `ByteStream`, for blobs of any size.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use bazel_remote_apis::google::bytestream::byte_stream_server::ByteStream;
use bazel_remote_apis::google::bytestream::{
    QueryWriteStatusRequest, QueryWriteStatusResponse, ReadRequest, ReadResponse, WriteRequest, WriteResponse,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_directory::Blob;
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, Answers, Services};
use crate::caller::Caller;
use crate::digest::of_resource;
use crate::status::Result;

/// The most bytes of a message with content. A blob up to this size is held in memory, so its write outlasts an election.
const PIECE_BYTES: usize = 1 << 20;
/// The longest pause in an upload.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

async fn next_of(messages: &mut Streaming<WriteRequest>) -> Result<Option<WriteRequest>> {
    let next = tokio::time::timeout(PIECE_TIMEOUT, messages.message()).await;
    next.map_err(|_| {
        Status::deadline_exceeded(format!("the upload has paused for {} s", PIECE_TIMEOUT.as_secs()))
    })?
}

/// The messages of a write.
struct Upload {
    name: String,
    size_bytes: u64,
    offset: u64,
    is_finished: bool,
    first: Option<WriteRequest>,
    messages: Streaming<WriteRequest>,
}

impl Upload {
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let message = match self.first.take() {
            None if !self.is_finished => next_of(&mut self.messages).await?,
            first => first,
        };
        let Some(WriteRequest { resource_name, write_offset, finish_write, data }) = message else {
            return Ok(None);
        };
        if write_offset.try_into() != Ok(self.offset)
            || (!resource_name.is_empty() && resource_name != self.name)
        {
            return Err(Status::invalid_argument(format!(
                "the write must go on with its resource at the offset {}",
                self.offset
            )));
        }
        (self.offset, self.is_finished) = (self.offset + data.len() as u64, finish_write);
        if self.offset > self.size_bytes || (finish_write && self.offset < self.size_bytes) {
            return Err(Status::invalid_argument(format!(
                "the content does not have the {} bytes of its digest",
                self.size_bytes
            )));
        }
        Ok(Some(data))
    }

    fn pieces(self) -> Answers<Vec<u8>> {
        stream::try_unfold(
            self,
            |mut upload| async move { Ok(upload.next().await?.map(|data| (data, upload))) },
        )
        .boxed()
    }
}

/// The number of bytes that the cluster has of a blob, and whether these are all.
async fn progress(caller: &Caller, blob: Blob) -> Result<(u64, bool)> {
    let answer = caller.ask_for(&[blob]).await?;
    let received_bytes = answer.received.into_iter().flatten().map(|(_, size_bytes)| size_bytes).sum();
    Ok(if answer.missing.is_empty() { (blob.size_bytes, true) } else { (received_bytes, false) })
}

/// Stores the content of a write, and returns the committed size.
async fn store(caller: &Caller, blob: Blob, upload: Upload) -> Result<u64> {
    let offset = upload.offset;
    if offset == 0 && blob.size_bytes <= PIECE_BYTES as u64 {
        caller.take(2 * blob.size_bytes as usize)?;
        let content = upload.pieces().try_concat().await?;
        if (content.len() as u64) < blob.size_bytes {
            return caller.write_part(blob, 0, content.into()).await;
        }
        return caller.write(blob, content.into()).await.map(|()| blob.size_bytes);
    }
    match progress(caller, blob).await? {
        (size_bytes, true) => return Ok(size_bytes),
        // A new leader has no part of the upload. At this code, clients ask for the status and try again.
        (received, _) if offset != 0 && offset != received => {
            return Err(Status::aborted(format!(
                "the upload goes on at the offset {received}, and not at {offset}"
            )));
        }
        _ => {}
    }
    // The API sees only a broken body, so the reason takes this way.
    let failure = Arc::new(OnceLock::new());
    let noted = failure.clone();
    let pieces = upload.pieces().inspect_err(move |status| drop(noted.set(status.clone())));
    let written = caller.write_part(blob, offset, Body::from_stream(pieces)).await;
    failure.get().cloned().map_or(written, Err)
}

#[tonic::async_trait]
impl ByteStream for Services {
    type ReadStream = Answers<ReadResponse>;

    async fn read(&self, request: Request<ReadRequest>) -> Answer<Answers<ReadResponse>> {
        let (caller, request) = Caller::of(request)?;
        let blob = of_resource(&request.resource_name)?;
        let offset = u64::try_from(request.read_offset).ok().filter(|offset| *offset <= blob.size_bytes);
        let offset =
            offset.ok_or_else(|| Status::out_of_range(format!("the blob has {} bytes", blob.size_bytes)))?;
        let limit = usize::try_from(request.read_limit)
            .map_err(|_| Status::invalid_argument("the limit is negative"))?;
        let (content, left) = (
            caller.open(blob, offset).await?.into_data_stream(),
            if limit == 0 { usize::MAX } else { limit },
        );
        let messages = stream::try_unfold((content, left), |(mut content, left)| async move {
            let piece = if left == 0 { Ok(None) } else { content.try_next().await };
            let Some(mut piece) = piece.map_err(|error| Status::unavailable(error.to_string()))? else {
                return Ok(None);
            };
            piece.truncate(left);
            let messages: Vec<_> =
                piece.chunks(PIECE_BYTES).map(|data| Ok(ReadResponse { data: data.to_vec() })).collect();
            Result::Ok(Some((stream::iter(messages), (content, left - piece.len()))))
        });
        Ok(Response::new(messages.try_flatten().boxed()))
    }

    async fn write(&self, request: Request<Streaming<WriteRequest>>) -> Answer<WriteResponse> {
        let (caller, mut messages) = Caller::of(request)?;
        let first = next_of(&mut messages).await?.unwrap_or_default();
        let (name, offset) = (first.resource_name.clone(), first.write_offset.try_into().unwrap_or(0));
        let blob = of_resource(&name)?;
        let upload = Upload {
            name,
            size_bytes: blob.size_bytes,
            offset,
            is_finished: false,
            first: Some(first),
            messages,
        };
        Ok(Response::new(WriteResponse { committed_size: store(&caller, blob, upload).await? as i64 }))
    }

    /// An upload that the cluster does not know has 0 bytes. Bazel would give up at `NOT_FOUND`.
    async fn query_write_status(
        &self,
        request: Request<QueryWriteStatusRequest>,
    ) -> Answer<QueryWriteStatusResponse> {
        let (caller, request) = Caller::of(request)?;
        let (size_bytes, complete) = progress(&caller, of_resource(&request.resource_name)?).await?;
        Ok(Response::new(QueryWriteStatusResponse { committed_size: size_bytes as i64, complete }))
    }
}
