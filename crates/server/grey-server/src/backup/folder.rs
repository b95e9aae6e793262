//! The directory of backups: names, writing and removal of files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use grey_node::blobs::Blobs;
use grey_node::clock::wall_ms;
use grey_node::error::NodeError;
use grey_proof::{Digest, utc, utc_ms};
use rustix::fs::Advice;
use tokio::runtime::Handle;
use tokio::sync::mpsc::Receiver;

use super::BackupError;
use super::check::{shared_names, survey};
use super::cluster_snapshot::found;
use super::schedule::MAX_CLOCK_DIFFERENCE_MS;
use super::shared_files::{SYNC_INTERVAL_BYTES, SharedFiles};

/// The end of a backup's name.
const WHOLE: &str = ".snapshot";
/// Follows it if the backup lacks files or records.
const INCOMPLETE: &str = ".incomplete";
/// The end of a file's name until the file is whole.
const UNFINISHED: &str = ".part";
/// How many digits of the cluster's identity a name has.
const CLUSTER_DIGITS: usize = 16;
/// How many digits of a restored cluster's series follow them.
const SERIES_DIGITS: usize = 8;
/// How often the file's modification time is updated while it is read back, to show other servers that the
/// backup is in progress.
const TOUCH_INTERVAL: Duration = Duration::from_secs(1);
/// An unfinished file of another server is removed at this age.
const LEFT_BEHIND: Duration = Duration::from_secs(24 * 3_600);

/// A backup by its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Backup {
    pub(super) name: String,
    /// Wall clock, milliseconds since 1970, whole seconds.
    pub(super) taken_ms: u64,
    /// Index of the last entry in it.
    pub(super) index: u64,
    pub(super) bytes: u64,
    pub(super) is_complete: bool,
}

/// The facts about an unfinished file that change while a server writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) modified: Option<SystemTime>,
    pub(super) bytes: u64,
}

/// The files of this cluster in the directory.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) backups: Vec<Backup>,
    /// Unfinished files of other servers, by their names.
    pub(super) others: BTreeMap<String, Mark>,
}

/// A message to the thread that writes.
pub(super) enum Piece {
    /// The next part of the snapshot.
    Bytes(Bytes),
    /// The end of the snapshot.
    End,
}

/// The source of the files of an incremental backup.
pub(super) struct FileSource {
    pub(super) blobs: std::sync::Arc<Blobs>,
    pub(super) runtime: Handle,
    /// Whether files on this server's disk become hard links, and those in a bucket are left there. All files of a
    /// cluster need not fit into the data directory a second time.
    pub(super) takes_no_space: bool,
}

/// A new backup, and the blobs that it lacks.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) backup: Backup,
    pub(super) missing: BTreeSet<Digest>,
}

/// The directory of a cluster's backups.
#[derive(Debug, Clone)]
pub(super) struct BackupDirectory {
    pub(super) path: PathBuf,
    /// The prefix of all names of this cluster.
    prefix: String,
    /// The name of this server's unfinished file.
    unfinished: String,
    /// The server's data directory, which may be on the same disk.
    data_dir: PathBuf,
    /// Backups on that disk leave twice this free.
    floor_bytes: u64,
}

impl BackupDirectory {
    pub(super) fn new(
        path: PathBuf,
        cluster: Digest,
        server: u64,
        data_dir: PathBuf,
        floor_bytes: u64,
    ) -> BackupDirectory {
        let cluster: String = cluster.to_string().chars().take(CLUSTER_DIGITS).collect();
        let prefix = format!("grey-{cluster}-");
        BackupDirectory {
            path,
            unfinished: format!("{prefix}server{server}{UNFINISHED}"),
            prefix,
            data_dir,
            floor_bytes,
        }
    }

    /// The same directory for a cluster that may have been restored. No prefix begins with that of another series, so
    /// neither cluster sees the other's files.
    pub(super) fn in_series(&self, series: Option<&Digest>) -> BackupDirectory {
        let Some(series) = series else { return self.clone() };
        let series: String = series.to_string().chars().take(SERIES_DIGITS).collect();
        let prefix = format!("{}_{series}-", self.prefix.trim_end_matches('-'));
        BackupDirectory { unfinished: self.unfinished.replace(&self.prefix, &prefix), prefix, ..self.clone() }
    }

    /// The same names in another directory.
    pub(super) fn at(&self, path: &Path) -> BackupDirectory {
        BackupDirectory { path: path.to_owned(), ..self.clone() }
    }

    /// The name of the directory with the files of incremental backups.
    pub(super) fn files_name(&self) -> String {
        format!("{}files", self.prefix)
    }

    fn shared_files(&self) -> SharedFiles {
        SharedFiles(self.path.join(self.files_name()))
    }

    /// Such as `grey-3f2a9c0b1d4e5f60-20261218T191844Z-1234.snapshot`: names sort by time.
    fn name(&self, taken_ms: u64, index: u64) -> Option<String> {
        let time = utc(taken_ms)?;
        let time: String =
            time.split('.').next()?.chars().filter(|character| !"-:".contains(*character)).collect();
        Some(format!("{}{time}Z-{index}{WHOLE}", self.prefix))
    }

    /// Parses a name that [`BackupDirectory::name`] has made. `None` for any other name.
    fn backup(&self, name: &str, bytes: u64) -> Option<Backup> {
        let usual = name.strip_suffix(INCOMPLETE).unwrap_or(name);
        let (time, index) = usual.strip_prefix(&self.prefix)?.strip_suffix(WHOLE)?.split_once('-')?;
        let digits = |from: usize, to: usize| time.get(from..to);
        let (date, clock) = (
            [digits(0, 4)?, digits(4, 6)?, digits(6, 8)?].join("-"),
            [digits(9, 11)?, digits(11, 13)?, digits(13, 15)?].join(":"),
        );
        let (taken_ms, index) = (utc_ms(&format!("{date}T{clock}.000Z"))?, index.parse().ok()?);
        (self.name(taken_ms, index)? == usual).then(|| Backup {
            name: name.to_owned(),
            taken_ms,
            index,
            bytes,
            is_complete: usual == name,
        })
    }

    fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> BackupError {
        let path = path.display().to_string();
        move |error| NodeError::io(action, path)(error).into()
    }

    fn remove(&self, name: &str) -> Result<(), BackupError> {
        let path = self.path.join(name);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(BackupDirectory::io("remove", &path)(error))
            }
            _ => Ok(()),
        }
    }

    /// Lists the files of this cluster. Removes an unfinished file of this server: it is a leftover, because
    /// the server never lists while it writes.
    pub(super) fn list(&self) -> Result<Listing, BackupError> {
        let mut listing = Listing::default();
        let read = |error| BackupDirectory::io("read", &self.path)(error);
        for entry in std::fs::read_dir(&self.path).map_err(read)? {
            let entry = entry.map_err(read)?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            if !name.starts_with(&self.prefix) {
                continue;
            }
            // Another server may have removed it a moment ago.
            let Some(facts) = entry.metadata().ok().filter(std::fs::Metadata::is_file) else { continue };
            if name == self.unfinished {
                self.remove(&name)?;
                tracing::info!(name, "removing an incomplete backup");
            } else if name.ends_with(UNFINISHED) {
                listing.others.insert(name, Mark { modified: facts.modified().ok(), bytes: facts.len() });
            } else {
                listing.backups.extend(self.backup(&name, facts.len()));
            }
        }
        Ok(listing)
    }

    /// Writes a snapshot, reads it back, and only then gives the file a backup's name. Removes the file if
    /// any of this fails.
    pub(super) fn write(
        &self,
        taken_ms: u64,
        pieces: &mut Receiver<Piece>,
        source: Option<&FileSource>,
        progress: &AtomicU64,
    ) -> Result<Written, BackupError> {
        let written = self.write_unfinished(taken_ms, pieces, source, progress);
        // A file that was being copied.
        drop(std::fs::remove_file(self.shared_files().0.join(&self.unfinished)));
        if written.is_err()
            && let Err(error) = self.remove(&self.unfinished)
        {
            tracing::warn!(%error, "an incomplete backup was not removed; retrying at the next check");
        }
        written
    }

    fn write_unfinished(
        &self,
        taken_ms: u64,
        pieces: &mut Receiver<Piece>,
        source: Option<&FileSource>,
        progress: &AtomicU64,
    ) -> Result<Written, BackupError> {
        let unfinished = self.path.join(&self.unfinished);
        self.remove(&self.unfinished)?;
        // The file is as confidential as the server's data directory.
        let mut options = OpenOptions::new();
        let opened = options.write(true).create_new(true).mode(0o600).open(&unfinished);
        let mut file = opened.map_err(BackupDirectory::io("write", &unfinished))?;
        self.fill(&mut file, &unfinished, pieces, progress)?;
        // Drop the file from the page cache, so that reading it back tests the disk. This also saves memory for others.
        let _ = rustix::fs::fadvise(&file, 0, None, Advice::DontNeed);
        let mut touched = Instant::now();
        let mut goes_on = || {
            progress.fetch_add(1, Ordering::Relaxed);
            if touched.elapsed() >= TOUCH_INTERVAL {
                touched = Instant::now();
                // If this fails, another server may write a backup too.
                let _ = file.set_modified(SystemTime::now());
            }
        };
        if let Some(source) = source {
            self.add_shared_files(&unfinished, source, &mut goes_on)?;
        }
        let (summary, holdings) = survey(&unfinished, goes_on)?;
        let _ = rustix::fs::fadvise(&file, 0, None, Advice::DontNeed);
        let mut name = self.name(taken_ms, summary.index).ok_or(BackupError::Clock)?;
        if !summary.is_complete() {
            name.push_str(INCOMPLETE);
        }
        std::fs::rename(&unfinished, self.path.join(&name))
            .map_err(BackupDirectory::io("rename", &unfinished))?;
        // Without this sync, a power failure can undo the renaming.
        let synced = File::open(&self.path).and_then(|directory| directory.sync_all());
        synced.map_err(BackupDirectory::io("sync", &self.path))?;
        let backup = self.backup(&name, summary.bytes).ok_or(BackupError::Clock)?;
        Ok(Written { backup, missing: holdings.missing })
    }

    /// Copies the files that an incremental backup names, unless an earlier one has.
    fn add_shared_files(
        &self,
        backup: &Path,
        source: &FileSource,
        mut goes_on: impl FnMut(),
    ) -> Result<(), BackupError> {
        let shared = self.shared_files();
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&shared.0);
        created.map_err(BackupDirectory::io("create", &shared.0))?;
        shared.remove_damaged(&mut goes_on)?;
        let (_, holdings) = survey(backup, &mut goes_on)?;
        let is_on_data_disk = self.is_on_data_disk();
        for digest in holdings.named.difference(&holdings.present) {
            goes_on();
            if source.takes_no_space {
                // Without a link, the file is copied below, from another server if this one lacks it.
                let is_linked = shared.link(digest, &source.blobs.local.path_of(digest)).is_ok();
                if is_linked || source.blobs.is_disk_a_cache() {
                    continue;
                }
            }
            let opened = source.runtime.block_on(source.blobs.reader(digest, 0));
            let Some((_, pieces)) = found(digest, opened).map_err(BackupError::BrokenOff)? else { continue };
            shared.add(digest, pieces, &source.runtime, &self.unfinished, || {
                goes_on();
                if is_on_data_disk { self.must_leave_room() } else { Ok(()) }
            })?;
        }
        Ok(shared.sync()?)
    }

    fn is_on_data_disk(&self) -> bool {
        let device = |path: &Path| path.metadata().map(|facts| facts.dev()).ok();
        device(&self.path) == device(&self.data_dir)
    }

    fn fill(
        &self,
        file: &mut File,
        path: &Path,
        pieces: &mut Receiver<Piece>,
        progress: &AtomicU64,
    ) -> Result<(), BackupError> {
        let is_shared = self.is_on_data_disk();
        let mut unsynced_bytes = 0;
        while let Some(piece) = pieces.blocking_recv() {
            let bytes = match piece {
                Piece::Bytes(bytes) => bytes,
                Piece::End => return file.sync_all().map_err(BackupDirectory::io("write", path)),
            };
            if is_shared {
                self.must_leave_room()?;
            }
            file.write_all(&bytes).map_err(BackupDirectory::io("write", path))?;
            unsynced_bytes += bytes.len();
            if unsynced_bytes >= SYNC_INTERVAL_BYTES {
                file.sync_data().map_err(BackupDirectory::io("write", path))?;
                unsynced_bytes = 0;
            }
            progress.fetch_add(1, Ordering::Relaxed);
        }
        Err(BackupError::BrokenOff("the last part is missing".to_owned()))
    }

    /// Fails if a backup on the data directory's disk would leave too little space for new work.
    fn must_leave_room(&self) -> Result<(), BackupError> {
        let least_bytes = self.floor_bytes.saturating_mul(2);
        let free_bytes = grey_disk::free_bytes(&self.path).map_err(NodeError::from)?;
        if free_bytes < least_bytes {
            return Err(BackupError::NoRoom {
                place: self.path.display().to_string(),
                free_bytes,
                least_bytes,
            });
        }
        Ok(())
    }

    /// Removes the oldest backups beyond `keep`, except the last complete one, and the last ones with a blob that the
    /// newest backup lacks. `missing` has these blobs if they are known.
    pub(super) fn keep(
        &self,
        keep: usize,
        missing: Option<BTreeSet<Digest>>,
        progress: &AtomicU64,
    ) -> Result<(), BackupError> {
        let goes_on = || _ = progress.fetch_add(1, Ordering::Relaxed);
        let listing = self.list()?;
        let backups = newest_first(listing.backups, wall_ms().saturating_add(MAX_CLOCK_DIFFERENCE_MS));
        let last_complete = backups.iter().position(|backup| backup.is_complete);
        let holdings =
            |backup: &Backup| survey(&self.path.join(&backup.name), goes_on).map(|(_, found)| found);
        if let Some((newest, older)) = backups.split_first().filter(|_| backups.len() > keep) {
            let mut missing = missing.map_or_else(|| holdings(newest).map(|found| found.missing), Ok)?;
            for (place, backup) in (1..).zip(older) {
                let before = missing.len();
                // A backup that cannot be read may be the one.
                let present = if missing.is_empty() {
                    Ok(BTreeSet::new())
                } else {
                    holdings(backup).map(|found| found.present)
                };
                missing.retain(|digest| !present.as_ref().is_ok_and(|present| present.contains(digest)));
                if place < keep {
                    continue;
                }
                if last_complete == Some(place) || missing.len() < before || present.is_err() {
                    tracing::warn!(name = backup.name, "keeping an old backup for data that newer ones lack");
                } else {
                    self.remove(&backup.name)?;
                    tracing::info!(name = backup.name, "removing a backup beyond `backup.keep`");
                }
            }
        }
        let is_old = |mark: &Mark| {
            let age = mark.modified.and_then(|modified| SystemTime::now().duration_since(modified).ok());
            age.is_some_and(|age| age >= LEFT_BEHIND)
        };
        for (name, _) in listing.others.iter().filter(|(_, mark)| is_old(mark)) {
            self.remove(name)?;
            tracing::info!(name, "removing an incomplete backup of another server");
        }
        Ok(())
    }

    /// Removes the shared files that no backup names.
    pub(super) fn prune_files(&self, progress: &AtomicU64) -> Result<(), BackupError> {
        let goes_on = || _ = progress.fetch_add(1, Ordering::Relaxed);
        let shared = self.shared_files();
        // The files are listed first, so the backup of each one is in the listing, finished or not.
        let mut unused = shared.list(goes_on)?;
        let listing = self.list()?;
        if !listing.others.is_empty() {
            return Ok(());
        }
        for backup in &listing.backups {
            if !unused.is_empty() {
                let named = shared_names(&self.path.join(&backup.name), goes_on)?;
                unused.retain(|digest| !named.contains(digest));
            }
        }
        unused.iter().inspect(|_| goes_on()).try_for_each(|digest| Ok(shared.remove(digest)?))
    }
}

/// Those that a wrong clock dated ahead come last.
fn newest_first(mut backups: Vec<Backup>, latest_ms: u64) -> Vec<Backup> {
    backups.sort_by_key(|backup| (backup.taken_ms <= latest_ms, backup.taken_ms, backup.index));
    backups.reverse();
    backups
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 18 December 2026, 19:18:44.
    const TAKEN_MS: u64 = 1_797_621_524_000;

    fn folder(path: &Path) -> BackupDirectory {
        BackupDirectory::new(path.to_path_buf(), Digest([0xab; 32]), 2, path.to_path_buf(), 0)
    }

    fn beyond(backups: Vec<Backup>, keep: usize, latest_ms: u64) -> Vec<Backup> {
        newest_first(backups, latest_ms).into_iter().skip(keep).rev().collect()
    }

    fn names(path: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(path).unwrap();
        let mut names: Vec<String> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn backup_name_holds_cluster_time_and_index_and_sorts_by_time() {
        let folder = folder(Path::new("/b"));
        let name = folder.name(TAKEN_MS + 7, 1_234).unwrap();
        assert_eq!(name, "grey-abababababababab-20261218T191844Z-1234.snapshot");
        assert_eq!(
            folder.backup(&name, 7),
            Some(Backup {
                name: name.clone(),
                taken_ms: TAKEN_MS,
                index: 1_234,
                bytes: 7,
                is_complete: true
            })
        );
        assert!(folder.name(TAKEN_MS + 1_000, 9) > Some(name));
        for other in [
            "grey-abababababababab-20261218T191844Z-01234.snapshot",
            "grey-abababababababab-20261318T191844Z-1234.snapshot",
            "grey-abababababababab-20261218T191844Z-1234.snapshot.bak",
            "grey-cdcdcdcdcdcdcdcd-20261218T191844Z-1234.snapshot",
            "grey-abababababababab-é.snapshot",
            "monday.snapshot",
        ] {
            assert_eq!(folder.backup(other, 7), None, "{other}");
        }
    }

    #[test]
    fn cleanup_keeps_newest_backups_and_foreign_files() {
        let directory = tempfile::tempdir().unwrap();
        let folder = folder(directory.path());
        let day_ms = 24 * 3_600_000;
        let own: Vec<String> = (0..5).map(|day| folder.name(TAKEN_MS + day * day_ms, day).unwrap()).collect();
        let others = ["grey-cdcdcdcdcdcdcdcd-20200101T000000Z-1.snapshot", "monday.snapshot", "notes.txt"];
        for name in own.iter().map(String::as_str).chain(others) {
            std::fs::write(directory.path().join(name), "x").unwrap();
        }
        let listing = folder.list().unwrap();
        let gone = beyond(listing.backups.clone(), 2, TAKEN_MS + 9 * day_ms);
        assert_eq!(
            gone.iter().map(|backup| &backup.name).collect::<Vec<_>>(),
            own.iter().take(3).collect::<Vec<_>>()
        );
        // A backup that a wrong clock dated ahead does not displace a good one.
        let gone = beyond(listing.backups.clone(), 4, TAKEN_MS + 3 * day_ms);
        assert_eq!(gone.iter().map(|backup| &backup.name).collect::<Vec<_>>(), [&own[4]]);
        assert!(beyond(listing.backups, 9, u64::MAX).is_empty());
        folder.keep(1, Some(BTreeSet::new()), &AtomicU64::new(0)).unwrap();
        assert_eq!(names(directory.path()).len(), 1 + others.len());
        assert!(others.iter().all(|name| directory.path().join(name).exists()));
    }

    #[test]
    fn cleanup_keeps_the_last_complete_backup_among_incomplete_ones() {
        let directory = tempfile::tempdir().unwrap();
        let folder = folder(directory.path());
        let mut own: Vec<String> =
            (0..5).map(|step| folder.name(TAKEN_MS + step * 1_000, step).unwrap()).collect();
        own.iter_mut().skip(2).for_each(|name| name.push_str(INCOMPLETE));
        for name in &own {
            std::fs::write(directory.path().join(name), "x").unwrap();
        }
        // Backups that lack only records miss no blob.
        folder.keep(2, Some(BTreeSet::new()), &AtomicU64::new(0)).unwrap();
        assert_eq!(names(directory.path()), [&own[1], &own[3], &own[4]].map(String::clone));
    }

    #[test]
    fn incomplete_or_invalid_backup_never_gets_final_name() {
        let directory = tempfile::tempdir().unwrap();
        let folder = folder(directory.path());
        for (sent, ends) in
            [(vec![], false), (vec!["half"], false), (vec![], true), (vec!["no snapshot"], true)]
        {
            // Given: a leftover of an earlier process.
            std::fs::write(directory.path().join(&folder.unfinished), "left").unwrap();
            let (sender, mut pieces) = tokio::sync::mpsc::channel(4);
            for piece in sent {
                sender.try_send(Piece::Bytes(piece.into())).ok().unwrap();
            }
            if ends {
                sender.try_send(Piece::End).ok().unwrap();
            }
            drop(sender);
            assert!(folder.write(TAKEN_MS, &mut pieces, None, &AtomicU64::new(0)).is_err());
            assert_eq!(names(directory.path()), Vec::<String>::new());
        }
    }

    #[test]
    fn backup_is_refused_when_free_disk_space_would_fall_below_floor() {
        let directory = tempfile::tempdir().unwrap();
        let folder = BackupDirectory { floor_bytes: u64::MAX / 2, ..folder(directory.path()) };
        let (sender, mut pieces) = tokio::sync::mpsc::channel(1);
        sender.try_send(Piece::Bytes("some".into())).ok().unwrap();
        let refused = folder.write(TAKEN_MS, &mut pieces, None, &AtomicU64::new(0)).unwrap_err();
        assert!(matches!(refused, BackupError::NoRoom { .. }), "{refused}");
        assert!(names(directory.path()).is_empty());
    }

    #[test]
    fn missing_backup_directory_is_reported_and_not_created() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("not-mounted");
        let refused = folder(&missing).list().unwrap_err().to_string();
        assert!(refused.contains("not-mounted"), "{refused}");
        assert!(!missing.exists());
    }
}
