//! Lists of items for arrays. A list is a blob with one item per line: a JSON text, or a file as a JSON object.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::ops::Range;
use std::path::Path;

use grey_api::Problem;
use grey_blob::BlobStore;
use grey_core::{BlobReference, GroupSubmission, limits};
use grey_directory::MAX_ENTRIES;
use grey_request::{MAX_ITEM_LINE_BYTES, parse_item};

use crate::memory;
use crate::spawn::spawn_blocking;

/// The memory for a file of a list, in a collection that grows by doubling.
pub const FILE_BYTES: usize = 2 * size_of::<(u32, BlobReference)>();

/// Reads a list line by line, until `each` returns an error. Returns the number of lines. A line above the limit is
/// cut off after the byte that makes it too long.
pub fn walk<E>(file: &File, mut each: impl FnMut(u32, &[u8]) -> Result<(), E>) -> Result<u32, WalkError<E>> {
    let mut reader = BufReader::with_capacity(256 * 1024, file);
    let (mut line, mut number) = (Vec::new(), 0u32);
    loop {
        line.clear();
        if (&mut reader)
            .take(MAX_ITEM_LINE_BYTES as u64 + 1)
            .read_until(b'\n', &mut line)
            .map_err(WalkError::Io)?
            == 0
        {
            return Ok(number);
        }
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        each(number, text).map_err(WalkError::Said)?;
        if text.len() > MAX_ITEM_LINE_BYTES {
            reader.skip_until(b'\n').map_err(WalkError::Io)?;
        }
        number = number.saturating_add(1);
    }
}

pub enum WalkError<E> {
    Io(std::io::Error),
    Said(E),
}

/// The file that a line of a list names.
pub fn file_of(line: &[u8]) -> Option<BlobReference> {
    Some(parse_item(line).ok()?.file?.blob)
}

/// Calls `each` with every file that a list names. Invalid lines are skipped.
pub fn files(path: &Path, mut each: impl FnMut(BlobReference)) -> std::io::Result<()> {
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
pub enum UsedLines {
    /// All lines, of which there must be this many.
    All(u32),
    /// The lines of parts of an array, ascending. The list was counted for the whole array.
    Parts(Vec<Range<u32>>),
}

impl UsedLines {
    /// The lines of the groups of a stage.
    pub fn of(groups: &[GroupSubmission]) -> UsedLines {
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

/// The reason why a list is invalid for an array.
pub enum ListProblem {
    /// A line is invalid. Lines are counted from 1.
    Line(u32, String),
    /// The number of lines differs from that of the tasks.
    Count { tasks: u32, lines: u32 },
    /// It cannot be read.
    Unreadable(String),
    /// The request has no memory for it.
    Memory(Problem),
}

/// Checks that a list has valid items. Returns the files of the used lines, with their lines counted from 1.
pub async fn check(
    blobs: &BlobStore,
    list: BlobReference,
    used: UsedLines,
) -> Result<Vec<(u32, BlobReference)>, ListProblem> {
    let unreadable = |error: String| ListProblem::Unreadable(error);
    let path = blobs.verified_path(&list.digest).await.map_err(|error| unreadable(error.to_string()))?;
    // The buffers of the reader and of a line.
    let account =
        memory::hold(4 * MAX_ITEM_LINE_BYTES.min(list.size_bytes as usize)).map_err(ListProblem::Memory)?;
    let most_lines = if matches!(used, UsedLines::All(_)) { limits::ARRAY_TASKS.into() } else { MAX_ENTRIES };
    let checked = spawn_blocking(move || {
        let file = File::open(path).map_err(|error| ListProblem::Unreadable(error.to_string()))?;
        let mut files = Vec::new();
        let lines = walk(&file, |number, line| {
            let counted = number.saturating_add(1);
            if u64::from(counted) > most_lines {
                let what = format!("is beyond the limit of {most_lines} lines; divide it among several jobs");
                return Err(ListProblem::Line(counted, what));
            }
            let item = parse_item(line).map_err(|what| ListProblem::Line(counted, what))?;
            if let Some(file) = item.file.filter(|_| used.contains(number)) {
                account
                    .iter()
                    .try_for_each(|account| account.take(FILE_BYTES))
                    .map_err(ListProblem::Memory)?;
                files.push((counted, file.blob));
            }
            Ok(())
        });
        match lines {
            Ok(lines) => match used {
                UsedLines::All(tasks) if tasks != lines => Err(ListProblem::Count { tasks, lines }),
                _ => Ok(files),
            },
            Err(WalkError::Said(problem)) => Err(problem),
            Err(WalkError::Io(error)) => Err(ListProblem::Unreadable(error.to_string())),
        }
    });
    checked.await.map_err(|error| unreadable(error.to_string()))?
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use grey_proof::Digest;

    use super::*;

    pub(crate) async fn kept(text: &str) -> (tempfile::TempDir, Arc<BlobStore>, BlobReference) {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(directory.path()).unwrap());
        let digest = blobs.put(text.to_owned().into(), None).await.unwrap();
        let size_bytes = text.len() as u64;
        (directory, blobs, BlobReference { digest, size_bytes })
    }

    #[tokio::test]
    async fn item_list_check_names_invalid_line() {
        let outside = format!(r#"{{"path":"../a","digest":"{}","size_bytes":1}}"#, Digest::of(b"absent"));
        for wrong in ["7", "{}", "\"a", "", "\"a\\u0000b\"", outside.as_str()] {
            let (_directory, blobs, list) = kept(&format!("\"right\"\n{wrong}\n\"right\"\n")).await;
            let checked = check(&blobs, list, UsedLines::All(3)).await;
            assert!(matches!(checked, Err(ListProblem::Line(2, _))), "{wrong} was taken for an item");
        }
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
        assert_eq!(check(&blobs, list, used).await.ok(), Some(vec![(2, file), (4, file)]));
    }
}
