//! The part of a scan that removes content from the bucket.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant, SystemTime};

use grey_blob::Swept;
use grey_core::{TaskId, TaskRange};
use grey_node::blobs::{Blobs, Garbage, Sender, UPLOAD_GRACE};
use grey_node::clock::system_time;
use grey_proof::Digest;

use super::{CHECK_INTERVAL, Collector, seed};
use crate::history::applied_retention::AppliedRetention;
use crate::retention::live::LiveReferences;
use crate::retention::marks::Marks;
use crate::retention::scan_interval;
use crate::retention::stop::Stop;

/// The interval of searches for the parts of broken uploads, which list every object.
const PARTS_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// The last sweeps of the bucket. Each listing costs money, so they are rarer than scans.
#[derive(Default)]
pub(super) struct BucketSweeps {
    /// The time of the last one, and the number of deleted jobs at the begin of its scan.
    last: Option<(Instant, usize)>,
    parts_at: Option<Instant>,
}

/// The facts from the begin of a scan on the leader.
pub(super) struct Begin {
    at: Instant,
    term: u64,
    next_task: TaskId,
    deleted_jobs: usize,
}

struct Scan<'a> {
    begin: Begin,
    marks: &'a Marks,
    listed: RefCell<Marks>,
    live: &'a [TaskRange],
    deleted: &'a BTreeMap<Digest, SystemTime>,
    discarded: &'a BTreeMap<Digest, u64>,
    unreported_since: SystemTime,
    input_time: Duration,
    applied: &'a AppliedRetention,
    references: &'a LiveReferences,
}

impl Garbage for Scan<'_> {
    fn found(&self, digest: &Digest) {
        self.listed.borrow_mut().insert(digest);
    }

    fn is_named(&self, digest: &Digest) -> bool {
        self.marks.has(digest)
    }

    fn is_live(&self, task: TaskId) -> bool {
        let range = self.live.get(self.live.partition_point(|range| range.end() <= task));
        task >= self.begin.next_task || range.is_some_and(|range| range.contains(task))
    }

    fn written_before(&self, digest: &Digest, sender: Sender) -> SystemTime {
        let ago =
            |age: Duration| system_time(self.applied.ago(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)));
        match (sender, self.deleted.get(digest)) {
            (Sender::Server, Some(deleted_at)) => {
                self.unreported_since.min(*deleted_at).max(ago(UPLOAD_GRACE))
            }
            (Sender::Server, None) => ago(UPLOAD_GRACE),
            _ => ago(self.input_time),
        }
    }

    fn discarded_for(&self, digest: &Digest) -> Option<Duration> {
        self.discarded.contains_key(digest).then(|| self.begin.at.elapsed())
    }

    async fn still_leads(&self) -> bool {
        self.references.leadership().await.is_some_and(|(term, _)| term == self.begin.term)
    }
}

/// Returns when the node ends.
async fn until_ended(ended: &Receiver<()>) {
    while ended.try_recv() == Err(TryRecvError::Empty) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

impl Collector {
    /// The blobs of the cluster, if they are in a store that all servers share.
    pub(super) fn shared_store(&self) -> Option<&Blobs> {
        Some(&*self.wiring.blobs).filter(|blobs| blobs.is_disk_a_cache())
    }

    /// `None` unless this scan sweeps a bucket.
    pub(super) fn begin_bucket_sweep(&self, is_urgent: bool) -> Option<Begin> {
        self.shared_store()?;
        let (references, retention) = (&self.wiring.references, &self.wiring.retention);
        let deleted_jobs = retention.applied.view().deleted.len();
        let is_recent = |(at, deleted): (Instant, usize)| {
            at.elapsed() < scan_interval(&retention.policy()) && deleted == deleted_jobs
        };
        if !is_urgent && self.bucket_sweeps.last.is_some_and(is_recent) {
            return None;
        }
        let (term, next_task) = references.runtime.block_on(references.leadership())?;
        Some(Begin { at: Instant::now(), term, next_task, deleted_jobs })
    }

    /// Sweeps the bucket if the scan has a `begin`. Also returns the blobs that it has listed.
    pub(super) fn sweep_bucket(
        &mut self,
        begin: Option<Begin>,
        marks: &Marks,
        live: &[TaskRange],
        unreported_since: SystemTime,
    ) -> Result<Option<(Swept, Marks)>, Stop> {
        let Some((blobs, begin)) = self.shared_store().zip(begin) else { return Ok(None) };
        let (references, deleted, deleted_jobs) =
            (&self.wiring.references, &self.deleted_blobs, begin.deleted_jobs);
        let input_time = Duration::from_millis(self.wiring.retention.policy().inputs_ms);
        let (discarded, applied) = (&self.discarded.blobs, &*self.wiring.retention.applied);
        let scan = Scan {
            begin,
            marks,
            listed: RefCell::new(Marks::new(self.marks_bytes, seed()?)),
            live,
            deleted,
            discarded,
            unreported_since,
            input_time,
            applied,
            references,
        };
        let has_parts = self.bucket_sweeps.parts_at.is_none_or(|at| at.elapsed() >= PARTS_INTERVAL);
        let swept = references.runtime.block_on(async {
            tokio::select! {
                swept = blobs.sweep_shared(&scan, has_parts) => swept.map_err(|error| Stop::Failed(error.to_string())),
                () = until_ended(&self.ended) => Err(Stop::Ended),
            }
        })?;
        if swept.removed > 0 {
            tracing::info!(
                blobs = swept.removed,
                bytes = swept.removed_bytes,
                "removed expired blobs from the bucket"
            );
        }
        let listed = scan.listed.into_inner();
        self.bucket_sweeps = BucketSweeps {
            last: Some((Instant::now(), deleted_jobs)),
            parts_at: self.bucket_sweeps.parts_at.filter(|_| !has_parts).or(Some(Instant::now())),
        };
        Ok(Some((swept, listed)))
    }
}
