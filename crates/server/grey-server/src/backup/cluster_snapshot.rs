//! The cluster's data as one stream: state, history and blobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use grey_api::Problem;
use grey_core::{BlobReference, WorkRow};
use grey_disk::StoreError;
use grey_node::blobs::{Blobs, BlobsError, item_lists};
use grey_node::clock::wall_ms;
use grey_proof::Digest;
use grey_store::{Frozen, RecordKey, SnapshotWriter};
use tokio::runtime::Handle;
use tokio::sync::mpsc::Receiver;

use super::check::Header;
use crate::history::records::Records;
use crate::history_damage;
use crate::proofs::{Prover, issuers};
use crate::retention::{Gathered, Needed, RetentionState, required_blobs};
use crate::threads::{Pieces, SnapshotSource, stream};

/// The blobs that are read with 1 change of threads, as far as they fit into these bytes.
const BATCH_BLOBS: usize = 32;
const BATCH_BYTES: u64 = 1 << 20;

/// This server's copy of the cluster's data.
#[derive(Clone)]
pub struct ClusterSnapshots {
    pub source: SnapshotSource,
    pub prover: Arc<Prover>,
    /// The number of this server.
    pub server: u64,
    pub blobs: Arc<Blobs>,
    pub retention: Arc<RetentionState>,
    pub records: Records,
}

impl ClusterSnapshots {
    /// Streams a snapshot as of entry `index` or a later one.
    pub async fn stream(&self, index: u64) -> Result<Receiver<std::io::Result<Bytes>>, Problem> {
        self.stream_beside(index, None).await
    }

    /// With the name of a directory of `files`, the snapshot only names its blobs.
    pub(super) async fn stream_beside(
        &self,
        index: u64,
        files: Option<String>,
    ) -> Result<Receiver<std::io::Result<Bytes>>, Problem> {
        let taken = self.source.take(index).await?;
        let has_content = files.is_none();
        let mut header = Header::new(&self.prover.signing, self.server, issuers(&self.prover));
        header.files = files;
        let (snapshots, runtime) = (self.clone(), Handle::current());
        Ok(stream(taken, header.encode(), move |frozen, writer| {
            write(&snapshots, frozen, writer, has_content, &runtime)
        }))
    }
}

/// Writes a server's state and history, and all blobs that they refer to.
fn write(
    snapshots: &ClusterSnapshots,
    frozen: &Frozen,
    mut writer: SnapshotWriter<Pieces>,
    has_content: bool,
    runtime: &Handle,
) -> Result<(), String> {
    let text = |error: StoreError| error.to_string();
    let mut gathered = Gathered::default();
    let records = writer.frozen(frozen, |key: RecordKey, bytes: &[u8]| gathered.add(key, bytes));
    records.inspect_err(history_damage::note).map_err(text)?;
    let live = needed(frozen)?;
    let mut required = required_blobs(&gathered, &snapshots.retention.applied.view(), wall_ms());
    required.extend(&live.blobs);
    let mut missing = 0;
    let all = Vec::from_iter(named(snapshots, live, &gathered, &mut required, runtime)?);
    for digests in all.chunks(BATCH_BLOBS) {
        if !has_content {
            digests.iter().try_for_each(|digest| writer.content(digest)).map_err(text)?;
            continue;
        }
        let mut small =
            runtime.block_on(snapshots.blobs.local.clone().get_batch(digests.to_vec(), BATCH_BYTES));
        for digest in digests {
            let pieces = match small.remove(digest) {
                Some(bytes) => {
                    Some(futures_util::stream::iter((!bytes.is_empty()).then_some(Ok(bytes))).boxed())
                }
                None => found(digest, runtime.block_on(snapshots.blobs.reader(digest, 0)))?
                    .map(|(_, pieces)| pieces),
            };
            let Some(mut pieces) = pieces else {
                missing += usize::from(required.contains(digest));
                continue;
            };
            writer.content(digest).map_err(text)?;
            while let Some(piece) = runtime.block_on(pieces.next()) {
                writer.piece(&piece.map_err(|error| error.to_string())?).map_err(text)?;
            }
        }
    }
    if missing > 0 {
        tracing::warn!(missing, "the backup lacks blobs: no reachable server has an intact copy");
    }
    writer.end().map(drop).map_err(text)
}

/// `None` for a blob of which there is no intact copy. Any other trouble fails the backup: the blob exists, and the next
/// server in turn can write a complete one.
pub(super) fn found<T>(digest: &Digest, fetched: Result<T, BlobsError>) -> Result<Option<T>, String> {
    match fetched {
        Err(error) if error.is_full() || matches!(error, BlobsError::Bucket(_)) => {
            Err(format!("this server cannot fetch blob {digest} for the backup: {error}"))
        }
        fetched => Ok(fetched.ok()),
    }
}

/// The needs of the jobs that live in the backup. The present state lacks those that have ended since.
fn needed(frozen: &Frozen) -> Result<Needed, String> {
    let (mut needed, mut added) = (Needed::default(), Ok(()));
    let read = frozen.each_row(|key, value| {
        if let Some(row) = WorkRow::decode(key, value).filter(|_| added.is_ok()) {
            added = needed.add(&row);
        }
        Ok(())
    });
    read.map_err(|error| error.to_string()).and(added).map(|()| needed)
}

/// The blobs of live jobs, and those of records that have neither expired nor been deleted. The files of a
/// `required` list become required, too.
fn named(
    snapshots: &ClusterSnapshots,
    live: Needed,
    gathered: &Gathered,
    required: &mut BTreeSet<Digest>,
    runtime: &Handle,
) -> Result<BTreeSet<Digest>, String> {
    let Needed { blobs: mut named, mut lists, tasks, .. } = live;
    let needed =
        snapshots.records.jobs_of(&tasks, || Ok(())).map_err(|error: StoreError| error.to_string())?;
    let cutoffs = snapshots.retention.current_cutoffs().past_horizon(&snapshots.records);
    let view = snapshots.retention.applied.view();
    for kept in gathered.blobs().filter(|kept| kept.is_wanted(&cutoffs, &view, &needed)) {
        named.insert(kept.blob.digest);
        lists.extend(kept.role.is_list().then_some(kept.blob.digest));
    }
    for list in lists {
        if found(&list, runtime.block_on(snapshots.blobs.ensure(&list)))?.is_some() {
            let is_required = required.contains(&list);
            let walked = item_lists::files(
                &snapshots.blobs.local.path_of(&list),
                |BlobReference { digest, .. }| {
                    required.extend(is_required.then_some(digest));
                    named.insert(digest);
                },
            );
            walked.map_err(|error| error.to_string())?;
        }
    }
    Ok(named)
}
