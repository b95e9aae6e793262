//! Loads the list of the paths that a stored result has read, within the memory of a request.

use grey_core::Content;
use grey_machine::reads::{MAX_LIST_BYTES, ReadList};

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
