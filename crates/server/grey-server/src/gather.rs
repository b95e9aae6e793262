//! Collects the output files of tasks that succeeded, as inputs of an attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::batch;
use grey_blob::{BlobError, BlobStore, SmallBlob};
use grey_core::{
    BlobReference, Content, DirectoryReference, InputDirectory, InputFile, OutputFile, Stage, limits,
};
use grey_directory::{Builder, Kind, Summary, gathered_directories};
use grey_node::error::GatherError;
use grey_node::node_client::Gathered;
use grey_node::spawn::spawn_blocking;
use grey_proof::Digest;
use tokio::sync::watch;

use crate::history::outputs::{OutputWalk, OutputsError};
use crate::history::records::Records;
use crate::history::reports::Results;
use crate::messages::HistoryGap;
use crate::node::StoredWork;
use crate::views::task_item::directories_of;

/// How long a small file of another task stays as a blob: far longer than an attempt takes to begin.
const GATHERED_FOR: Duration = Duration::from_secs(24 * 3_600);

/// Finds the output files of ended tasks.
#[derive(Clone)]
pub struct Gatherer {
    pub records: Records,
    pub kept: watch::Receiver<u64>,
    pub gap: watch::Receiver<HistoryGap>,
    pub blobs: Arc<BlobStore>,
    /// It has the items of tasks. A worker that holds a gatherer must not keep its server alive.
    pub stored: Weak<StoredWork>,
}

impl Gatherer {
    pub fn of(stored: &Arc<StoredWork>) -> Gatherer {
        Gatherer {
            records: stored.records.clone(),
            kept: stored.live.control.kept.clone(),
            gap: stored.live.control.gap.clone(),
            blobs: stored.blobs.local.clone(),
            stored: Arc::downgrade(stored),
        }
    }

    /// The output files that a stage's tasks get, as inputs for the working directory. It first waits until history has
    /// every entry up to `index`, which assigned the attempt. The paths in `taken` are already in use. With
    /// `skips_failures`, a task that did not succeed has no files.
    pub async fn gather(
        &self,
        (stage, skips_failures): (&Arc<Stage>, bool),
        index: u64,
        taken: BTreeSet<String>,
    ) -> Result<Gathered, GatherError> {
        let (inputs, small) = self.with_files((stage, skips_failures), index, taken, inputs_of).await?;
        self.store(small).await.map_err(|error| GatherError::Failed(error.to_string()))?;
        Ok(inputs)
    }

    async fn store(&self, mut small: BTreeMap<Digest, Vec<u8>>) -> Result<(), BlobError> {
        // No record will name these blobs, which are needed only until the attempt has started.
        let until = SystemTime::now() + GATHERED_FOR;
        let digests: Vec<Digest> = small.keys().copied().collect();
        digests.iter().for_each(|digest| self.blobs.note_reuse(*digest));
        // Every task of an array gathers the same files, and so does a request that is repeated after its timeout.
        for (found, _) in self.blobs.clone().retain_all_until(digests, until).await? {
            small.remove(&found);
        }
        let absent: Vec<Digest> = small.keys().copied().collect();
        let mut writes = Vec::new();
        for digests in absent.chunks(batch::MAX_FILES) {
            let blobs = digests
                .iter()
                .filter_map(|digest| Some((*digest, SmallBlob::Bytes(small.remove(digest)?.into()))));
            writes.push(self.blobs.clone().put_batch(blobs.collect(), until));
        }
        stream::iter(writes).buffer_unordered(batch::CONCURRENT).try_concat().await.map(drop)
    }

    /// The blobs and the directories that [`Gatherer::gather`] lets a worker fetch. It stores nothing.
    pub(crate) async fn names(
        &self,
        stage: (&Arc<Stage>, bool),
        index: u64,
    ) -> Result<(Vec<Digest>, Vec<DirectoryReference>), GatherError> {
        let names = |found: Vec<Found>| {
            let (mut blobs, mut directories) = (Vec::new(), Vec::new());
            for (_, file) in &found {
                match &file.content {
                    Content::Blob(blob) => blobs.push(blob.digest),
                    Content::Directory(directory) => directories.push(**directory),
                    Content::Inline(_) => {}
                }
            }
            blobs.extend(inputs_of(found)?.1.into_keys());
            Ok((blobs, directories))
        };
        self.with_files(stage, index, BTreeSet::new(), names).await
    }

    async fn with_files<T: Send + 'static>(
        &self,
        (stage, skips_failures): (&Arc<Stage>, bool),
        index: u64,
        taken: BTreeSet<String>,
        convert: fn(Vec<Found>) -> Result<T, GatherError>,
    ) -> Result<T, GatherError> {
        let mut kept = self.kept.clone();
        let caught_up = kept.wait_for(|kept| *kept >= index).await;
        caught_up.map_err(|_| GatherError::Failed("the node is stopping".to_owned()))?;
        if skips_failures && self.gap.borrow().delays_reads {
            return Err(GatherError::Failed(
                "this server still receives the results of ended tasks".to_owned(),
            ));
        }
        let stored =
            self.stored.upgrade().ok_or_else(|| GatherError::Failed("the node is stopping".to_owned()))?;
        let (records, wanted) = (self.records.clone(), stage.clone());
        let gather = move || {
            find(&stored, Results::new(records), &wanted, OutputWalk::new(&taken, skips_failures))
                .and_then(convert)
        };
        let found = spawn_blocking(gather).await;
        found.map_err(|error| GatherError::Failed(error.to_string()))?
    }
}

/// An output file with its path in the working directory.
type Found = (String, OutputFile);

fn reference_to(content: &Content) -> BlobReference {
    BlobReference { digest: content.digest(), size_bytes: content.size_bytes() }
}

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
        let blob = reference_to(&file.content);
        if let Content::Inline(bytes) = file.content {
            small.insert(blob.digest, bytes);
        }
        inputs.files.push(InputFile { path, blob, executable: file.executable });
    }
    Ok((inputs, small))
}

/// Files that are too many to list, as a directory for each first name of their paths. Adds the packs to `blobs`.
fn packed(
    files: Vec<Found>,
    blobs: &mut BTreeMap<Digest, Vec<u8>>,
) -> Result<Vec<InputDirectory>, GatherError> {
    fn kind(OutputFile { executable, content, .. }: &OutputFile) -> Kind<'_> {
        match content {
            Content::Inline(bytes) => Kind::Small { executable: *executable, bytes },
            content => Kind::Named { executable: *executable, blob: reference_to(content) },
        }
    }
    let builders = gathered_directories(files, kind)
        .map_err(|(first, error)| GatherError::Refused(format!("the input `{first}`: {error}")))?;
    let directory = |(path, mut builder): (String, Builder)| {
        let (Summary { digest, files, size_bytes }, index) = builder.finish();
        blobs.extend(builder.take_blobs().into_iter().map(|(blob, bytes)| (blob.digest, bytes)));
        InputDirectory { path, content: DirectoryReference { digest, files, size_bytes, index } }
    };
    Ok(builders.into_iter().map(directory).collect())
}

fn find(
    stored: &StoredWork,
    mut results: Results,
    stage: &Stage,
    walk: OutputWalk<'_>,
) -> Result<Vec<Found>, GatherError> {
    let directories = |input: &_| directories_of(stored, input);
    let visited = walk.visit_all(&mut results, stage.inputs.iter(), &directories, |placed| {
        (placed.path, placed.file.clone())
    });
    visited.map(|(found, _)| found).map_err(|error| match error {
        OutputsError::Unreadable(_) => GatherError::Failed(error.to_string()),
        _ => GatherError::Refused(error.to_string()),
    })
}
