//! Collects the output files of tasks that succeeded, as inputs of an attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_blob::{BlobError, BlobStore};
use grey_core::{
    BlobReference, Content, DirectoryReference, InputDirectory, InputFile, OutputFile, Stage, limits,
};
use grey_directory::{Blob, Builder, Kind, MAX_FILES, Summary, walk_order};
use grey_proof::{DIRECTORY_MARK, Digest};
use tokio::sync::watch;

use crate::error::GatherError;
use crate::history::records::Records;
use crate::history::reports::{Attempt, Results};
use crate::messages::HistoryGap;
use crate::node_client::Gathered;

/// How long a small file of another task stays as a blob: far longer than an attempt takes to begin.
const GATHERED_FOR: Duration = Duration::from_secs(24 * 3_600);
/// Blobs that are written at the same time, so that the disk syncs them together.
const CONCURRENT_WRITES: usize = 32;
/// The most bytes of small files, which are in memory together.
const MAX_SMALL_BYTES: u64 = 256 << 20;

/// Finds the output files of ended tasks.
#[derive(Clone)]
pub(crate) struct Gatherer {
    pub(crate) records: Records,
    pub(crate) kept: watch::Receiver<u64>,
    pub(crate) gap: watch::Receiver<HistoryGap>,
    pub(crate) blobs: Arc<BlobStore>,
}

impl Gatherer {
    /// The output files that a stage's tasks get, as inputs for the working directory. It first waits until history has
    /// every entry up to `index`, which assigned the attempt. The paths in `taken` are already in use. With
    /// `skips_failures`, a task that did not succeed has no files.
    pub(crate) async fn gather(
        &self,
        (stage, skips_failures): (&Arc<Stage>, bool),
        index: u64,
        taken: BTreeSet<String>,
    ) -> Result<Gathered, GatherError> {
        let mut kept = self.kept.clone();
        let caught_up = kept.wait_for(|kept| *kept >= index).await;
        caught_up.map_err(|_| GatherError::Failed("the node is stopping".to_owned()))?;
        if skips_failures && self.gap.borrow().delays_reads {
            return Err(GatherError::Failed(
                "this server still receives the results of ended tasks".to_owned(),
            ));
        }
        let (records, wanted) = (self.records.clone(), stage.clone());
        let gather =
            move || find(Results::new(records), (&wanted, skips_failures), taken).and_then(inputs_of);
        let found = tokio::task::spawn_blocking(gather).await;
        let (inputs, small) = found.map_err(|error| GatherError::Failed(error.to_string()))??;
        // No record will name these blobs, which are needed only until the attempt has started.
        let until = SystemTime::now() + GATHERED_FOR;
        let stored = stream::iter(small).map(Ok).try_for_each_concurrent(
            CONCURRENT_WRITES,
            |(digest, bytes)| async move {
                self.blobs.note_reuse(digest);
                // Every task of an array gathers the same files, and so does a request that is repeated after its timeout.
                if self.blobs.retain_until(&digest, until).await?.is_none() {
                    self.blobs.put(bytes.into(), Some(until)).await?;
                }
                Ok(())
            },
        );
        stored.await.map_err(|error: BlobError| GatherError::Failed(error.to_string()))?;
        Ok(inputs)
    }
}

/// An output file with its path in the working directory.
type Found = (String, OutputFile);

/// The inputs with these files, and the content that is no blob yet.
fn inputs_of(found: Vec<Found>) -> Result<(Gathered, BTreeMap<Digest, Vec<u8>>), GatherError> {
    let (mut inputs, mut small, mut files) = (Gathered::default(), BTreeMap::new(), Vec::new());
    for (path, file) in found {
        match file.content {
            Content::Directory(content) => {
                inputs.directories.push(InputDirectory { path, content: *content })
            }
            _ => files.push((path, file)),
        }
    }
    if files.len() > limits::GATHERED_FILES {
        inputs.directories.extend(packed(files, &mut small)?);
        return Ok((inputs, small));
    }
    for (path, file) in files {
        let blob = BlobReference { digest: file.content.digest(), size_bytes: file.content.size_bytes() };
        if let Content::Inline(bytes) = file.content {
            small.insert(blob.digest, bytes);
        }
        inputs.files.push(InputFile { path, blob, executable: file.executable });
    }
    Ok((inputs, small))
}

/// Files that are too many to list, as a directory for each first name of their paths. Adds the packs to `blobs`.
fn packed(
    mut files: Vec<Found>,
    blobs: &mut BTreeMap<Digest, Vec<u8>>,
) -> Result<Vec<InputDirectory>, GatherError> {
    let is_mark = |file: &OutputFile| {
        file.content.size_bytes() == 0
            && !file.executable
            && file.path.rsplit(|byte| *byte == b'/').next() == Some(DIRECTORY_MARK.as_bytes())
    };
    // A mark stands for its directory, which comes before its content.
    files
        .iter_mut()
        .filter(|(_, file)| is_mark(file))
        .for_each(|(path, _)| path.truncate(path.rfind('/').unwrap_or(0)));
    files.sort_unstable_by(|(left, _), (right, _)| walk_order(left.as_bytes(), right.as_bytes()));
    let mut builders: BTreeMap<String, Builder> = BTreeMap::new();
    for (path, file) in files {
        let (first, below) = path.split_once('/').unwrap_or((&path, ""));
        let (builder, executable) = (builders.entry(first.to_owned()).or_default(), file.executable);
        let kind = match &file.content {
            _ if below.is_empty() => continue,
            _ if is_mark(&file) => Kind::Directory,
            Content::Inline(bytes) => Kind::Small { executable, bytes },
            content => Kind::Named {
                executable,
                blob: Blob { digest: content.digest(), size_bytes: content.size_bytes() },
            },
        };
        builder
            .add(below.as_bytes(), kind)
            .map_err(|error| GatherError::Refused(format!("the input `{first}`: {error}")))?;
    }
    let directory = |(path, mut builder): (String, Builder)| {
        let (Summary { digest, files, size_bytes }, index) = builder.finish();
        blobs.extend(builder.take_blobs().into_iter().map(|(blob, bytes)| (blob.digest, bytes)));
        let index = BlobReference { digest: index.digest, size_bytes: index.size_bytes };
        InputDirectory { path, content: DirectoryReference { digest, files, size_bytes, index } }
    };
    Ok(builders.into_iter().map(directory).collect())
}

fn find(
    mut results: Results,
    (stage, skips_failures): (&Stage, bool),
    mut places: BTreeSet<String>,
) -> Result<Vec<Found>, GatherError> {
    let (mut found, mut small_bytes) = (Vec::new(), 0);
    for outputs in &stage.inputs {
        for task in outputs.tasks.iter().flat_map(|range| range.tasks()) {
            let success = results.success(task).map_err(|problem| GatherError::Failed(problem.detail))?;
            if success.is_none() && !skips_failures {
                return Err(GatherError::Refused(format!("{task} has no successful result")));
            }
            for file in
                success.iter().filter_map(Attempt::result).flat_map(|result| result.files.iter().cloned())
            {
                small_bytes +=
                    if let Content::Inline(bytes) = &file.content { bytes.len() as u64 } else { 0 };
                if found.len() as u64 >= MAX_FILES || small_bytes > MAX_SMALL_BYTES {
                    return Err(GatherError::Refused(format!(
                        "the task gets more than {MAX_FILES} output files of other tasks, or small ones of more than {} MiB \
                         together; gather them in 2 steps",
                        MAX_SMALL_BYTES >> 20
                    )));
                }
                // The worker finds the paths that such a directory shares with other inputs.
                if matches!(file.content, Content::Directory(_)) {
                    found.push((outputs.path.clone(), file));
                    continue;
                }
                let name = core::str::from_utf8(&file.path).map_err(|_| {
                    GatherError::Refused(format!("{task} has an output file whose name is not UTF-8"))
                })?;
                let path = format!("{}/{name}", outputs.path);
                if !places.insert(path.clone()) {
                    // Empty directories of the same name merge.
                    if name.rsplit('/').next() == Some(DIRECTORY_MARK) && file.content.size_bytes() == 0 {
                        continue;
                    }
                    let message = format!("two inputs have the path `{path}`; one is an output of {task}");
                    return Err(GatherError::Refused(message));
                }
                if let Some(file) = file_in_the_way(&places, &path) {
                    let message = format!(
                        "the input `{file}` is both a file and a directory; one is an output of {task}"
                    );
                    return Err(GatherError::Refused(message));
                }
                found.push((path, file));
            }
        }
    }
    Ok(found)
}

/// The path that is a file, and also a directory of another file: `path` itself, or one above it.
fn file_in_the_way<'a>(places: &BTreeSet<String>, path: &'a str) -> Option<&'a str> {
    let directory = format!("{path}/");
    let is_directory =
        places.range(directory.clone()..).next().is_some_and(|next| next.starts_with(&directory));
    let mut above = path.match_indices('/').filter_map(|(end, _)| path.get(..end));
    is_directory.then_some(path).or_else(|| above.find(|above| places.contains(*above)))
}
