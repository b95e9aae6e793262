//! Compares the reads of a stored result with this machine, before the leader takes it as a cache hit.

use std::sync::Arc;

use grey_core::Content;
use grey_exec::ProcessExecutor;
use grey_machine::reads::Reader;
use grey_node::attempts::read_list::{ReadListError, with_read_list};
use grey_node::blobs::Blobs;
use grey_node::memory;
use grey_wire::{CheckRequest, StreamPiece};

/// The reason why a result with these reads is no hit on this machine for a task of this user, if there is one.
pub(crate) async fn first_change(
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

pub(crate) async fn answer(executor: Arc<ProcessExecutor>, blobs: &Blobs, ask: CheckRequest) -> StreamPiece {
    let asked = postcard::take_from_bytes::<Content>(&ask.list)
        .and_then(|(list, rest)| Ok((list, Reader::decode(rest)?)));
    let change = match asked {
        Ok((list, reader)) => first_change(executor, blobs, &list, reader).await,
        Err(_) => Some(ReadListError::Damaged.to_string()),
    };
    StreamPiece { number: ask.number, error: change.unwrap_or_default(), ..StreamPiece::default() }
}
