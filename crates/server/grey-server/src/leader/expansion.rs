//! Lists the output files that are the items of an array, and proposes the list.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use futures_util::{TryStreamExt, stream};
use grey_api::{ErrorCode, InputRequest, Problem};
use grey_core::{
    BlobReference, Command, Content, DirectoryReference, ExpandStage, InputRole, JobId, NoItems, Stage,
    TaskSpec, limits,
};
use grey_directory::{Kind, MAX_PACK_BYTES, entries_of};
use grey_node::blobs::directories::ReadError;
use grey_node::blobs::{Sender, directories};
use grey_node::clock::wall_ms;
use grey_node::memory;
use grey_proof::Digest;
use grey_request::{ListedItem, UnusablePath};
use tokio::runtime::Handle;

use crate::history::reports::Results;
use crate::node::Node;
use crate::provenance::on_thread;

/// The pause after a failure, and while the tenant's quota has no room.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Small files that are stored at the same time, so that the disks sync them together.
const CONCURRENT_WRITES: usize = 64;

/// The bytes of a line of the list beside its path.
const LINE_BYTES: usize = 128;

/// The reason why there is no list.
enum Unlisted {
    Never(NoItems),
    /// The next attempt may succeed.
    Failed(Box<Problem>),
}

fn failed(error: impl ToString) -> Unlisted {
    Unlisted::Failed(Box::new(Problem::new(ErrorCode::Unavailable, error.to_string())))
}

/// A list that can never fit into the server's memory has too many items.
fn without_memory(problem: Problem) -> Unlisted {
    if problem.code == ErrorCode::TooLarge {
        Unlisted::Never(NoItems::TooMany)
    } else {
        Unlisted::Failed(Box::new(problem))
    }
}

impl From<ReadError> for Unlisted {
    fn from(error: ReadError) -> Unlisted {
        match error {
            ReadError::Directory(_) => Unlisted::Never(NoItems::Unusable),
            ReadError::Memory(problem) => without_memory(problem),
            error => failed(error),
        }
    }
}

fn blob_of(bytes: &[u8]) -> BlobReference {
    BlobReference { digest: Digest::of(bytes), size_bytes: bytes.len() as u64 }
}

/// A list in the making. Its methods block the thread.
struct List<'a> {
    node: &'a Node,
    lines: Vec<u8>,
    count: u32,
    /// Files that are part of a report or of a pack. An item needs a blob.
    small: Vec<Bytes>,
}

impl List<'_> {
    fn add(
        &mut self,
        path: &[u8],
        executable: bool,
        content: Result<BlobReference, &[u8]>,
    ) -> Result<(), Unlisted> {
        let BlobReference { digest, size_bytes } = content.unwrap_or_else(blob_of);
        let item = ListedItem::of_output(path, executable, digest, size_bytes)
            .map_err(|UnusablePath| Unlisted::Never(NoItems::Unusable))?;
        let Some(ListedItem { text: path, .. }) = item else { return Ok(()) };
        memory::take(LINE_BYTES + 2 * path.len()).map_err(without_memory)?;
        self.small.extend(content.err().map(Bytes::copy_from_slice));
        serde_json::to_writer(
            &mut self.lines,
            &InputRequest { path, digest: digest.to_string(), size_bytes, executable },
        )
        .map_err(failed)?;
        self.lines.push(b'\n');
        self.count += 1;
        if self.count > limits::ARRAY_TASKS || self.lines.len() as u64 > limits::ITEMS_BYTES {
            return Err(Unlisted::Never(NoItems::TooMany));
        }
        if self.small.len() >= CONCURRENT_WRITES { self.store() } else { Ok(()) }
    }

    fn add_directory(&mut self, directory: &DirectoryReference) -> Result<(), Unlisted> {
        let (runtime, blobs) = (Handle::current(), &self.node.stored.blobs);
        let index = runtime.block_on(directories::index(blobs, directory))?;
        for pack in &index.packs {
            for entry in
                entries_of(&runtime.block_on(directories::read(blobs, &pack.digest, MAX_PACK_BYTES))?)
            {
                let entry = entry.map_err(ReadError::from)?;
                match entry.kind {
                    Kind::Small { executable, bytes } => self.add(entry.path, executable, Err(bytes))?,
                    // Only the blobs of the index are known to come from the task's worker.
                    Kind::Named { blob, .. } if !index.files.contains(&blob) => {
                        return Err(Unlisted::Never(NoItems::Unusable));
                    }
                    Kind::Named { executable, blob } => {
                        self.add(
                            entry.path,
                            executable,
                            Ok(BlobReference { digest: blob.digest, size_bytes: blob.size_bytes }),
                        )?;
                    }
                    Kind::Directory | Kind::Link(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Stores the small files as after an upload, so that the loss of any server is harmless.
    fn store(&mut self) -> Result<(), Unlisted> {
        let (blobs, until) = (&self.node.stored.blobs, self.node.stored.retention.promised_until());
        let store = |bytes: Bytes| async move {
            let digest = Digest::of(&bytes);
            if blobs.local.retain_until(&digest, blobs.kept_here(until)).await.map_err(failed)?.is_none() {
                blobs.local.put(bytes, Some(blobs.kept_here(until))).await.map_err(failed)?;
            }
            blobs.spread(&digest, Sender::Server).await.map(drop).map_err(failed)
        };
        let files = stream::iter(core::mem::take(&mut self.small).into_iter().map(Ok));
        Handle::current().block_on(files.try_for_each_concurrent(CONCURRENT_WRITES, store))
    }
}

fn list(node: &Node, stage: &Stage, spec: &TaskSpec) -> Result<(BlobReference, u32), Unlisted> {
    let (mut list, mut results) = (
        List { node, lines: Vec::new(), count: 0, small: Vec::new() },
        Results::new(node.stored.records.clone()),
    );
    for task in
        stage.inputs_as(spec, InputRole::Items).flat_map(|input| &input.tasks).flat_map(|range| range.tasks())
    {
        let success = results.success(task).map_err(|problem| Unlisted::Failed(Box::new(problem)))?;
        if success.is_none() && !spec.skips_failures() {
            return Err(Unlisted::Never(NoItems::Unusable));
        }
        for file in success.iter().filter_map(|attempt| attempt.result()).flat_map(|result| &result.files) {
            match &file.content {
                Content::Inline(bytes) => list.add(&file.path, file.executable, Err(bytes))?,
                Content::Blob(blob) => list.add(&file.path, file.executable, Ok(*blob))?,
                Content::Directory(directory) => list.add_directory(directory)?,
            }
        }
    }
    if list.count == 0 {
        return Err(Unlisted::Never(NoItems::Empty));
    }
    let lines = core::mem::take(&mut list.lines);
    let blob = blob_of(&lines);
    list.small.push(lines.into());
    list.store().map(|()| (blob, list.count))
}

/// Gives a stage its items. After a failure, the stage is still due, and the next turn of the leader tries again.
pub(super) async fn expand(
    node: Arc<Node>,
    (job, number): (JobId, u32),
    stage: Arc<Stage>,
    spec: Arc<TaskSpec>,
) {
    let listed = on_thread(&node, move |node| match list(node, &stage, &spec) {
        Ok(list) => Ok(Ok(list)),
        Err(Unlisted::Never(reason)) => Ok(Err(reason)),
        Err(Unlisted::Failed(problem)) => Err(*problem),
    });
    let propose = async |items| {
        node.live
            .control
            .propose(Command::ExpandStage(ExpandStage { job, stage: number, items, wall_ms: wall_ms() }))
            .await
    };
    let outcome = match memory::within(memory::of_background(), listed).await {
        Ok(items) => propose(items).await,
        Err(problem) => Err(problem),
    };
    if let Err(problem) = outcome {
        tracing::info!(%job, reason = problem.detail, "an array waits for its items");
        drop(node);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
