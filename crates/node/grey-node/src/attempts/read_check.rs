//! Compares the reads of a stored result with this machine, before the leader takes it as a cache hit.

use std::sync::Arc;

use grey_core::Content;
use grey_exec::{MAX_LIST_BYTES, ProcessExecutor, ReadList, Reader};
use grey_wire::{CheckRequest, StreamPiece};

use crate::blobs::{Blobs, directories};
use crate::memory;
use crate::spawn::spawn_blocking;

/// The memory of a path of a list beside its text, also as JSON.
const PATH_BYTES: usize = 384;

#[derive(Debug, thiserror::Error)]
pub enum ReadListError {
    #[error("the list of its reads is not available: {0}")]
    Unavailable(#[from] Box<directories::ReadError>),
    #[error("the list of its reads is damaged")]
    Damaged,
}

/// Loads a list, and hands it to a function that may block.
pub async fn with_read_list<T: Send + 'static>(
    blobs: &Blobs,
    list: &Content,
    work: impl FnOnce(ReadList) -> T + Send + 'static,
) -> Result<T, ReadListError> {
    let bytes = match list {
        Content::Inline(bytes) => bytes.clone().into(),
        stored => directories::read(blobs, &stored.digest(), MAX_LIST_BYTES).await.map_err(Box::new)?,
    };
    let has_room = |path_bytes: usize| memory::take(PATH_BYTES + 3 * path_bytes).is_ok();
    let decode = memory::carried(move || ReadList::decode_within(&bytes, &has_room).map(work));
    let done = spawn_blocking(decode).await;
    done.ok().flatten().ok_or(ReadListError::Damaged)
}

/// The reason why a result with these reads is no hit on this machine for a task of this user, if there is one.
pub async fn first_change(
    executor: Arc<ProcessExecutor>,
    blobs: &Blobs,
    list: &Content,
    reader: Reader,
) -> Option<String> {
    let account = memory::of_background();
    let compare = with_read_list(blobs, list, move |list| executor.first_change(&list, &reader));
    memory::within(account.clone(), compare).await.unwrap_or_else(|error| match account.refusal() {
        Some(_) => Some("the worker had too little memory to check its reads".to_owned()),
        None => Some(error.to_string()),
    })
}

pub async fn answer(executor: Arc<ProcessExecutor>, blobs: &Blobs, ask: CheckRequest) -> StreamPiece {
    let asked = postcard::take_from_bytes::<Content>(&ask.list)
        .and_then(|(list, rest)| Ok((list, Reader::decode(rest)?)));
    let change = match asked {
        Ok((list, reader)) => first_change(executor, blobs, &list, reader).await,
        Err(_) => Some(ReadListError::Damaged.to_string()),
    };
    StreamPiece { number: ask.number, error: change.unwrap_or_default(), ..StreamPiece::default() }
}
