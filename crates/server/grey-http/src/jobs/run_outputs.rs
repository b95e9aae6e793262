//! Reads the metrics of a task from its output files, or else the end of what it has printed.

use std::sync::Arc;

use futures_util::TryStreamExt;
use grey_api::Run;
use grey_api::metrics::{MAX_FILE_BYTES, MetricsError, MetricsFiles, TaskMetrics};
use grey_api::result_table::{CUT_MARK, MAX_BYTES, last_lines, text_of_end};
use grey_core::{AttemptResult, BlobReference, Content, DirectoryReference};
use grey_directory::{Kind, MAX_PACK_BYTES, entries_of};
use grey_node::blobs::directories::{self, ReadError};
use grey_server::history::reports::Attempt;
use grey_server::node::StoredWork;
use grey_server::retention::Class;
use grey_server::views::TaskFacts;

/// The most characters of the last line.
const MAX_LINE_CHARS: usize = 120;
/// The most bytes of small files that are searched, if a task has too many files to list.
const MAX_SEARCHED_BYTES: u64 = 256 << 20;
/// The subject of a problem with such files.
const DIRECTORY: &str = "the directory of its outputs";

/// Adds the metrics of a task's last attempt. A file that cannot be read is a problem of its row, and not of the table.
pub(super) async fn with_outputs(
    mut run: Run,
    stored: &StoredWork,
    facts: &TaskFacts,
    attempt: Option<Attempt>,
    files: Arc<MetricsFiles>,
) -> Run {
    // The result of an attempt that will be repeated is not that of the task.
    if !run.task.ended() || run.task.last_result().is_none() {
        return run;
    }
    let Some(result) = attempt.as_ref().and_then(Attempt::result) else { return run };
    if stored.retention.applied.is_deleted(facts.job) {
        run.problems.push("the files of its job are deleted".to_owned());
        return run;
    }
    let has_large_files = !stored.retention.has_expired(&stored.records, facts.ended_at_ms, Class::Results);
    let mut reader = Reader { stored, files: &files, has_large_files, metrics: TaskMetrics::default() };
    reader.read(result).await;
    (run.metrics, run.problems) = reader.metrics.finish();
    if run.metrics.is_empty() {
        run.output = last_line(stored, facts, &result.stdout).await;
    }
    run
}

struct Reader<'a> {
    stored: &'a StoredWork,
    files: &'a MetricsFiles,
    /// Small files stay for as long as the record of their task.
    has_large_files: bool,
    metrics: TaskMetrics,
}

impl Reader<'_> {
    async fn read(&mut self, result: &AttemptResult) {
        if let Some(directory) = result.directory() {
            if !self.has_large_files {
                self.refuse(DIRECTORY, "has expired".to_owned());
            } else if let Err(error) = self.search(directory).await {
                self.refuse(DIRECTORY, format!("cannot be read: {error}"));
            }
            return;
        }
        for file in &result.files {
            let path = String::from_utf8_lossy(&file.path);
            if !self.files.has(&path) || !self.metrics.wants(&path, file.content.size_bytes()) {
                continue;
            }
            match &file.content {
                Content::Inline(bytes) => self.metrics.add(&path, bytes),
                Content::Blob(blob) => self.read_blob(&path, *blob).await,
                Content::Directory(_) => {}
            }
        }
    }

    fn refuse(&mut self, path: &str, reason: String) {
        self.metrics.refuse(path, &MetricsError::Unavailable(reason));
    }

    async fn read_blob(&mut self, path: &str, blob: BlobReference) {
        if !self.has_large_files {
            return self.refuse(path, "has expired".to_owned());
        }
        match directories::read(&self.stored.blobs, &blob.digest, MAX_FILE_BYTES).await {
            Ok(bytes) => self.metrics.add(path, &bytes),
            Err(error) => self.refuse(path, format!("cannot be read: {error}")),
        }
    }

    /// Only the packs of a directory have the names of its files.
    async fn search(&mut self, directory: &DirectoryReference) -> Result<(), ReadError> {
        let blobs = &self.stored.blobs;
        let packs = directories::index(blobs, directory).await?.packs;
        if packs.iter().map(|pack| pack.size_bytes).sum::<u64>() > MAX_SEARCHED_BYTES {
            let limit = MAX_SEARCHED_BYTES >> 20;
            self.refuse(
                DIRECTORY,
                format!("has more than {limit} MiB of small files, so it was not searched"),
            );
            return Ok(());
        }
        for pack in packs {
            let bytes = directories::read(blobs, &pack.digest, MAX_PACK_BYTES).await?;
            let mut large = Vec::new();
            for entry in entries_of(&bytes) {
                let entry = entry?;
                let path = String::from_utf8_lossy(entry.path);
                if !self.files.has(&path) {
                    continue;
                }
                match entry.kind {
                    Kind::Small { bytes, .. } if self.metrics.wants(&path, bytes.len() as u64) => {
                        self.metrics.add(&path, bytes);
                    }
                    Kind::Named { blob, .. } if self.metrics.wants(&path, blob.size_bytes) => {
                        large.push((path.into_owned(), blob));
                    }
                    _ => {}
                }
            }
            for (path, blob) in large {
                self.read_blob(&path, blob).await;
            }
        }
        Ok(())
    }
}

async fn last_line(stored: &StoredWork, facts: &TaskFacts, stdout: &Content) -> Option<String> {
    let offset = stdout.size_bytes().saturating_sub(MAX_BYTES);
    let end = match stdout {
        Content::Inline(bytes) => bytes.get(offset as usize..)?.to_vec(),
        Content::Blob(blob)
            if !stored.retention.has_expired(&stored.records, facts.ended_at_ms, Class::Logs) =>
        {
            let (_, pieces) = stored.blobs.reader(&blob.digest, offset).await.ok()?;
            pieces.try_collect::<Vec<_>>().await.ok()?.concat()
        }
        Content::Blob(_) | Content::Directory(_) => return None,
    };
    let is_cut = offset > 0;
    let plain = grey_io::escapes::plain(text_of_end(&end, is_cut)?);
    let line = last_lines(plain.trim(), is_cut, 1);
    match line.chars().count().checked_sub(MAX_LINE_CHARS) {
        Some(excess @ 1..) => Some([CUT_MARK].into_iter().chain(line.chars().skip(excess)).collect()),
        _ => Some(line).filter(|line| !line.is_empty()),
    }
}
