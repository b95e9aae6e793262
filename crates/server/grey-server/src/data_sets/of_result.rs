//! Makes the files of a data set from the output files of a finished job. Large files keep their blobs. Small ones get
//! the packs that a client would make of them, so that a later upload of the same files sends nothing.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{ErrorCode, Problem};
use grey_core::{
    BlobReference, Content, DirectoryReference, InputFile, JobId, OutputFile, OutputsOf, Retained, TaskRange,
    amount,
};
use grey_directory::{Kind, LARGE_FILE_BYTES, MAX_PACK_BYTES, entries_of, walk_order};
use grey_io::suggest::closest_match;
use grey_node::blobs::directories::{self, ReadError};
use grey_node::memory;
use grey_proof::{DIRECTORY_MARK, Digest};
use grey_request::{earlier_job, refuse};

use super::packing::Packing;
use super::{Files, of_file};
use crate::auth::Submitter;
use crate::history::outputs::{OutputWalk, OutputsError};
use crate::history::reports::Results;
use crate::node::{Node, StoredWork};
use crate::submission::checks::CONCURRENT_CHECKS;
use crate::submission::outputs;
use crate::submission::source_tasks::{check_outputs_retained, succeeded_tasks};
use crate::views;
use crate::views::task_item::directories_of;

/// The directory in which the walk over the outputs places them.
const TOP: &str = "result";
/// The most bytes of small files that one request packs again.
const MAX_REPACKED_BYTES: u64 = 4 << 30;
/// The packs that stay in memory. The files of several tasks can alternate.
const PACKS_KEPT: usize = 4;

/// An entry of the result, and the place of its bytes.
enum Found {
    Directory,
    Link(Vec<u8>),
    File { executable: bool, bytes: Stored },
}

enum Stored {
    Record(Vec<u8>),
    Pack(Digest, Range<usize>),
    Blob(BlobReference),
}

/// Entries with their paths.
type Entries = Vec<(Vec<u8>, Found)>;

impl Found {
    /// The size of a file that belongs into a pack.
    fn packed_bytes(&self) -> u64 {
        match self {
            Found::File { bytes: Stored::Record(bytes), .. } => bytes.len() as u64,
            Found::File { bytes: Stored::Pack(_, range), .. } => range.len() as u64,
            Found::File { bytes: Stored::Blob(blob), .. } if blob.size_bytes < LARGE_FILE_BYTES => {
                blob.size_bytes
            }
            _ => 0,
        }
    }
}

/// Reads the output files of one job.
struct Reader<'a> {
    stored: &'a StoredWork,
    submitter: &'a Submitter,
    job: JobId,
    packs: VecDeque<(Digest, Bytes)>,
}

/// The files of the result that `from` names, or only those at `path`.
pub(super) async fn files(
    node: &Node,
    submitter: &Submitter,
    from: &str,
    path: &str,
) -> Result<Files, Problem> {
    let Some((job, stage)) = earlier_job(from) else {
        return Err(refuse("from", "`from` must name a job or one of its stages, as in j7 or j7/download"));
    };
    let tasks = succeeded_tasks(node, submitter.id, job, stage).await?;
    node.stored.retention.must_not_be_deleted(job, "the output")?;
    check_outputs_retained(&node.stored, tasks.clone()).await?;
    let first_task = tasks.first().map(|range| range.first).unwrap_or_default();
    let outputs = output_files(node, tasks).await?;
    let path = Vec::from_iter(path.split('/').filter(|name| !["", "."].contains(name))).join("/");
    let mut reader = Reader { stored: &node.stored, submitter, job, packs: VecDeque::new() };
    let (files, of_job) = match &outputs[..] {
        [] => {
            let problem = Problem::new(ErrorCode::Conflict, format!("{from} has no output files"));
            return Err(problem.field("from"));
        }
        [(place, OutputFile { content: Content::Directory(whole), .. })]
            if place.is_empty() && path.is_empty() =>
        {
            reader.whole(**whole).await?
        }
        _ => {
            let entries = reader.entries(outputs).await?;
            reader.selection(entries, from, &path).await?
        }
    };
    // The job pays for these until its results expire, and then the data set does.
    let facts = views::facts(&node.stored, first_task).await?;
    outputs::claim(&node.stored, &facts, Retained::Results, of_job).await?;
    Ok(files)
}

/// The output files of some tasks, each at the path at which a later stage gets it.
async fn output_files(node: &Node, tasks: Vec<TaskRange>) -> Result<Vec<(String, OutputFile)>, Problem> {
    let stored = node.stored.clone();
    let walk = move || {
        let input = OutputsOf { path: TOP.to_owned(), tasks };
        let mut results = Results::new(stored.records.clone());
        let directories = |input: &_| directories_of(&stored, input);
        let taken = BTreeSet::new();
        OutputWalk::new(&taken, false).visit_all(&mut results, [&input].into_iter(), &directories, |placed| {
            let below = placed.path.strip_prefix(TOP).unwrap_or_default().trim_start_matches('/');
            (below.to_owned(), placed.file.clone())
        })
    };
    match memory::read_history(walk).await? {
        Ok((files, _)) => Ok(files),
        Err(OutputsError::Unreadable(problem)) => Err(*problem),
        Err(error) => Err(Problem::new(ErrorCode::Conflict, error.to_string()).field("from")),
    }
}

fn joined(place: &str, path: &[u8]) -> Vec<u8> {
    if place.is_empty() { path.to_vec() } else { [place.as_bytes(), b"/", path].concat() }
}

/// The refusal of a path that the result lacks.
fn no_such_path(entries: &Entries, from: &str, path: &str) -> Problem {
    let mut known = BTreeSet::new();
    let depth = path.split('/').count();
    for (other, _) in entries {
        known.insert(Vec::from_iter(String::from_utf8_lossy(other).split('/').take(depth)).join("/"));
    }
    let near = closest_match(path, known.iter().map(String::as_str));
    let hint = match near {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("it has {}", Vec::from_iter(known.iter().take(10).map(String::as_str)).join(", ")),
    };
    Problem::new(ErrorCode::NotFound, format!("{from} has no output `{path}`")).field("path").hint(hint)
}

impl Reader<'_> {
    fn gone(&self, error: ReadError) -> Problem {
        match error {
            ReadError::Memory(problem) => problem,
            other => Problem::new(
                ErrorCode::NotFound,
                format!("the output files of job {} cannot be read: {other}", self.job),
            ),
        }
    }

    /// Makes sure that the cluster has these blobs of the job, and keeps them until the data set does.
    async fn keep(&self, blobs: &[BlobReference]) -> Result<(), Problem> {
        let keep = |blob| outputs::keep_as_blob(self.stored, self.submitter.scope, self.job, blob, None);
        stream::iter(blobs.to_vec()).map(keep).buffer_unordered(CONCURRENT_CHECKS).try_collect().await
    }

    /// A result that is stored as a directory already. Also returns the blobs that are the job's.
    async fn whole(&self, directory: DirectoryReference) -> Result<(Files, Vec<BlobReference>), Problem> {
        let index =
            directories::index(&self.stored.blobs, &directory).await.map_err(|error| self.gone(error))?;
        let blobs = Vec::from_iter(index.blobs());
        let of_job = [&blobs[..], &[directory.index]].concat();
        self.keep(&of_job).await?;
        Ok((Files { directory, file: None, blobs }, of_job))
    }

    async fn entries(&self, outputs: Vec<(String, OutputFile)>) -> Result<Entries, Problem> {
        let mut entries = Entries::new();
        for (path, OutputFile { executable, content, .. }) in outputs {
            let (above, name) = path.rsplit_once('/').unwrap_or(("", &path));
            let bytes = match content {
                Content::Directory(directory) => {
                    self.add_directory(&path, &directory, &mut entries).await?;
                    continue;
                }
                empty if name == DIRECTORY_MARK && empty.size_bytes() == 0 => {
                    entries.push((above.into(), Found::Directory));
                    continue;
                }
                Content::Inline(bytes) => Stored::Record(bytes),
                Content::Blob(blob) => Stored::Blob(blob),
            };
            entries.push((path.into(), Found::File { executable, bytes }));
        }
        Ok(entries)
    }

    async fn add_directory(
        &self,
        place: &str,
        directory: &DirectoryReference,
        entries: &mut Entries,
    ) -> Result<(), Problem> {
        let blobs = &self.stored.blobs;
        let index = directories::index(blobs, directory).await.map_err(|error| self.gone(error))?;
        for blob in &index.packs {
            let pack = directories::read(blobs, &blob.digest, MAX_PACK_BYTES).await;
            let pack = pack.map_err(|error| self.gone(error))?;
            for entry in entries_of(&pack) {
                let entry = entry.map_err(|error| self.gone(error.into()))?;
                directories::take_for(&entry)?;
                let found = match entry.kind {
                    Kind::Directory => Found::Directory,
                    Kind::Link(target) => Found::Link(target.to_vec()),
                    Kind::Small { executable, bytes } => {
                        let start = bytes.as_ptr().addr().saturating_sub(pack.as_ptr().addr());
                        Found::File {
                            executable,
                            bytes: Stored::Pack(blob.digest, start..start + bytes.len()),
                        }
                    }
                    // Only the blobs of the index were checked against the worker's uploads.
                    Kind::Named { blob, .. } if !index.files.contains(&blob) => {
                        return Err(self.gone(grey_directory::DirectoryError::Malformed("index").into()));
                    }
                    Kind::Named { executable, blob } => Found::File { executable, bytes: Stored::Blob(blob) },
                };
                entries.push((joined(place, entry.path), found));
            }
        }
        Ok(())
    }

    async fn small_file(&mut self, file: Stored) -> Result<Bytes, Problem> {
        let (digest, range) = match file {
            Stored::Record(bytes) => return Ok(bytes.into()),
            Stored::Blob(blob) => {
                let read = directories::read(&self.stored.blobs, &blob.digest, LARGE_FILE_BYTES).await;
                return read.map_err(|error| self.gone(error));
            }
            Stored::Pack(digest, range) => (digest, range),
        };
        if let Some((_, pack)) = self.packs.iter().find(|(known, _)| *known == digest) {
            return Ok(pack.slice(range));
        }
        self.packs.truncate(PACKS_KEPT - 1);
        let pack = directories::read(&self.stored.blobs, &digest, MAX_PACK_BYTES).await;
        let pack = pack.map_err(|error| self.gone(error))?;
        self.packs.push_front((digest, pack.clone()));
        Ok(pack.slice(range))
    }

    /// The file or the directory at `path`, which may be empty. Also returns the blobs that are the job's.
    async fn selection(
        &mut self,
        mut entries: Entries,
        from: &str,
        path: &str,
    ) -> Result<(Files, Vec<BlobReference>), Problem> {
        let is_file = |(other, found): &(Vec<u8>, Found)| {
            other == path.as_bytes() && matches!(found, Found::File { .. })
        };
        if let Some(position) = entries.iter().position(is_file)
            && let (_, Found::File { executable, bytes }) = entries.swap_remove(position)
        {
            let name = path.rsplit('/').next().unwrap_or(path).to_owned();
            return self.single_file(name, executable, bytes).await;
        }
        let prefix = joined(path, b"");
        let mut selected = Entries::new();
        for (other, found) in entries.extract_if(.., |(other, _)| other.starts_with(&prefix)) {
            // The mark of an empty directory at the top has no path.
            if let Some(below) = other.get(prefix.len()..).filter(|below| !below.is_empty()) {
                selected.push((below.to_vec(), found));
            }
        }
        if selected.is_empty() {
            return Err(no_such_path(&entries, from, path));
        }
        drop(entries);
        self.packed(selected).await
    }

    async fn single_file(
        &mut self,
        path: String,
        executable: bool,
        bytes: Stored,
    ) -> Result<(Files, Vec<BlobReference>), Problem> {
        let mut of_job = Vec::new();
        let blob = if let Stored::Blob(blob) = bytes {
            of_job.push(blob);
            self.keep(&of_job).await?;
            blob
        } else {
            let bytes = self.small_file(bytes).await?;
            let blob = BlobReference::of(&bytes);
            Packing::new(self.stored, self.submitter.id).store(blob, &bytes).await?;
            blob
        };
        let files = of_file(self.stored, self.submitter.id, InputFile { path, blob, executable }).await?;
        Ok((files, of_job))
    }

    async fn packed(&mut self, mut entries: Entries) -> Result<(Files, Vec<BlobReference>), Problem> {
        if entries.iter().map(|(_, found)| found.packed_bytes()).sum::<u64>() > MAX_REPACKED_BYTES {
            let limit = amount::size(MAX_REPACKED_BYTES);
            let detail = format!(
                "a part of a result, or that of several tasks, can have up to {limit} in small files"
            );
            return Err(Problem::new(ErrorCode::OutOfBounds, detail).field("from").limit(MAX_REPACKED_BYTES).hint(
                "let one task write the files to the top of $GREY_OUT, and name its whole result, which has no such limit",
            ));
        }
        entries.sort_by(|(left, _), (right, _)| walk_order(left, right));
        // The directories of several tasks merge.
        entries.dedup_by(|(path, found), (earlier_path, earlier)| {
            path == earlier_path && matches!((found, earlier), (Found::Directory, Found::Directory))
        });
        let mut packing = Packing::new(self.stored, self.submitter.id);
        let mut of_job = Vec::new();
        for (path, found) in entries {
            match found {
                Found::Directory => packing.add(&path, Kind::Directory).await?,
                Found::Link(target) => packing.add(&path, Kind::Link(&target)).await?,
                Found::File { executable, bytes: Stored::Blob(blob) }
                    if blob.size_bytes >= LARGE_FILE_BYTES =>
                {
                    of_job.push(blob);
                    packing.add(&path, Kind::Named { executable, blob }).await?;
                }
                Found::File { executable, bytes } => {
                    let bytes = self.small_file(bytes).await?;
                    packing.add(&path, Kind::Small { executable, bytes: &bytes }).await?;
                }
            }
        }
        self.keep(&of_job).await?;
        Ok((packing.finish().await?, of_job))
    }
}
