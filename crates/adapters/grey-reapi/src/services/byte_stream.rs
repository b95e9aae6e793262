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
use crate::caller::{Caller, Sender};
use crate::digest::{Resource, of_resource};
use crate::status::Result;
use crate::zstd;

/// The most bytes of a message with content. A blob up to this size is held in memory, so its write outlasts an election.
const PIECE_BYTES: usize = 1 << 20;
/// The committed size of a compressed write that the cluster did not need to its end.
const ALREADY_STORED: i64 = -1;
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
    is_compressed: bool,
    /// The offset after the last message.
    end: Arc<OnceLock<u64>>,
    first: Option<WriteRequest>,
    messages: Streaming<WriteRequest>,
}

impl Upload {
    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let message = match self.first.take() {
            None if self.end.get().is_none() => next_of(&mut self.messages).await?,
            first => first,
        };
        let Some(WriteRequest { resource_name, write_offset, finish_write, data }) = message else {
            return Ok(None);
        };
        if write_offset.try_into() != Ok(self.offset)
            || (!resource_name.is_empty() && resource_name != self.name)
        {
            return Err(Status::invalid_argument(format!(
                "the write must continue with the same resource name at the offset {}",
                self.offset
            )));
        }
        self.offset += data.len() as u64;
        let (min_bytes, max_bytes) = if self.is_compressed {
            (0, zstd::max_compressed_bytes(self.size_bytes))
        } else {
            (self.size_bytes, self.size_bytes)
        };
        if self.offset > max_bytes || (finish_write && self.offset < min_bytes) {
            return Err(Status::invalid_argument(format!(
                "the data does not have the {} bytes of its digest",
                self.size_bytes
            )));
        }
        if finish_write {
            self.end.get_or_init(|| self.offset);
        }
        Ok(Some(data))
    }

    fn pieces(self, caller: &Caller) -> Answers<Vec<u8>> {
        let (is_compressed, left_bytes) = (self.is_compressed, self.size_bytes.saturating_sub(self.offset));
        let pieces = stream::try_unfold(self, |mut upload| async move {
            Ok(upload.next().await?.map(|data| (data, upload)))
        })
        .boxed();
        if is_compressed { zstd::decompressed(pieces, left_bytes, &caller.memory) } else { pieces }
    }
}

/// The number of bytes that the cluster has of a blob, and whether these are all.
async fn progress(caller: &Caller, blob: Blob) -> Result<(u64, bool)> {
    let answer = caller.ask_for(&[blob]).await?;
    let received_bytes = answer.received.into_iter().flatten().map(|(_, size_bytes)| size_bytes).sum();
    let is_stored =
        answer.missing.is_empty() && answer.sizes_bytes.iter().all(|size| *size == blob.size_bytes);
    Ok(if is_stored { (blob.size_bytes, true) } else { (received_bytes, false) })
}

/// Stores the content of a write, and returns the committed size.
async fn store(caller: &Caller, blob: Blob, upload: Upload) -> Result<u64> {
    let offset = upload.offset;
    if offset == 0 && blob.size_bytes <= PIECE_BYTES as u64 {
        caller.take(2 * blob.size_bytes as usize)?;
        let content = upload.pieces(caller).try_concat().await?;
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
                "the upload must continue at the offset {received}, not at {offset}"
            )));
        }
        _ => {}
    }
    // The API sees only a broken body, so the reason takes this way.
    let failure = Arc::new(OnceLock::new());
    let noted = failure.clone();
    let pieces = upload.pieces(caller).inspect_err(move |status| drop(noted.set(status.clone())));
    let written = caller.write_part(blob, offset, Body::from_stream(pieces)).await;
    failure.get().cloned().map_or(written, Err)
}

#[tonic::async_trait]
impl ByteStream for Services {
    type ReadStream = Answers<ReadResponse>;

    async fn read(&self, request: Request<ReadRequest>) -> Answer<Answers<ReadResponse>> {
        let (sender, request) = Sender::of(request)?;
        let Resource { instance, blob, is_compressed } = of_resource(&request.resource_name)?;
        let caller = sender.within(instance).await?;
        if is_compressed && request.read_limit != 0 {
            return Err(Status::invalid_argument("`read_limit` must be 0 for a compressed blob"));
        }
        let offset = u64::try_from(request.read_offset).ok().filter(|offset| *offset <= blob.size_bytes);
        let offset =
            offset.ok_or_else(|| Status::out_of_range(format!("the blob has {} bytes", blob.size_bytes)))?;
        let limit = usize::try_from(request.read_limit)
            .map_err(|_| Status::invalid_argument("the limit is negative"))?;
        let (content, left) = (
            caller.open(blob, offset).await?.into_data_stream(),
            if limit == 0 { usize::MAX } else { limit },
        );
        let parts = stream::try_unfold((content, left), move |(mut content, left)| async move {
            let piece = if left == 0 { Ok(None) } else { content.try_next().await };
            let Some(mut piece) = piece.map_err(|error| Status::unavailable(error.to_string()))? else {
                return Ok(None);
            };
            piece.truncate(left);
            let parts: Vec<_> =
                piece.chunks(PIECE_BYTES).map(|part| Result::Ok(piece.slice_ref(part))).collect();
            Result::Ok(Some((stream::iter(parts), (content, left - piece.len()))))
        });
        let messages = parts.try_flatten().and_then(move |part| async move {
            Ok(ReadResponse {
                data: if is_compressed {
                    zstd::frame(part, blob.size_bytes - offset).await?
                } else {
                    part.into()
                },
            })
        });
        Ok(Response::new(messages.boxed()))
    }

    async fn write(&self, request: Request<Streaming<WriteRequest>>) -> Answer<WriteResponse> {
        let (sender, mut messages) = Sender::of(request)?;
        let first = next_of(&mut messages).await?.unwrap_or_default();
        let (name, offset) = (first.resource_name.clone(), first.write_offset.try_into().unwrap_or(0));
        let Resource { instance, blob, is_compressed } = of_resource(&name)?;
        let (caller, end) = (sender.within(instance).await?, Arc::new(OnceLock::new()));
        let upload = Upload {
            name,
            size_bytes: blob.size_bytes,
            offset,
            is_compressed,
            end: end.clone(),
            first: Some(first),
            messages,
        };
        let size_bytes = store(&caller, blob, upload).await?;
        let committed_size = match end.get() {
            _ if !is_compressed => size_bytes as i64,
            _ if size_bytes < blob.size_bytes => {
                return Err(Status::aborted("the upload is incomplete; send it again"));
            }
            end => end.map_or(ALREADY_STORED, |end| *end as i64),
        };
        Ok(Response::new(WriteResponse { committed_size }))
    }

    /// An upload that the cluster does not know has 0 bytes. Bazel would give up at `NOT_FOUND`.
    async fn query_write_status(
        &self,
        request: Request<QueryWriteStatusRequest>,
    ) -> Answer<QueryWriteStatusResponse> {
        let (sender, request) = Sender::of(request)?;
        let Resource { instance, blob, is_compressed } = of_resource(&request.resource_name)?;
        let (size_bytes, complete) = progress(&sender.within(instance).await?, blob).await?;
        // Clients disagree about the meaning of an offset in a compressed upload, so it starts again.
        let committed_size = if is_compressed && !complete { 0 } else { size_bytes as i64 };
        Ok(Response::new(QueryWriteStatusResponse { committed_size, complete }))
    }
}
