//! The cluster's data as one stream: state, history and blobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use grey_api::Problem;
use grey_proof::Digest;
use grey_store::{Frozen, RecordKey, SnapshotWriter, StoreError};
use tokio::runtime::Handle;
use tokio::sync::mpsc::Receiver;

use super::check::Header;
use crate::blobs::Blobs;
use crate::clock::wall_ms;
use crate::proofs::{Prover, issuers};
use crate::records::Records;
use crate::retention::{Gathered, LiveReferences, RetentionState, Role, Stop, required_blobs};
use crate::server::{Pieces, SnapshotSource, stream};
use crate::worker::items;

/// This server's copy of the cluster's data.
#[derive(Clone)]
pub(crate) struct ClusterSnapshots {
    pub(crate) source: SnapshotSource,
    pub(crate) prover: Arc<Prover>,
    /// The number of this server.
    pub(crate) server: u64,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) keeping: Arc<RetentionState>,
    pub(crate) records: Records,
}

impl ClusterSnapshots {
    /// Streams a snapshot as of entry `index` or a later one.
    pub(crate) async fn stream(&self, index: u64) -> Result<Receiver<std::io::Result<Bytes>>, Problem> {
        let taken = self.source.take(index).await?;
        let header = Header::new(self.prover.signing.cluster, self.server, issuers(&self.prover));
        let (snapshots, runtime) = (self.clone(), Handle::current());
        Ok(stream(taken, header.encode(), move |frozen, writer| write(&snapshots, frozen, writer, &runtime)))
    }
}

/// Writes a server's state and history, and all blobs that they refer to.
fn write(
    snapshots: &ClusterSnapshots,
    frozen: &Frozen,
    mut writer: SnapshotWriter<Pieces>,
    runtime: &Handle,
) -> Result<(), String> {
    let text = |error: StoreError| error.to_string();
    let mut gathered = Gathered::default();
    writer.frozen(frozen, |key: RecordKey, bytes: &[u8]| gathered.add(key, bytes)).map_err(text)?;
    let required = required_blobs(&gathered, &snapshots.keeping.applied.view(), wall_ms());
    let mut missing = 0;
    for digest in named(snapshots, &gathered, runtime)? {
        if runtime.block_on(snapshots.blobs.ensure(&digest)).is_err() {
            missing += usize::from(required.contains(&digest));
            continue;
        }
        let read = runtime.block_on(snapshots.blobs.local.reader(&digest, 0));
        let (_, mut pieces) = read.map_err(|error| error.to_string())?;
        writer.content(&digest).map_err(text)?;
        while let Some(piece) = runtime.block_on(pieces.next()) {
            writer.piece(&piece.map_err(|error| error.to_string())?).map_err(text)?;
        }
    }
    if missing > 0 {
        tracing::warn!(
            missing,
            "the backup lacks blobs of ended jobs: no reachable server has an intact copy"
        );
    }
    writer.end().map(drop).map_err(text)
}

/// The blobs of live jobs, and those of records that have neither expired nor been deleted.
fn named(
    snapshots: &ClusterSnapshots,
    gathered: &Gathered,
    runtime: &Handle,
) -> Result<BTreeSet<Digest>, String> {
    let text = |stop| match stop {
        Stop::Ended => "the node is stopping".to_owned(),
        Stop::Failed(reason) => reason,
    };
    let (mut named, mut lists) = (BTreeSet::new(), BTreeSet::new());
    let mut take = |digest: Digest, is_list: bool| {
        named.insert(digest);
        if is_list {
            lists.insert(digest);
        }
    };
    let references = LiveReferences {
        control: snapshots.prover.control.sender.clone(),
        kept: snapshots.prover.control.kept.clone(),
        runtime: runtime.clone(),
        is_among_others: true,
    };
    let live = references.needed(
        |blob, is_list| {
            take(blob.digest, is_list);
            Ok(())
        },
        || Ok(()),
    );
    let mut needed = BTreeSet::new();
    for task in live.map_err(text)?.tasks {
        let found = snapshots.records.job_of(task).map_err(|error| error.to_string())?;
        needed.extend(found.map(|(job, _)| job.0));
    }
    let (cutoffs, view) = (snapshots.keeping.cutoffs_at(wall_ms()), snapshots.keeping.applied.view());
    for named in gathered.blobs().filter(|named| named.is_wanted(&cutoffs, &view, &needed)) {
        take(named.blob.digest, named.role == Role::List);
    }
    for list in lists {
        if runtime.block_on(snapshots.blobs.ensure(&list)).is_ok() {
            let walked = items::files(&snapshots.blobs.local.path_of(&list), |digest| {
                named.insert(digest);
            });
            walked.map_err(|error| error.to_string())?;
        }
    }
    Ok(named)
}
