//! Lists of items for arrays. A list is a blob with one item per line: a JSON text, or a file as a JSON object.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use grey_api::InputRequest;
use grey_blob::BlobStore;
use grey_core::{BlobReference, GroupSubmission, InputFile, limits, validate};
use grey_proof::Digest;
use serde::Deserialize;

use crate::error::GatherError;

/// How many lists stay in memory. The index of 1,000,000 lines takes 8 MB.
const LISTS_KEPT: usize = 4;

/// One line of a list.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Text(String),
    File(InputRequest),
}

/// The item of one task.
pub(crate) struct Item {
    /// The value of `GREY_ITEM`: the text, or the file's path.
    pub(crate) text: String,
    /// The file, where the item is one.
    pub(crate) file: Option<InputFile>,
}

/// A verified list. `lines` has the offset and the checksum of each line, so that a later read detects changes.
struct List {
    file: File,
    lines: Vec<(u32, u32)>,
    size_bytes: u64,
}

/// The most recently used lists.
#[derive(Default)]
pub(crate) struct ItemLists(Mutex<VecDeque<(Digest, Arc<List>)>>);

fn failed(error: impl core::fmt::Display) -> GatherError {
    GatherError::Failed(error.to_string())
}

/// The item of one line. The error reads as the end of a sentence about the line.
pub(crate) fn parse(line: &[u8]) -> Result<Item, String> {
    let line: Line = serde_json::from_slice(line)
        .map_err(|_| "is neither a JSON string nor a file with path, digest and size_bytes".to_owned())?;
    let item = match line {
        Line::Text(text) => Item { text, file: None },
        Line::File(request) => {
            validate::input_path(&request.path).map_err(|error| error.to_string())?;
            let digest = request.digest.parse().map_err(|_| "has an invalid digest".to_owned())?;
            let blob = BlobReference { digest, size_bytes: request.size_bytes };
            let file = InputFile { path: request.path.clone(), blob, executable: request.executable };
            Item { text: request.path, file: Some(file) }
        }
    };
    match &item {
        item if item.text.contains('\0') => Err("contains a NUL byte".to_owned()),
        item if item.text.len() > limits::COMMAND_BYTES => {
            Err(format!("is longer than {} bytes", limits::COMMAND_BYTES))
        }
        _ => Ok(item),
    }
}

/// Reads a list line by line, until `each` returns an error. Returns the number of lines.
fn walk<E>(file: &File, mut each: impl FnMut(u32, &[u8]) -> Result<(), E>) -> Result<u32, WalkError<E>> {
    let mut reader = BufReader::with_capacity(256 * 1024, file);
    let (mut line, mut number) = (Vec::new(), 0u32);
    loop {
        line.clear();
        if reader.read_until(b'\n', &mut line).map_err(WalkError::Io)? == 0 {
            return Ok(number);
        }
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        each(number, text).map_err(WalkError::Said)?;
        number = number.saturating_add(1);
    }
}

enum WalkError<E> {
    Io(std::io::Error),
    Said(E),
}

/// The digest of the file that a line of a list names.
pub(crate) fn file_of(line: &[u8]) -> Option<Digest> {
    Some(parse(line).ok()?.file?.blob.digest)
}

/// Calls `each` with the digest of every file that a list names. Invalid lines are skipped.
pub(crate) fn files(path: &Path, mut each: impl FnMut(Digest)) -> std::io::Result<()> {
    let walked = walk(&File::open(path)?, |_, line| {
        file_of(line).into_iter().for_each(&mut each);
        Ok::<(), core::convert::Infallible>(())
    });
    match walked {
        Err(WalkError::Io(error)) => Err(error),
        _ => Ok(()),
    }
}

/// The lines of a list that have tasks.
#[derive(Clone)]
pub(crate) enum UsedLines {
    /// All lines, of which there must be this many.
    All(u32),
    /// The lines of parts of an array, ascending. The list was counted for the whole array.
    Parts(Vec<Range<u32>>),
}

impl UsedLines {
    /// The lines of the groups of a stage.
    pub(crate) fn of(groups: &[GroupSubmission]) -> UsedLines {
        if let [array] = groups
            && array.spec.options.array_part.is_none()
        {
            return UsedLines::All(array.count);
        }
        let parts = groups
            .iter()
            .filter_map(|group| Some(group.spec.options.array_part.as_ref()?.ranges(group.count)));
        UsedLines::Parts(parts.flatten().collect())
    }

    fn contains(&self, line: u32) -> bool {
        let UsedLines::Parts(parts) = self else { return true };
        parts.get(parts.partition_point(|part| part.end <= line)).is_some_and(|part| part.contains(&line))
    }
}

/// The files that the used lines of a list name and that this node lacks. [`check`] reports a list that cannot be read.
pub(crate) async fn missing(
    blobs: &Arc<BlobStore>,
    list: BlobReference,
    used: UsedLines,
) -> Vec<BlobReference> {
    let blobs = blobs.clone();
    let found = tokio::task::spawn_blocking(move || {
        let mut missing = Vec::new();
        let walked = walk(&File::open(blobs.path_of(&list.digest)).ok()?, |number, line| {
            let file = parse(line)
                .ok()
                .and_then(|item| item.file.filter(|_| used.contains(number)))
                .map(|file| file.blob);
            missing.extend(file.filter(|file| !blobs.path_of(&file.digest).exists()));
            Ok::<(), core::convert::Infallible>(())
        });
        walked.ok().map(|_| missing)
    });
    found.await.ok().flatten().unwrap_or_default()
}

/// The reason why a list is invalid for an array.
pub(crate) enum ListProblem {
    /// A line is invalid. Lines are counted from 1.
    Line(u32, String),
    /// The number of lines differs from that of the tasks.
    Count { tasks: u32, lines: u32 },
    /// It cannot be read.
    Unreadable(String),
}

/// Checks that a list has valid items. The files of the used lines must be stored, `may_name` must allow them, and
/// they stay until `counted_on_until`. Returns these files.
pub(crate) async fn check(
    blobs: &Arc<BlobStore>,
    list: BlobReference,
    used: UsedLines,
    counted_on_until: SystemTime,
    may_name: impl Fn(&Digest) -> bool + Send + 'static,
) -> Result<Vec<BlobReference>, ListProblem> {
    let unreadable = |error: String| ListProblem::Unreadable(error);
    let path = blobs.verified_path(&list.digest).await.map_err(|error| unreadable(error.to_string()))?;
    let blobs = blobs.clone();
    let checked = tokio::task::spawn_blocking(move || {
        let file = File::open(path).map_err(|error| ListProblem::Unreadable(error.to_string()))?;
        let mut files = Vec::new();
        let lines = walk(&file, |number, line| {
            let wrong = |what: String| (number.saturating_add(1), what);
            let item = parse(line).map_err(wrong)?;
            let Some(file) = item.file.filter(|_| used.contains(number)) else { return Ok(()) };
            files.push(file.blob);
            let found = blobs.count_on_now(&file.blob.digest, counted_on_until).ok().flatten();
            let found = found.filter(|size_bytes| *size_bytes == file.blob.size_bytes);
            match found.filter(|_| may_name(&file.blob.digest)) {
                Some(_) => Ok(()),
                None => Err(wrong(format!("names content {} that was not sent", file.blob.digest))),
            }
        });
        match lines {
            Ok(lines) => match used {
                UsedLines::All(tasks) if tasks != lines => Err(ListProblem::Count { tasks, lines }),
                _ => Ok(files),
            },
            Err(WalkError::Said((line, what))) => Err(ListProblem::Line(line, what)),
            Err(WalkError::Io(error)) => Err(ListProblem::Unreadable(error.to_string())),
        }
    });
    checked.await.map_err(|error| unreadable(error.to_string()))?
}

impl ItemLists {
    /// The item of the task at `index` of an array.
    pub(crate) async fn item(
        &self,
        blobs: &Arc<BlobStore>,
        list: BlobReference,
        index: u32,
    ) -> Result<Item, GatherError> {
        let found = self.kept(&list.digest);
        let list = match found {
            Some(found) => found,
            None => {
                let read = Arc::new(read(blobs, list).await?);
                self.keep(list.digest, read.clone());
                read
            }
        };
        let read = tokio::task::spawn_blocking(move || list.line(index)).await.map_err(failed)?;
        parse(&read?).map_err(|what| GatherError::Refused(format!("item {index} {what}")))
    }

    fn kept(&self, digest: &Digest) -> Option<Arc<List>> {
        let mut lists = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let position = lists.iter().position(|(other, _)| other == digest)?;
        // The most recently used list is evicted last.
        let entry = lists.remove(position)?;
        let list = entry.1.clone();
        lists.push_front(entry);
        Some(list)
    }

    fn keep(&self, digest: Digest, list: Arc<List>) {
        let mut lists = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
    let read = tokio::task::spawn_blocking(move || {
        let file = File::open(path).map_err(failed)?;
        let (mut lines, mut place) = (Vec::new(), 0usize);
        let walked = walk(&file, |_, line| {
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

    async fn kept(text: &str) -> (tempfile::TempDir, Arc<BlobStore>, BlobReference) {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(directory.path()).unwrap());
        let digest = blobs.put(text.to_owned().into(), None).await.unwrap();
        let size_bytes = text.len() as u64;
        (directory, blobs, BlobReference { digest, size_bytes })
    }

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
            assert!(check(&blobs, list, UsedLines::All(3), SystemTime::now(), |_| true).await.is_ok());
            let counted = check(&blobs, list, UsedLines::All(4), SystemTime::now(), |_| true).await;
            assert!(matches!(counted, Err(ListProblem::Count { tasks: 4, lines: 3 })));
        }
    }

    #[tokio::test]
    async fn item_list_check_names_invalid_line() {
        let absent = format!(r#"{{"path":"a","digest":"{}","size_bytes":1}}"#, Digest::of(b"absent"));
        let outside = format!(r#"{{"path":"../a","digest":"{}","size_bytes":1}}"#, Digest::of(b"absent"));
        for wrong in ["7", "{}", "\"a", "", "\"a\\u0000b\"", absent.as_str(), outside.as_str()] {
            let (_directory, blobs, list) = kept(&format!("\"right\"\n{wrong}\n\"right\"\n")).await;
            let checked = check(&blobs, list, UsedLines::All(3), SystemTime::now(), |_| true).await;
            assert!(matches!(checked, Err(ListProblem::Line(2, _))), "{wrong} was taken for an item");
        }
    }

    #[tokio::test]
    async fn item_list_check_reports_disallowed_file_as_not_sent() {
        let (_directory, blobs, list) = kept("content").await;
        let line = format!(r#"{{"path":"a","digest":"{}","size_bytes":{}}}"#, list.digest, list.size_bytes);
        let digest = blobs.put(line.clone().into(), None).await.unwrap();
        let items = BlobReference { digest, size_bytes: line.len() as u64 };
        assert!(check(&blobs, items, UsedLines::All(1), SystemTime::now(), |_| true).await.is_ok());
        let checked = check(&blobs, items, UsedLines::All(1), SystemTime::now(), |_| false).await;
        let Err(ListProblem::Line(1, what)) = checked else { panic!("it was named") };
        assert!(what.ends_with("was not sent"), "{what}");
    }

    #[tokio::test]
    async fn item_list_check_returns_only_the_files_of_used_lines() {
        let (_directory, blobs, file) = kept("content").await;
        let line = |digest| format!(r#"{{"path":"a","digest":"{digest}","size_bytes":7}}"#);
        let absent = line(Digest::of(b"absent"));
        let lines = [absent.clone(), line(file.digest), absent, line(file.digest)].join("\n");
        let digest = blobs.put(lines.clone().into(), None).await.unwrap();
        let (list, used) =
            (BlobReference { digest, size_bytes: lines.len() as u64 }, UsedLines::Parts(vec![1..2, 3..4]));
        assert_eq!(missing(&blobs, list, used.clone()).await, []);
        assert_eq!(missing(&blobs, list, UsedLines::All(4)).await.len(), 2);
        assert_eq!(check(&blobs, list, used, SystemTime::now(), |_| true).await.ok(), Some(vec![file, file]));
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
