//! Backups that the servers of a cluster write by themselves.
//!
//! All servers have the same configuration and coordinate only through the directory of backups, which each
//! server reads at intervals. A server writes a backup when the newest one is as old as `every` and the
//! servers before it have had their turn ([`schedule::place`]): the follower with the lowest number is first,
//! the leader last. So the schedule survives restarts, the next server takes over from one that is lost or
//! cannot write, and the cluster's log has no entries about backups.
//!
//! Two servers may write at the same time, for example after a change of leader. This costs an extra backup
//! and does no harm: each server writes its own file, which gets a backup's name only when it is whole,
//! and both remove only backups beyond the newest `keep`. The next server or the next check makes up for a
//! missed backup. Without a common directory each server sees only its own backups, so each writes them: with
//! a single writer all backups would be on one machine, and the leader could not see the newest one's age.
//!
//! A backup that lacks files or records counts as a failure. It stays under another name, because it has the newest jobs,
//! and it counts for the schedule, because a repetition would lack the same. It never displaces the last complete one.
//!
//! A disk may be slow, full, or never respond. A separate thread waits for it, and there is one such thread
//! at a time. The task that feeds the thread gives up after [`DISK_TIMEOUT`] and releases the frozen state from
//! which the snapshot is read.

mod before_raise;
mod check;
mod cluster_snapshot;
mod folder;
mod schedule;
mod series;
mod shared_files;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub use before_raise::keep_copy_of_level;
pub(crate) use before_raise::save_before_raise;
pub use check::{Header, Inventory, SnapshotSummary, Visitor, check_snapshot, damaged, has_lost_blobs, walk};
pub use cluster_snapshot::ClusterSnapshots;
use folder::{Backup, BackupDirectory, FileSource, Piece, Written};
use grey_api::{BackupStatus, Problem};
use grey_node::clock::wall_ms;
use grey_node::config::{BackupConfig, BackupPlace, ServerConfig};
use grey_node::error::NodeError;
use grey_node::membership::Role;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use schedule::{Cadence, MAX_CLOCK_DIFFERENCE_MS, Sight, place};
use series::series_of;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::messages::HistoryGap;
use crate::proofs::issuers;

/// Time without progress after which an operation on the disk is given up.
const DISK_TIMEOUT: Duration = Duration::from_secs(120);
/// Pieces of a snapshot that are queued for the disk.
const PIECES_WAITING: usize = 4;
/// The most committed entries that a server may still have to apply when it writes a backup.
const MAX_UNAPPLIED_ENTRIES: u64 = 1_000;
/// The thread that writes gets a third of the CPU time of another one. At the lowest priority, busy tasks on the
/// same machine would delay a backup a hundredfold.
const NICENESS: i32 = 5;

const INCOMPLETE_HINT: &str = "`grey cluster check` names the damage, and its --backup repairs files";

/// The reason why a backup failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    /// A file could not be read or written.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The folder for the copy from before a raise could not be written.
    #[error(transparent)]
    Folder(std::io::Error),
    /// The server refused to create a snapshot.
    #[error("{}", .0.detail)]
    Refused(Problem),
    /// The snapshot ended early.
    #[error("the snapshot ended early: {0}")]
    BrokenOff(String),
    /// The disk does not respond.
    #[error("{place} has not answered for {}", about(*.silence))]
    Silent { place: String, silence: Duration },
    /// The backup would fill the disk of the data directory.
    #[error(
        "{free_bytes} bytes are free at {place}, on the disk of the server's data; backups leave {least_bytes} bytes free there"
    )]
    NoRoom { place: String, free_bytes: u64, least_bytes: u64 },
    /// The time cannot be written in a file name.
    #[error("this machine's clock is beyond the year 9999")]
    Clock,
    /// The thread that writes has ended.
    #[error("the thread that writes backups ended unexpectedly")]
    ThreadEnded,
}

impl From<Problem> for BackupError {
    fn from(problem: Problem) -> BackupError {
        BackupError::Refused(problem)
    }
}

/// An operation on the disk, in a thread of its own.
struct Errand<T> {
    progress: Arc<AtomicU64>,
    outcome: oneshot::Receiver<Result<T, BackupError>>,
}

/// This server's view of the backups.
#[derive(Debug, Default)]
struct Known {
    newest: Option<Backup>,
    last_complete: Option<Backup>,
    /// The age of the newest backup, and the moment at which it had this age.
    age: Option<(Duration, Instant)>,
    failures: u64,
    /// The last failure, until a check succeeds.
    trouble: Option<String>,
}

/// The backups of a server's cluster.
pub struct Backups {
    config: BackupConfig,
    cadence: Cadence,
    folder: BackupDirectory,
    /// Set before the first use of the directory, if the cluster was restored.
    series: OnceLock<Digest>,
    begun: Instant,
    /// `DISK_TIMEOUT`, except in tests.
    silence: Duration,
    /// Held by the thread that works on the disk.
    disk: Arc<Semaphore>,
    known: Mutex<Known>,
}

/// Formats a time in the largest unit of which it has 2 or more.
fn about(time: Duration) -> String {
    let seconds = time.as_secs();
    let units = [(24 * 3_600, "d"), (3_600, "h"), (60, "min")];
    let unit = units.into_iter().find(|(unit, _)| seconds >= 2 * unit);
    unit.map_or_else(|| format!("{seconds} s"), |(unit, name)| format!("{} {name}", seconds / unit))
}

impl Backups {
    /// `None` if the server's configuration has no backups.
    pub fn new(
        config: &ServerConfig,
        cluster: Digest,
        server: u64,
        floor_bytes: u64,
    ) -> Option<Arc<Backups>> {
        let backup = config.backup.clone()?;
        let BackupPlace::Directory(path) = &backup.to;
        let folder =
            BackupDirectory::new(path.clone(), cluster, server, config.data_dir.clone(), floor_bytes);
        Some(Arc::new(Backups {
            cadence: Cadence { every: Duration::from_millis(backup.every_ms) },
            config: backup,
            folder,
            series: OnceLock::new(),
            begun: Instant::now(),
            silence: DISK_TIMEOUT,
            disk: Arc::new(Semaphore::new(1)),
            known: Mutex::default(),
        }))
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    /// The status for operators. It does not read the disk, so a disk that hangs cannot delay it.
    pub fn status(&self) -> BackupStatus {
        let known = self.known();
        BackupStatus {
            to: self.config.to.to_string(),
            every_ms: self.config.every_ms,
            keep: self.config.keep,
            last_ms: known.last_complete.as_ref().map(|last| last.taken_ms),
            last_bytes: known.last_complete.as_ref().map(|last| last.bytes),
            failures: known.failures,
            warning: self.warning(&known, Instant::now()),
        }
    }

    /// The warning for operators: the newest backup is incomplete or more than twice as old as it should be, or there is
    /// none.
    fn warning(&self, known: &Known, now: Instant) -> Option<String> {
        let (to, every) = (&self.config.to, about(self.cadence.every));
        if known.newest.as_ref().is_some_and(|newest| !newest.is_complete) && known.trouble.is_none() {
            return Some(format!("the last backup in {to} is incomplete; {INCOMPLETE_HINT}"));
        }
        let late = self.cadence.every * 2;
        let says = match known.age {
            Some((age, since)) => {
                let age = age + now.saturating_duration_since(since);
                (age > late).then(|| {
                    format!("the last backup in {to} is {} old; one is due every {every}", about(age))
                })
            }
            None => {
                let is_late = known.trouble.is_some() || now.saturating_duration_since(self.begun) > late;
                is_late.then(|| format!("there is no backup in {to}; one is due every {every}"))
            }
        }?;
        Some(match &known.trouble {
            Some(trouble) => format!("{says}: {trouble}"),
            None => format!("{says}; the cause is in the servers' logs"),
        })
    }

    /// Starts an operation on the disk in a thread. The thread may hang for ever, so there is one at a time.
    fn begin<T: Send + 'static>(
        &self,
        act: impl FnOnce(&BackupDirectory, &AtomicU64) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<Errand<T>, BackupError> {
        let turn = self.disk.clone().try_acquire_owned().map_err(|_| self.silent())?;
        let (reply, outcome) = oneshot::channel();
        let (folder, progress) = (self.folder.in_series(self.series.get()), Arc::new(AtomicU64::new(0)));
        let counted = progress.clone();
        let body = move || {
            // This sets the priority of this thread only: the cluster's work is more urgent.
            let _ = rustix::process::setpriority_process(None, NICENESS);
            let outcome = act(&folder, &counted);
            drop(turn);
            // The caller may have given up, and has then reported the error.
            drop(reply.send(outcome));
        };
        let started = std::thread::Builder::new().name("grey-backup".to_owned()).spawn(body);
        started.map_err(NodeError::io("start", "the thread that writes backups"))?;
        Ok(Errand { progress, outcome })
    }

    /// Waits for an operation as long as it makes progress.
    async fn end<T>(&self, mut errand: Errand<T>) -> Result<T, BackupError> {
        loop {
            let before = errand.progress.load(Ordering::Relaxed);
            match tokio::time::timeout(self.silence, &mut errand.outcome).await {
                Ok(outcome) => return outcome.unwrap_or(Err(BackupError::ThreadEnded)),
                Err(_) if errand.progress.load(Ordering::Relaxed) != before => {}
                Err(_) => return Err(self.silent()),
            }
        }
    }

    fn silent(&self) -> BackupError {
        BackupError::Silent { place: self.config.to.to_string(), silence: self.silence }
    }

    /// Writes backups whenever it is this server's turn, until the task ends. `gap` is above 0 while this
    /// server's history is incomplete.
    pub async fn write(
        self: Arc<Self>,
        snapshots: ClusterSnapshots,
        mut role: watch::Receiver<Role>,
        gap: watch::Receiver<HistoryGap>,
    ) {
        // Until the state lists this server, it may be from before the restore.
        let (mut membership, own) = (snapshots.prover.membership.clone(), Some(snapshots.server));
        if membership.wait_for(|view| view.nodes().any(|row| row.server == own)).await.is_err() {
            return;
        }
        if let Some(series) = series_of(&issuers(&snapshots.prover)) {
            self.series.get_or_init(|| series);
        }
        let mut sight = Sight::new(self.begun);
        let mut warned = None;
        loop {
            role.mark_unchanged();
            match self.look(&snapshots, &gap, &mut sight).await {
                Ok(wait) => {
                    self.known().trouble = None;
                    self.warn(&mut warned);
                    // A change of leader can change this server's place, so check again.
                    let is_led_otherwise = async {
                        if role.changed().await.is_err() {
                            core::future::pending::<()>().await;
                        }
                    };
                    drop(tokio::time::timeout(wait, is_led_otherwise).await);
                }
                Err(error) => {
                    let (reason, again) = (error.to_string(), self.cadence.retry());
                    tracing::warn!(reason, "backup failed; retrying in {}", about(again));
                    self.failed(reason);
                    self.warn(&mut warned);
                    tokio::time::sleep(again).await;
                }
            }
        }
    }

    fn failed(&self, reason: String) {
        let mut known = self.known();
        known.failures += 1;
        known.trouble = Some(reason);
    }

    /// Logs the warning for operators, at most once in the interval between 2 backups.
    fn warn(&self, warned: &mut Option<Instant>) {
        let warning = self.warning(&self.known(), Instant::now());
        match warning {
            None => *warned = None,
            Some(warning) if warned.is_none_or(|warned| warned.elapsed() >= self.cadence.every) => {
                tracing::warn!("{warning}");
                *warned = Some(Instant::now());
            }
            Some(_) => {}
        }
    }

    /// Reads the directory, and writes a backup if one is due and it is this server's turn. Returns the time
    /// until the next check.
    async fn look(
        &self,
        snapshots: &ClusterSnapshots,
        gap: &watch::Receiver<HistoryGap>,
        sight: &mut Sight,
    ) -> Result<Duration, BackupError> {
        self.see(sight).await?;
        let (applied_index, behind, place) = {
            let lacks_history = gap.borrow().index > 0;
            let own = snapshots.server;
            // This server may have been down since then, and may not know how far it is behind.
            let newest_index = sight.newest().map_or(0, |newest| newest.index);
            let read = move |replica: &grey_replica::Replica| {
                let applied = replica.state().applied_index();
                let voters = replica.membership().voters;
                let behind = replica.commit_index().saturating_sub(applied);
                let lacks_some = lacks_history || applied < newest_index;
                (applied, behind, place(own, replica.leader(), &voters, lacks_some))
            };
            snapshots.prover.control.read_local(read).await?
        };
        let Some(place) = place.filter(|_| behind <= MAX_UNAPPLIED_ENTRIES) else {
            return Ok(self.cadence.look());
        };
        let wait = sight.wait(self.cadence, place, Instant::now());
        if !wait.is_zero() {
            return Ok(wait.min(self.cadence.look()));
        }
        if sight.is_another_writing(self.cadence, Instant::now()) {
            return Ok(self.cadence.look());
        }
        let begun = Instant::now();
        // The directory may be full after `keep` was lowered, or of the remains of a lost server.
        self.remove_old(None).await?;
        let Written { backup, missing } = self.back_up(snapshots, applied_index).await?;
        if backup.is_complete {
            tracing::info!(
                name = backup.name,
                bytes = backup.bytes,
                index = backup.index,
                "backup written in {}",
                about(begun.elapsed())
            );
        } else {
            tracing::warn!(name = backup.name, "backup is incomplete; {INCOMPLETE_HINT}");
            self.known().failures += 1;
        }
        self.remove_old(Some(missing)).await?;
        self.see(sight).await?;
        // If backups take longer than the interval between them, the server rests for as long as it worked.
        Ok(begun.elapsed().max(self.cadence.look()))
    }

    async fn remove_old(&self, missing: Option<BTreeSet<Digest>>) -> Result<(), BackupError> {
        let keep = usize::try_from(self.config.keep).unwrap_or(usize::MAX);
        let removal = self.begin(move |folder, progress| {
            let is_after_backup = missing.is_some();
            folder.keep(keep, missing, progress)?;
            // Before a backup, unnamed files are the start that a broken one has left for it.
            if is_after_backup { folder.prune_files(progress) } else { Ok(()) }
        })?;
        if let Err(error) = self.end(removal).await {
            tracing::warn!(%error, "backups beyond `backup.keep` were not removed; retrying at the next backup");
        }
        Ok(())
    }

    /// Reads the directory and updates the view of the backups.
    async fn see(&self, sight: &mut Sight) -> Result<(), BackupError> {
        let listing = self.end(self.begin(|folder, _| folder.list())?).await?;
        let latest_ms = wall_ms().saturating_add(MAX_CLOCK_DIFFERENCE_MS);
        let complete =
            listing.backups.iter().filter(|backup| backup.is_complete && backup.taken_ms <= latest_ms);
        let last_complete = complete.max_by_key(|backup| backup.taken_ms).cloned();
        let now = Instant::now();
        sight.see(listing, wall_ms(), now);
        let mut known = self.known();
        known.newest = sight.newest().cloned();
        known.last_complete = last_complete;
        known.age = sight.age(now).map(|age| (age, now));
        Ok(())
    }

    /// Writes a backup of this server's data, as of entry `index` or a later one.
    async fn back_up(&self, snapshots: &ClusterSnapshots, index: u64) -> Result<Written, BackupError> {
        let taken_ms = wall_ms();
        let files = self.config.is_incremental.then(|| self.folder.in_series(self.series.get()).files_name());
        let runtime = tokio::runtime::Handle::current();
        let source = files.is_some().then(|| FileSource {
            blobs: snapshots.blobs.clone(),
            runtime,
            takes_no_space: false,
        });
        let mut snapshot = snapshots.stream_beside(index, files).await?;
        let (sender, mut pieces) = mpsc::channel(PIECES_WAITING);
        let errand = self
            .begin(move |folder, progress| folder.write(taken_ms, &mut pieces, source.as_ref(), progress))?;
        loop {
            let piece = match snapshot.recv().await {
                Some(Ok(bytes)) => Piece::Bytes(bytes),
                Some(Err(error)) => return Err(BackupError::BrokenOff(error.to_string())),
                None => Piece::End,
            };
            let is_last = matches!(piece, Piece::End);
            match tokio::time::timeout(self.silence, sender.send(piece)).await {
                Ok(Ok(())) if !is_last => {}
                // The thread has the whole snapshot, or has ended with an error.
                Ok(_) => return self.end(errand).await,
                Err(_) => return Err(self.silent()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backups(silence: Duration) -> Backups {
        let place = std::path::PathBuf::from("/b");
        let every_ms = 6 * 3_600_000;
        Backups {
            config: BackupConfig {
                every_ms,
                keep: 1,
                to: BackupPlace::Directory(place.clone()),
                is_incremental: false,
            },
            cadence: Cadence { every: Duration::from_millis(every_ms) },
            folder: BackupDirectory::new(place.clone(), Digest([0; 32]), 1, place, 0),
            series: OnceLock::new(),
            begun: Instant::now(),
            silence,
            disk: Arc::new(Semaphore::new(1)),
            known: Mutex::default(),
        }
    }

    #[tokio::test]
    async fn hanging_disk_times_out_and_blocks_new_operations_until_it_responds() {
        let backups = backups(Duration::from_millis(50));
        let (comes_back, hangs) = std::sync::mpsc::channel::<()>();
        // Given: an operation that hangs.
        let errand = backups.begin(move |_, _| Ok(hangs.recv().is_ok())).unwrap();
        let given_up = backups.end(errand).await.unwrap_err();
        assert!(matches!(given_up, BackupError::Silent { .. }), "{given_up}");
        // Then: no second thread starts.
        assert!(backups.begin(|_, _| Ok(())).is_err());
        // When: the disk answers again.
        drop(comes_back);
        drop(backups.disk.acquire().await.unwrap());
        assert!(backups.end(backups.begin(|_, _| Ok(())).unwrap()).await.is_ok());
    }

    #[tokio::test]
    async fn slow_disk_is_awaited_while_it_makes_progress() {
        let backups = backups(Duration::from_secs(1));
        let errand = backups.begin(|_, progress| {
            for _ in 0..30 {
                std::thread::sleep(Duration::from_millis(50));
                progress.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        assert!(backups.end(errand.unwrap()).await.is_ok());
    }

    #[test]
    fn warning_appears_when_newest_backup_exceeds_twice_its_interval() {
        let (hour, backups) = (Duration::from_secs(3_600), backups(DISK_TIMEOUT));
        let begun = backups.begun;
        let warning = |known: &Known, now| backups.warning(known, now).unwrap_or_default();
        // Given: a server that has just started, and sees none or one.
        let mut known = Known::default();
        assert_eq!(warning(&known, begun + hour), "");
        assert!(
            warning(&known, begun + 13 * hour).starts_with("there is no backup in /b; one is due every 6 h")
        );
        known.age = Some((11 * hour, begun));
        assert_eq!(warning(&known, begun + hour), "");
        assert!(warning(&known, begun + 2 * hour).starts_with("the last backup in /b is 13 h old"));
        // Then: the warning has the reason if it is known.
        known.trouble = Some("the disk is full".to_owned());
        assert!(warning(&known, begun + 2 * hour).ends_with("every 6 h: the disk is full"));
        assert_eq!(warning(&known, begun), "");
    }
}
