//! Small files travel in batches, because a request for each costs far more than its bytes. A batch has, for each file,
//! its length in 4 big-endian bytes and then its data.

use bytes::{Buf, Bytes};

/// The most files of a batch.
pub const MAX_FILES: usize = 128;
/// The most bytes of these files together.
pub const MAX_BYTES: u64 = 1 << 20;
/// The same with their lengths.
pub const MAX_ENCODED_BYTES: usize = MAX_BYTES as usize + MAX_FILES * size_of::<u32>();
/// Batches that a sender has in flight.
pub const CONCURRENT: usize = 4;
/// The largest file that [`group`] puts into a batch.
pub const SMALL_BYTES: u64 = 256 << 10;
/// Fewer files are as fast one by one.
const MIN_FILES: usize = 8;

/// The reason why bytes are no batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// It exceeds a limit.
    #[error("a batch has at most {MAX_FILES} files with {MAX_BYTES} bytes together; use several requests")]
    TooLarge,
    /// It stops within the file at this position.
    #[error("file {0} of the batch is incomplete; send its length in 4 big-endian bytes, and then its data")]
    Incomplete(usize),
}

/// The small ones of these files as batches, in their order. There are none for only a few files.
pub fn group<T>(files: impl IntoIterator<Item = T>, size_bytes: impl Fn(&T) -> u64) -> Vec<Vec<T>> {
    let small: Vec<T> = files.into_iter().filter(|file| size_bytes(file) <= SMALL_BYTES).collect();
    let (mut batches, mut last_bytes) = (Vec::<Vec<T>>::new(), 0);
    if small.len() < MIN_FILES {
        return batches;
    }
    for file in small {
        last_bytes += size_bytes(&file);
        match batches.last_mut() {
            Some(last) if last.len() < MAX_FILES && last_bytes <= MAX_BYTES => last.push(file),
            _ => {
                last_bytes = size_bytes(&file);
                batches.push(vec![file]);
            }
        }
    }
    batches
}

/// The batch of these files.
pub fn encode<'a>(files: impl IntoIterator<Item = &'a Bytes>) -> Bytes {
    let mut batch = Vec::new();
    for file in files {
        batch.extend_from_slice(&u32::try_from(file.len()).unwrap_or(u32::MAX).to_be_bytes());
        batch.extend_from_slice(file);
    }
    batch.into()
}

/// The files of a batch.
///
/// # Errors
/// It is too large or incomplete.
pub fn decode(mut batch: Bytes) -> Result<Vec<Bytes>, BatchError> {
    let (mut files, mut size_bytes) = (Vec::new(), 0);
    while !batch.is_empty() {
        let length = batch.try_get_u32().ok().filter(|length| *length as usize <= batch.len());
        let length = length.ok_or(BatchError::Incomplete(files.len()))?;
        size_bytes += u64::from(length);
        if files.len() == MAX_FILES || size_bytes > MAX_BYTES {
            return Err(BatchError::TooLarge);
        }
        files.push(batch.split_to(length as usize));
    }
    Ok(files)
}
