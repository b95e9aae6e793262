//! The items of tasks, from lists whose index stays in memory.

use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use grey_blob::BlobStore;
use grey_core::{BlobReference, limits};
use grey_proof::Digest;
use grey_request::{ListedItem, MAX_ITEM_LINE_BYTES, parse_item};
use parking_lot::Mutex;

use crate::blobs::item_lists::{WalkError, walk};
use crate::error::GatherError;
use crate::spawn::spawn_blocking;

/// How many lists stay in memory. The index of 1,000,000 lines takes 8 MB.
const LISTS_KEPT: usize = 4;

/// A verified list. `lines` has the offset and the checksum of each line, so that a later read detects changes.
pub struct List {
    file: File,
    lines: Vec<(u32, u32)>,
    size_bytes: u64,
}

/// The most recently used lists.
#[derive(Default)]
pub struct ItemLists(Mutex<VecDeque<(Digest, Arc<List>)>>);

fn failed(error: impl core::fmt::Display) -> GatherError {
    GatherError::Failed(error.to_string())
}

impl ItemLists {
    /// The item of the task at `index` of an array.
    pub async fn item(
        &self,
        blobs: &Arc<BlobStore>,
        list: BlobReference,
        index: u32,
    ) -> Result<ListedItem, GatherError> {
        let list = self.list(blobs, list).await?;
        spawn_blocking(move || list.item(index)).await.map_err(failed)?
    }

    /// A list that this node has as a blob.
    pub async fn list(&self, blobs: &Arc<BlobStore>, list: BlobReference) -> Result<Arc<List>, GatherError> {
        if let Some(found) = self.kept(&list.digest) {
            return Ok(found);
        }
        let read = Arc::new(read(blobs, list).await?);
        self.keep(list.digest, read.clone());
        Ok(read)
    }

    /// Whether a list is open.
    pub fn has(&self, list: &Digest) -> bool {
        self.kept(list).is_some()
    }

    fn kept(&self, digest: &Digest) -> Option<Arc<List>> {
        let mut lists = self.0.lock();
        let position = lists.iter().position(|(other, _)| other == digest)?;
        // The most recently used list is evicted last.
        let entry = lists.remove(position)?;
        let list = entry.1.clone();
        lists.push_front(entry);
        Some(list)
    }

    fn keep(&self, digest: Digest, list: Arc<List>) {
        let mut lists = self.0.lock();
        lists.retain(|(other, _)| *other != digest);
        lists.push_front((digest, list));
        lists.truncate(LISTS_KEPT);
    }
}

async fn read(blobs: &Arc<BlobStore>, list: BlobReference) -> Result<List, GatherError> {
    if list.size_bytes > limits::ITEMS_BYTES {
        return Err(GatherError::Refused("its list of items is too long".to_owned()));
    }
    let path = blobs.verified_path(&list.digest).await.map_err(failed)?;
    let read = spawn_blocking(move || {
        let file = File::open(path).map_err(failed)?;
        let (mut lines, mut place) = (Vec::new(), 0usize);
        let walked = walk(&file, |number, line| {
            if number >= limits::ARRAY_TASKS || line.len() > MAX_ITEM_LINE_BYTES {
                return Err(GatherError::Refused(format!("item {number} is beyond the limits of a list")));
            }
            lines.push((u32::try_from(place).map_err(failed)?, crc32c::crc32c(line)));
            place = place.saturating_add(line.len() + 1);
            Ok(())
        });
        match walked {
            Ok(_) => Ok(List { file, lines, size_bytes: list.size_bytes }),
            Err(WalkError::Io(error)) => Err(failed(error)),
            Err(WalkError::Said(error)) => Err(error),
        }
    });
    read.await.map_err(failed)?
}

impl List {
    /// Blocks the thread.
    pub fn item(&self, index: u32) -> Result<ListedItem, GatherError> {
        parse_item(&self.line(index)?).map_err(|what| GatherError::Refused(format!("item {index} {what}")))
    }

    fn line(&self, index: u32) -> Result<Vec<u8>, GatherError> {
        let place = index as usize;
        let missing = || GatherError::Refused(format!("its list of items has no item {index}"));
        let (begins, checksum) = *self.lines.get(place).ok_or_else(missing)?;
        let next = self.lines.get(place + 1).map(|(next, _)| u64::from(*next));
        let ends = next.unwrap_or(self.size_bytes + 1).saturating_sub(1);
        let length = usize::try_from(ends.saturating_sub(u64::from(begins))).map_err(failed)?;
        let mut line = vec![0; length];
        self.file.read_exact_at(&mut line, u64::from(begins)).map_err(failed)?;
        let without = line.strip_suffix(b"\n").unwrap_or(&line);
        if crc32c::crc32c(without) != checksum {
            return Err(failed(format!("item {index} of its list is damaged")));
        }
        Ok(without.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobs::item_lists::tests::kept;
    use crate::blobs::item_lists::{ListProblem, UsedLines, check};

    #[tokio::test]
    async fn item_list_reads_with_or_without_final_newline() {
        for text in ["\"a b\"\n\"\"\n\"x\\ny\"\n", "\"a b\"\n\"\"\n\"x\\ny\""] {
            let (_directory, blobs, list) = kept(text).await;
            let lists = ItemLists::default();
            for (index, expected) in [(2, "x\ny"), (0, "a b"), (1, "")] {
                let item = lists.item(&blobs, list, index).await.ok().unwrap();
                assert_eq!(item.text, expected);
            }
            assert!(matches!(lists.item(&blobs, list, 3).await, Err(GatherError::Refused(_))));
            assert!(check(&blobs, list, UsedLines::All(3)).await.is_ok());
            let counted = check(&blobs, list, UsedLines::All(4)).await;
            assert!(matches!(counted, Err(ListProblem::Count { tasks: 4, lines: 3 })));
        }
    }

    #[tokio::test]
    async fn item_read_fails_after_its_line_changed() {
        let (_directory, blobs, list) = kept("\"one\"\n\"two\"\n").await;
        let lists = ItemLists::default();
        assert_eq!(lists.item(&blobs, list, 1).await.ok().unwrap().text, "two");
        let path = blobs.path_of(&list.digest);
        std::fs::write(path, "\"one\"\n\"tvo\"\n").unwrap();
        assert!(matches!(lists.item(&blobs, list, 1).await, Err(GatherError::Failed(_))));
    }
}
