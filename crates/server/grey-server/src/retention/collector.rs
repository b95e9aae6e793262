//! The thread that removes expired data.
//!
//! A scan has these steps, in an order that leaves no gap:
//!
//! 1. If this server leads, propose to end the retention of earlier jobs.
//! 2. Begin the sweep, which remembers the blobs that are held from then on.
//! 3. Publish the cutoffs, and wait for submissions that refer to earlier tasks.
//! 4. Mark the blobs of unreported results, then those of live jobs, then those of records that are kept.
//! 5. Remove expired segments.
//! 6. Remove the blobs without a mark, unless this server lacks records of ended jobs or a list of files. The leader
//!    does the same in the bucket, if there is one.
//! 7. Fetch the blobs that this server lacks, and find the jobs of those that no server has.
//!
//! Each step has small parts. After each part the thread rests for longer than it worked.

mod bucket_sweep;
mod copies;
mod discarded;
mod redaction;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use grey_blob::{BlobError, FOLDERS, Sweep};
use grey_core::{BlobReference, JobId, limits};
use grey_io::backoff::Backoff;
use grey_node::attempts::messages::WorkerMessage;
use grey_node::blobs::{Blobs, item_lists};
use grey_node::clock::wall_ms;
use grey_node::error::NodeError;
use grey_node::membership::MembershipView;
use grey_node::random::random;
use grey_node::rest::is_resting;
use grey_node::spawn::spawn;
use grey_proof::Digest;
use grey_store::{HistoryCollector, Horizons, SegmentFacts};
use grey_wire::CheckFiles;
use tokio::sync::{oneshot, watch};

use super::agreement::Agreement;
use super::audit::remove_expired;
use super::job_sizes::JobSizes;
use super::live::{LiveReferences, Needed};
use super::marks::Marks;
use super::note::{Gathered, Named, Note, Role};
use super::stop::Stop;
use super::stopwatch::Stopwatch;
use super::verdicts::NeededVerdicts;
use super::{Cutoffs, RetentionState, open_ms, scan_interval};
use crate::auth::blob_access::BlobAccess;
use crate::history::records::Records;
use crate::messages::{HistoryGap, HistoryRequest, Message};
use crate::raise_obstacle::is_served;

/// How much of a segment is read at once, in bytes.
const READ_BYTES: usize = 1024 * 1024;
/// The thread rests this many times as long as it worked, and so uses at most 10 % of a CPU. A rest is
/// at most `MAX_REST`.
const REST_FACTOR: u32 = 9;
const MAX_REST: Duration = Duration::from_secs(2);
/// The least work between two rests. On a busy machine, the thread waits long for a CPU after each rest.
const MIN_WORK: Duration = Duration::from_millis(1);
/// The pause before a scan is at least this many times the duration of the previous scan.
const MIN_PAUSE_FACTOR: u32 = 4;
/// The longest scan interval if there are other servers: a scan finds blobs of which this server lacks its copy.
const COPY_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before the first scan if there are other servers.
const FIRST_COPIES_AFTER: Duration = Duration::from_secs(1);
/// The longest scan interval while this server cannot get all of its copies.
const RETRY_COPIES_AFTER: Duration = Duration::from_secs(5);
/// The longest scan interval while tasks replace their checkpoints.
const DROPPED_STATES_PAUSE: Duration = Duration::from_secs(10);
/// How often a waiting collector checks for deleted content.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RESTING_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often the collector checks whether the cluster has risen to a level at which it may begin.
const RAISE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest pause between two attempts to remove deleted content. A backup that is being written delays it.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The time by which the leader's clock may be ahead of this server's.
const CLOCK_SKEW_MS: u64 = 60_000;
/// The largest jobs that a scan remembers. The status names the first ones that are not deleted.
const JOBS_REMEMBERED: usize = 16;
/// The lowest priority that a thread can have.
const LOWEST_PRIORITY: i32 = 19;

/// The collector's access to the rest of the node.
pub struct CollectorWiring {
    pub history: HistoryCollector,
    pub blobs: Arc<Blobs>,
    pub claims: Arc<BlobAccess>,
    pub retention: Arc<RetentionState>,
    pub references: LiveReferences,
    /// The number of this server.
    pub server: u64,
    pub membership: watch::Receiver<Arc<MembershipView>>,
    /// The worker of this process, where it has one.
    pub worker: Option<Sender<WorkerMessage>>,
    pub side: SyncSender<HistoryRequest>,
    pub gap: watch::Receiver<HistoryGap>,
    pub audit: HistoryCollector,
    pub agreement: Agreement,
}

/// Logs a failure. The next attempt follows by itself.
fn warned(action: &str, outcome: Result<(), Stop>) -> Result<(), Stop> {
    match outcome {
        Err(Stop::Failed(reason)) => {
            tracing::warn!(reason, "{action}");
            Ok(())
        }
        outcome => outcome,
    }
}

fn seed() -> Result<[u64; 2], Stop> {
    let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, ..] =
        random().map_err(|error| Stop::Failed(error.to_string()))?;
    Ok([u64::from_le_bytes([a, b, c, d, e, f, g, h]), u64::from_le_bytes([i, j, k, l, m, n, o, p])])
}

struct Collector {
    wiring: CollectorWiring,
    records: Records,
    /// Closed when the node ends.
    ended: Receiver<()>,
    /// The end of the last rest.
    working_since: Stopwatch,
    marks_bytes: usize,
    /// Notes of segments that no checkpoint covers, with the segments' sizes in bytes. The log may still
    /// write such segments again.
    passing: BTreeMap<u32, (u64, Note)>,
    /// Deleted jobs of which history has no content any more.
    redacted: BTreeSet<JobId>,
    /// For each segment that other jobs keep, the time before which its ended jobs have no content any more.
    redacted_before_ms: BTreeMap<u32, u64>,
    /// Dropped states, and logs and output files of deleted jobs, as of the present scan, with the time of their latest deletion.
    deleted_blobs: BTreeMap<Digest, SystemTime>,
    /// The admitted servers at the beginning of the latest scan.
    servers: Vec<u64>,
    /// Whether history had a gap at that time.
    lacked_history: bool,
    count: copies::Count,
    job_sizes: JobSizes,
    bucket_sweeps: bucket_sweep::BucketSweeps,
    discarded: discarded::Discarded,
}

/// Starts the thread; it ends soon after the sender is dropped.
pub fn collector_thread(wiring: CollectorWiring, ended: Receiver<()>) -> Result<JoinHandle<()>, NodeError> {
    spawn("collector", move || {
        // This sets the priority of this thread only. If it fails, the rests alone limit the thread.
        let _ = rustix::process::setpriority_process(None, LOWEST_PRIORITY);
        let records = Records::new(wiring.history.reader().clone(), wiring.retention.applied.clone());
        let collector = Collector {
            wiring,
            records,
            ended,
            working_since: Stopwatch::start(),
            marks_bytes: 0,
            passing: BTreeMap::new(),
            redacted: BTreeSet::new(),
            redacted_before_ms: BTreeMap::new(),
            deleted_blobs: BTreeMap::new(),
            servers: Vec::new(),
            lacked_history: false,
            count: copies::Count::default(),
            job_sizes: JobSizes::default(),
            bucket_sweeps: bucket_sweep::BucketSweeps::default(),
            discarded: discarded::Discarded::default(),
        };
        collector.run();
    })
}

/// The lists that a scan has met, with the size of their files if it could read them.
type Lists = BTreeMap<Digest, Option<u64>>;

/// The history whose retention has ended.
#[derive(Default)]
struct ExpiredHistory {
    /// Segments that may be removed.
    segments: Vec<u32>,
    /// Jobs that ended until this time are refused, also those in a segment that a live job keeps.
    until_ms: u64,
    /// Segments that other jobs keep, each with its ended jobs whose output files no live job uses.
    kept: Vec<(u32, Vec<u64>)>,
    verdicts: NeededVerdicts,
}

impl Collector {
    fn run(mut self) {
        // Levels that are only replayed lack agreed retention times and confirmed time, so nothing may be removed.
        while !is_served(&self.wiring.membership.borrow()) {
            if self.sleep(RAISE_CHECK_INTERVAL).is_err() {
                return;
            }
        }
        let (mut is_first, mut least) = (true, Duration::ZERO);
        loop {
            if self.wait(is_first, least).is_err() {
                return;
            }
            is_first = false;
            let begun = Stopwatch::start();
            self.working_since = begun;
            let check = self.wiring.blobs.census.due_check();
            let looked = self.look(check);
            if let Some(check) = check {
                self.end_check(check, &looked);
            }
            if warned("removing expired data failed", looked).is_err() {
                return;
            }
            least = begun.elapsed() * MIN_PAUSE_FACTOR;
        }
    }

    /// Waits for the next scan, and removes deleted content from history meanwhile. The scan begins early after that, to
    /// remove the blobs, too.
    fn wait(&mut self, is_first: bool, least: Duration) -> Result<(), Stop> {
        let begun = Instant::now();
        let mut retry = begun;
        let mut retries = Backoff::new(CHECK_INTERVAL, MAX_RETRY_PAUSE);
        loop {
            let settled = self.wiring.agreement.settle();
            warned("setting the retention times failed", settled)?;
            if Instant::now() >= retry && self.has_deleted_content() {
                let redacted = self.redact_deleted();
                warned("removing deleted data failed", redacted)?;
                if !self.has_deleted_content() {
                    return Ok(());
                }
                retry = Instant::now() + retries.next_wait();
            }
            // The retention times may have changed meanwhile.
            let has_filled_gap = self.lacked_history && !self.lacks_history();
            let pause = if is_first || has_filled_gap { self.first_pause() } else { self.pause() };
            let has_dropped = !self.wiring.retention.applied.dropped_states().is_empty();
            let pause = if has_dropped { pause.min(DROPPED_STATES_PAUSE) } else { pause };
            let pause = if self.has_blobs_to_discard() { pause.min(CHECK_INTERVAL) } else { pause };
            let pause = if self.has_failed_copies() { pause.min(RETRY_COPIES_AFTER) } else { pause };
            let left = pause.max(least).saturating_sub(begun.elapsed());
            // The removal of a server waits for a scan among the present servers.
            let has_other_servers = !is_first
                && self.wiring.references.is_among_others
                && self.admitted_servers() != self.servers;
            if left.is_zero() || has_other_servers || self.wiring.blobs.census.due_check().is_some() {
                return Ok(());
            }
            self.sleep(left.min(if is_resting() { RESTING_CHECK_INTERVAL } else { CHECK_INTERVAL }))?;
        }
    }

    fn admitted_servers(&self) -> Vec<u64> {
        self.wiring.membership.borrow().admitted_servers()
    }

    /// With other servers, a missing copy of a blob has to be found soon.
    fn pause(&self) -> Duration {
        let pause = scan_interval(&self.wiring.retention.policy());
        if self.wiring.references.is_among_others && !is_resting() { pause.min(COPY_TIMEOUT) } else { pause }
    }

    /// A server that joins or was down first fetches the blobs that it lacks.
    fn first_pause(&self) -> Duration {
        if self.wiring.references.is_among_others {
            self.pause().min(FIRST_COPIES_AFTER)
        } else {
            self.pause()
        }
    }

    fn sleep(&self, time: Duration) -> Result<(), Stop> {
        match self.ended.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            Ok(()) | Err(RecvTimeoutError::Disconnected) => Err(Stop::Ended),
        }
    }

    /// Rests in proportion to the work since the last rest. Must be called after each small part of a scan.
    fn rest(&mut self) -> Result<(), Stop> {
        if self.working_since.wall_time() < MIN_WORK {
            return Ok(());
        }
        let worked = self.working_since.elapsed();
        self.sleep((worked * REST_FACTOR).min(MAX_REST))?;
        self.working_since = Stopwatch::start();
        Ok(())
    }

    fn look(&mut self, check: Option<CheckFiles>) -> Result<(), Stop> {
        self.servers = self.admitted_servers();
        let is_urgent = self.has_blobs_to_discard();
        check.map_or(Ok(()), |check| self.begin_check(check))?;
        self.read_discarded()?;
        self.wiring.agreement.release()?;
        self.lacked_history = self.lacks_history();
        // A promise that ends during the scan may have led to a job that the marks lack.
        let mut sweep =
            self.wiring.blobs.local.begin_sweep().up_to(self.wiring.retention.promises_ended_until());
        let begin = self.begin_bucket_sweep(is_urgent);
        let cutoffs = self.wiring.retention.announce().past_horizon(&self.records);
        let begun = SystemTime::now();
        let dropped_states = core::mem::take(&mut *self.wiring.retention.applied.dropped_states());
        let (marks, lists, over, Needed { oldest_started_ms, live, .. }) = loop {
            let (mut marks, mut lists) = (Marks::new(self.marks_bytes, seed()?), Lists::new());
            self.count = copies::Count::default();
            self.mark_unreported(&mut marks)?;
            let (used_jobs, needed) = self.mark_needed(&mut marks, &mut lists)?;
            let over = self.mark_recorded(&cutoffs, &used_jobs, &mut marks, &mut lists)?;
            self.count.used_jobs = used_jobs;
            self.marks_bytes = marks.next_bytes();
            // The first scan does not know the number of blobs, and an overfull filter would keep nearly all of them.
            if !marks.is_too_small() {
                break (marks, lists, over, needed);
            }
        };
        dropped_states.into_iter().for_each(|(index, at)| self.note_deleted(index, true, at));
        let unreported_since = oldest_started_ms.map_or(begun, |created_at_ms| {
            begun.min(
                SystemTime::UNIX_EPOCH + Duration::from_millis(created_at_ms.saturating_sub(CLOCK_SKEW_MS)),
            )
        });
        self.publish_count();
        let largest = core::mem::take(&mut self.job_sizes).largest(JOBS_REMEMBERED);
        *self.wiring.retention.largest_jobs.lock() = largest;
        let (segments, mut in_bucket) = (self.remove_segments(&over)?, None);
        self.remove_audit_records()?;
        let is_disk_a_cache = self.shared_store().is_some();
        let mut listed = None;
        // Records and lists that this server lacks may refer to blobs without a mark.
        if !self.lacked_history && !self.lacks_history() && !self.count.lacks_list {
            let swept = self.sweep_bucket(begin, &marks, &live, unreported_since);
            let swept = swept.map(|swept| (in_bucket, listed) = swept.unzip());
            warned("removing expired data from the bucket failed", swept)?;
            self.remove_deleted_blobs(&marks, unreported_since)?;
            let stays = |digest: &Digest| {
                if is_disk_a_cache { lists.contains_key(digest) } else { marks.has(digest) }
            };
            self.remove_blobs(&cutoffs, stays, &mut sweep)?;
            self.shorten_promises(&marks, unreported_since)?;
            for (number, jobs) in &over.kept {
                let redacted = self.redact_expired(*number, jobs, cutoffs.horizons.history_ms);
                warned("removing expired output from history failed", redacted)?;
            }
        }
        let swept = if is_disk_a_cache { in_bucket } else { Some(sweep.swept) };
        self.wiring.retention.looked(wall_ms(), swept, segments);
        drop(marks);
        self.complete_copies(check, listed.as_ref())
    }

    fn lacks_history(&self) -> bool {
        self.wiring.gap.borrow().index > 0
    }

    /// Marks the blobs of results that have no record yet.
    fn mark_unreported(&mut self, marks: &mut Marks) -> Result<(), Stop> {
        let Some(worker) = &self.wiring.worker else { return Ok(()) };
        let (reply, answer) = oneshot::channel();
        worker.send(WorkerMessage::Unreported(reply)).map_err(|_| Stop::Ended)?;
        let unreported = answer.blocking_recv().map_err(|_| Stop::Ended)?;
        unreported.iter().for_each(|digest| marks.insert(digest));
        self.rest()
    }

    /// Marks the blobs of live jobs, and returns the earlier jobs whose output files they use.
    fn mark_needed(&mut self, marks: &mut Marks, lists: &mut Lists) -> Result<(BTreeSet<u64>, Needed), Stop> {
        let ended = &self.ended;
        let needed =
            self.wiring.references.needed(|| match ended.recv_timeout(Duration::from_millis(1)) {
                Err(RecvTimeoutError::Timeout) => Ok(()),
                _ => Err(Stop::Ended),
            })?;
        needed.blobs.iter().for_each(|digest| self.mark(digest, marks));
        for list in &needed.lists {
            self.count.lacks_list |= self.mark_list(*list, marks, lists)?.is_none();
        }
        let jobs = self.records.clone().jobs_of(&needed.tasks, || self.rest())?;
        Ok((jobs, needed))
    }

    /// The files that a list names. `None` if this server cannot get an intact copy of it.
    fn read_list(&mut self, list: &Digest) -> Result<Option<Vec<BlobReference>>, Stop> {
        let runtime = &self.wiring.references.runtime;
        let blobs = &self.wiring.blobs;
        let mut verified = runtime.block_on(blobs.local.verified_path(list));
        if verified.is_err() {
            if let Some(bucket) = self.shared_store() {
                match runtime.block_on(bucket.load_own_copy(list)) {
                    Err(error) if !error.is_absent() && !error.is_damage() => {
                        return Err(Stop::Failed(error.to_string()));
                    }
                    _ => {}
                }
            } else {
                // Without the list, the next step fails.
                drop(runtime.block_on(blobs.copy_here(list)));
            }
            verified = runtime.block_on(blobs.local.verified_path(list));
        }
        let path = match verified {
            Err(BlobError::NotFound { .. } | BlobError::Damaged { .. }) => return Ok(None),
            verified => verified?,
        };
        let mut files = Vec::new();
        let walked = item_lists::files(&path, |file| files.push(file));
        walked.map_err(|error| Stop::Failed(format!("a list of items: {error}")))?;
        self.rest()?;
        Ok(Some(files))
    }

    /// Marks a blob, and counts it if it had no mark.
    fn mark(&mut self, digest: &Digest, marks: &mut Marks) {
        let lacks = self.wiring.blobs.lacks_own_copy(digest);
        if !marks.has(digest) {
            self.count.needed += 1;
            self.count.lacking += u64::from(lacks);
        }
        self.count.lacks_some |= lacks;
        marks.insert(digest);
    }

    /// Marks the files that a list refers to. Returns their size, or `None` if the list cannot be read.
    fn mark_list(&mut self, list: Digest, marks: &mut Marks, lists: &mut Lists) -> Result<Option<u64>, Stop> {
        if let Some(size_bytes) = lists.get(&list) {
            return Ok(*size_bytes);
        }
        let files = self.read_list(&list)?;
        files.iter().flatten().for_each(|file| self.mark(&file.digest, marks));
        let size_bytes =
            files.map(|files| files.iter().map(|file| file.size_bytes).fold(0, u64::saturating_add));
        Ok(*lists.entry(list).or_insert(size_bytes))
    }

    /// Marks the blobs of kept records, and returns the expired history.
    fn mark_recorded(
        &mut self,
        cutoffs: &Cutoffs,
        needed: &BTreeSet<u64>,
        marks: &mut Marks,
        lists: &mut Lists,
    ) -> Result<ExpiredHistory, Stop> {
        let (mut over, mut wants_checkpoint) = (ExpiredHistory::default(), false);
        let applied = self.wiring.retention.applied.view();
        self.deleted_blobs.clear();
        self.job_sizes = JobSizes::default();
        let segments = self.wiring.history.segments();
        let exists = |number: &u32| segments.iter().any(|segment| segment.number == *number);
        self.passing.retain(|number, _| exists(number));
        self.redacted_before_ms.retain(|number, _| exists(number));
        for segment in segments {
            let note = self.note(&segment)?;
            let cutoff_ms = cutoffs.horizons.history_ms;
            if note.first_end_ms.is_some_and(|end_ms| end_ms <= cutoff_ms) {
                over.until_ms = over.until_ms.max(note.last_end_ms.min(cutoff_ms));
            }
            if segment.sealed && note.is_over(cutoffs, needed.iter().copied()) {
                if segment.settled {
                    over.segments.push(segment.number);
                    over.verdicts.add_expired(segment.number, &note.verdicts);
                    over.until_ms = over.until_ms.max(note.last_end_ms);
                    continue;
                }
                wants_checkpoint = true;
            }
            over.verdicts.add_retained(&note.jobs, &note.verdicts);
            // Each removal of content writes the whole segment, so it happens only a few times per retention time.
            let since_ms = self.redacted_before_ms.get(&segment.number).copied().or(note.first_end_ms);
            let policy = self.wiring.retention.policy();
            let was_raised = cutoff_ms > wall_ms().saturating_sub(policy.history_ms);
            let due_ms = cutoff_ms.saturating_sub(if was_raised { 0 } else { open_ms(&policy) });
            if since_ms.is_some_and(|since_ms| since_ms <= due_ms) {
                let unused = note.ended_jobs().filter(|job| !needed.contains(job));
                over.kept.push((segment.number, unused.collect()));
            }
            let oldest_ms = note.first_end_ms.map_or(0, |end_ms| wall_ms().saturating_sub(end_ms));
            if !segment.sealed && oldest_ms > open_ms(&self.wiring.retention.policy()) {
                let seal = HistoryRequest::Seal(segment.number);
                self.wiring.side.send(seal).map_err(|_| Stop::Ended)?;
                wants_checkpoint = true;
            }
            // A small log was never a blob, so a blob with its content is the input of another job.
            let is_output = |named: &&Named| match named.role {
                Role::Log => named.blob.size_bytes > limits::INLINE_OUTPUT_BYTES as u64,
                role => matches!(role, Role::Result | Role::ResultList),
            };
            for named in note.named.iter().filter(is_output) {
                if let Some(deleted_at) = applied.deleted_at.get(&JobId(named.job)) {
                    self.note_deleted(named.blob.digest, named.role.is_list(), *deleted_at);
                }
            }
            for named in note.named.iter().filter(|named| named.is_wanted(cutoffs, &applied, needed)) {
                self.mark(&named.blob.digest, marks);
                let listed_bytes = if named.role.is_list() {
                    self.mark_list(named.blob.digest, marks, lists)?
                } else {
                    Some(0)
                };
                self.count.lacks_list |= listed_bytes.is_none() && self.is_required(named);
                let listed_bytes = listed_bytes.unwrap_or(0);
                if is_output(&named) {
                    self.job_sizes.add(JobId(named.job), named.blob.size_bytes.saturating_add(listed_bytes));
                }
            }
            self.keep_note(&segment, note);
            self.rest()?;
        }
        if wants_checkpoint {
            self.wiring.references.control.send(Message::Checkpoint).map_err(|_| Stop::Ended)?;
        }
        Ok(over)
    }

    /// Notes the deletion of a blob, or of a list with its files.
    fn note_deleted(&mut self, digest: Digest, is_list: bool, at: SystemTime) {
        let mut digests = vec![digest];
        if is_list {
            // The list is missing once this deletion has been carried out.
            drop(item_lists::files(&self.wiring.blobs.local.path_of(&digest), |file| {
                digests.push(file.digest)
            }));
        }
        for digest in digests {
            let latest = self.deleted_blobs.entry(digest).or_insert(at);
            *latest = (*latest).max(at);
        }
    }

    fn keep_note(&mut self, segment: &SegmentFacts, note: Note) {
        if segment.settled {
            self.passing.remove(&segment.number);
        } else {
            self.passing.insert(segment.number, (segment.bytes, note));
        }
    }

    /// The facts about a segment. A stored note is valid until one of its live jobs ends.
    fn note(&mut self, segment: &SegmentFacts) -> Result<Note, Stop> {
        let noted = if segment.settled {
            self.wiring.history.note(segment.number).and_then(|bytes| Note::decode(&bytes))
        } else {
            let passing = self.passing.remove(&segment.number);
            passing.filter(|(bytes, _)| *bytes == segment.bytes).map(|(_, note)| note)
        };
        if let Some(note) = noted
            && self.wiring.references.live_of(&note.live)?.len() == note.live.len()
        {
            return Ok(note);
        }
        let note = self.gathered(segment.number)?;
        if segment.settled
            && let Err(error) = self.wiring.history.put_note(segment.number, &note.encode())
        {
            // Continue, because the removal of expired data matters most when the disk is full.
            tracing::warn!(%error, "the index of a history segment could not be stored; it is rebuilt next time");
        }
        Ok(note)
    }

    /// Computes the note of a segment from its records.
    fn gathered(&mut self, number: u32) -> Result<Note, Stop> {
        let (mut gathered, mut from) = (Gathered::default(), Some(0));
        while let Some(place) = from {
            let batch = self.wiring.history.records(number, place, READ_BYTES)?;
            for (key, bytes) in &batch.records {
                gathered.add(*key, bytes)?;
            }
            from = batch.next;
            self.rest()?;
        }
        let live = self.wiring.references.live_of(&gathered.unknown())?;
        // A snapshot opens its gap before it replaces the state, so the gap is read after `live`.
        let (records, has_gap) = (&self.records, self.lacks_history());
        gathered.finish(live, has_gap, |job| Ok(records.end_of(job)?))
    }

    fn remove_segments(&mut self, over: &ExpiredHistory) -> Result<u64, Stop> {
        let mut removed = 0;
        let moved =
            self.wiring.history.move_horizons(Horizons { history_ms: over.until_ms, ..Horizons::default() });
        if over.segments.is_empty() {
            // Continue, because the removal of blobs matters most when the disk is full.
            if let Err(error) = moved {
                tracing::warn!(%error, "expired jobs stay readable until the next scan");
            }
            return Ok(removed);
        }
        moved?;
        for number in &over.segments {
            let has_gap = self.lacked_history || self.lacks_history();
            removed += u64::from(over.verdicts.remove(&self.wiring.history, *number, has_gap)?);
            self.rest()?;
        }
        if removed > 0 {
            tracing::info!(segments = removed, "removed expired history");
        }
        Ok(removed)
    }

    fn remove_audit_records(&mut self) -> Result<(), Stop> {
        let (audit, retain_ms) = (self.wiring.audit.clone(), self.wiring.retention.policy().audit_ms);
        let now_ms = self.wiring.retention.applied.ago(retain_ms).saturating_add(retain_ms).min(wall_ms());
        let expired = remove_expired(&audit, retain_ms, now_ms, || self.rest())?;
        if let Some(number) = expired.seal {
            self.wiring.side.send(HistoryRequest::SealAudit(number)).map_err(|_| Stop::Ended)?;
        }
        if expired.seal.is_some() || expired.wants_checkpoint {
            self.wiring.references.control.send(Message::Checkpoint).map_err(|_| Stop::Ended)?;
        }
        if expired.removed > 0 {
            tracing::info!(segments = expired.removed, "removed expired audit records");
        }
        self.rest()
    }

    fn remove_blobs(
        &mut self,
        cutoffs: &Cutoffs,
        stays: impl Fn(&Digest) -> bool,
        sweep: &mut Sweep,
    ) -> Result<(), Stop> {
        for folder in 0..FOLDERS {
            let (ended, history) = (&self.ended, &self.wiring.history);
            let mut since = self.working_since;
            let rest = || {
                let slept = ended.recv_timeout((since.elapsed() * REST_FACTOR).min(MAX_REST));
                since = Stopwatch::start();
                match slept {
                    Err(RecvTimeoutError::Timeout) => Ok(()),
                    _ => Err(Stop::Ended),
                }
            };
            let horizons = Horizons { history_ms: 0, ..cutoffs.horizons };
            let before_first = || Ok(history.move_horizons(horizons)?);
            let folder = u8::try_from(folder).unwrap_or(u8::MAX);
            sweep.folder::<Stop>(folder, &stays, rest, before_first)?;
            self.rest()?;
        }
        let (blobs, bytes) = (sweep.swept.removed, sweep.swept.removed_bytes);
        if blobs > 0 {
            tracing::info!(blobs, bytes, "removed expired blobs");
        }
        Ok(())
    }
}
