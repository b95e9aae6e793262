//! The service `ContentAddressableStorage`. A tenant has only the blobs that it has sent or produced.

use bazel_remote_apis::build::bazel::remote::execution::v2::content_addressable_storage_server::ContentAddressableStorage;
use bazel_remote_apis::build::bazel::remote::execution::v2::*;
use bazel_remote_apis::google::rpc;
use futures_util::{StreamExt, TryStreamExt, stream};
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, Answers, MAX_BATCH_BYTES, Services};
use crate::caller::{CONCURRENT_REQUESTS, Caller};
use crate::digest::{check_function, digest, named};
use crate::input_root::Directories;
use crate::status::{Result, embedded};
use crate::zstd;

fn check_batch(sizes: impl Iterator<Item = u64>) -> Result<()> {
    match sizes.fold(0, u64::saturating_add) {
        ..=MAX_BATCH_BYTES => Ok(()),
        size => Err(Status::invalid_argument(format!(
            "the batch has {size} bytes, and the limit is {MAX_BATCH_BYTES}; use ByteStream"
        ))),
    }
}

async fn write_compressed(caller: &Caller, blob: grey_directory::Blob, data: Vec<u8>) -> Result<()> {
    let content = zstd::decompressed(stream::iter([Ok(data)]).boxed(), blob.size_bytes, &caller.memory);
    caller.take(2 * blob.size_bytes as usize)?;
    caller.write(blob, content.try_concat().await?.into()).await
}

fn status_of<T>(result: &Result<T>) -> Option<rpc::Status> {
    Some(result.as_ref().map_or_else(embedded, |_| rpc::Status::default()))
}

fn without_chunks<T>() -> Result<T> {
    Err(Status::unimplemented("Grey does not split or splice blobs"))
}

#[tonic::async_trait]
impl ContentAddressableStorage for Services {
    type GetTreeStream = Answers<GetTreeResponse>;
    type GetChunkMappingStream = Answers<GetChunkMappingResponse>;

    async fn find_missing_blobs(
        &self,
        request: Request<FindMissingBlobsRequest>,
    ) -> Answer<FindMissingBlobsResponse> {
        let (caller, request) = Caller::of(request, |request| &request.instance_name).await?;
        check_function(request.digest_function)?;
        let blobs = request.blob_digests.iter().map(Some).map(named).collect::<Result<Vec<_>>>()?;
        let missing_blob_digests = caller.missing(&blobs).await?.into_iter().map(digest).collect();
        Ok(Response::new(FindMissingBlobsResponse { missing_blob_digests }))
    }

    async fn batch_update_blobs(
        &self,
        request: Request<BatchUpdateBlobsRequest>,
    ) -> Answer<BatchUpdateBlobsResponse> {
        let (ref caller, request) = Caller::of(request, |request| &request.instance_name).await?;
        check_function(request.digest_function)?;
        check_batch(request.requests.iter().map(|one| match &one.digest {
            Some(digest) if one.compressor != 0 => digest.size_bytes.try_into().unwrap_or(0),
            _ => one.data.len() as u64,
        }))?;
        let write = |batch_update_blobs_request::Request { digest, data, compressor }| async move {
            let written = match named(digest.as_ref()) {
                Ok(blob) if compressor == compressor::Value::Zstd as i32 => {
                    write_compressed(caller, blob, data).await
                }
                Ok(_) if compressor != 0 => Err(Status::invalid_argument("the only compressor is ZSTD")),
                Ok(blob) => caller.write(blob, data.into()).await,
                Err(status) => Err(status),
            };
            batch_update_blobs_response::Response { digest, status: status_of(&written) }
        };
        let responses =
            stream::iter(request.requests).map(write).buffered(CONCURRENT_REQUESTS).collect().await;
        Ok(Response::new(BatchUpdateBlobsResponse { responses }))
    }

    async fn batch_read_blobs(
        &self,
        request: Request<BatchReadBlobsRequest>,
    ) -> Answer<BatchReadBlobsResponse> {
        let (ref caller, request) = Caller::of(request, |request| &request.instance_name).await?;
        check_function(request.digest_function)?;
        check_batch(request.digests.iter().map(|digest| digest.size_bytes.try_into().unwrap_or(0)))?;
        let read = |digest: Digest| async move {
            let read = async { caller.read(named(Some(&digest))?, "blob", MAX_BATCH_BYTES).await }.await;
            let (status, data) = (status_of(&read), read.unwrap_or_default().into());
            batch_read_blobs_response::Response { digest: Some(digest), data, compressor: 0, status }
        };
        let responses = stream::iter(request.digests).map(read).buffered(CONCURRENT_REQUESTS).collect().await;
        Ok(Response::new(BatchReadBlobsResponse { responses }))
    }

    /// Directories come in the order of their digests, and the token of a page is its first digest.
    async fn get_tree(&self, request: Request<GetTreeRequest>) -> Answer<Answers<GetTreeResponse>> {
        let (caller, request) = Caller::of(request, |request| &request.instance_name).await?;
        check_function(request.digest_function)?;
        let first = Some(request.page_token).filter(|token| !token.is_empty()).map(|token| token.parse());
        let first = first
            .transpose()
            .map_err(|_| Status::invalid_argument("the page token is not from this server"))?;
        let found = Directories::read(&caller, named(request.root_digest.as_ref())?).await?.found;
        if found.is_empty() {
            return Err(Status::not_found("the root of the tree is not stored"));
        }
        let mut rest = found.into_iter().filter(move |(blob, _)| Some(blob.digest) >= first).peekable();
        let page_size =
            usize::try_from(request.page_size).ok().filter(|size| *size > 0).unwrap_or(usize::MAX);
        let pages = std::iter::from_fn(move || {
            let (mut size_bytes, mut directories) =
                rest.next().map(|(blob, first)| (blob.size_bytes, vec![first]))?;
            while let Some((blob, next)) = rest.next_if(|(blob, _)| {
                directories.len() < page_size && size_bytes + blob.size_bytes <= MAX_BATCH_BYTES
            }) {
                size_bytes += blob.size_bytes;
                directories.push(next);
            }
            let next_page_token = rest.peek().map(|(blob, _)| blob.digest.to_string()).unwrap_or_default();
            Some(Ok(GetTreeResponse { directories, next_page_token }))
        });
        Ok(Response::new(stream::iter(pages).boxed()))
    }

    async fn split_blob(&self, _: Request<SplitBlobRequest>) -> Answer<SplitBlobResponse> {
        without_chunks()
    }

    async fn splice_blob(&self, _: Request<SpliceBlobRequest>) -> Answer<SpliceBlobResponse> {
        without_chunks()
    }

    async fn get_chunk_mapping(
        &self,
        _: Request<GetChunkMappingRequest>,
    ) -> Answer<Answers<GetChunkMappingResponse>> {
        without_chunks()
    }

    async fn register_chunk_mapping(
        &self,
        _: Request<Streaming<RegisterChunkMappingRequest>>,
    ) -> Answer<RegisterChunkMappingResponse> {
        without_chunks()
    }
}
