//! Backups, the files of `grey cluster snapshot`: header, check, and restore into a cluster's first server.

use std::collections::BTreeMap;
use std::fs::{DirEntry, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use grey_blob::{BlobStore, SmallBlob};
use grey_core::{Command, Entry, Recover, RecoverySource, Retained, SetRetention, State, limits};
use grey_disk::{DirectoryDisk, DirectoryLock, Disk};
use grey_node::blobs::{Bucket, Sender, record_place};
use grey_node::clock::wall_ms;
use grey_node::config::ServerConfig;
use grey_node::credentials::{NodeCredentials, certificate_id};
use grey_node::error::NodeError;
use grey_node::files::{remove_unfinished, sync_directory, write_new};
use grey_node::format::{FORMAT_FILE, RESTORING_FILE, check_format, check_restore};
use grey_node::found::{FirstServer, Founded, Origin};
use grey_node::random::random;
use grey_proof::{Digest, RootClass, SigningKey};
use grey_server::backup::{Header, Inventory, SnapshotSummary, Visitor, damaged, walk};
use grey_store::{Restoring, SnapshotPart, Storage, StorageOptions};
use grey_trust::Authority;

use super::content_move::{BucketAccess, failed, open_bucket};
use crate::startup::runtime;

/// The file of the blob that is being restored.
const CONTENT_FILE: &str = "restoring.part";
/// Blobs up to this size are stored in batches of this many.
const MAX_SMALL_BYTES: usize = 128 << 10;
const BATCH_BLOBS: usize = 512;
const DAY_MS: u64 = 86_400_000;

/// A cluster that was restored from a backup.
#[derive(Debug, Clone)]
pub struct Restored {
    /// The cluster, and the files for its operator.
    pub founded: Founded,
    /// The number of its first server.
    pub server: u64,
    /// The contents of the backup.
    pub summary: SnapshotSummary,
    /// The days that were added to the retention times.
    pub extension_days: u64,
    /// The id of the key that the cluster's secrets need, if it has any.
    pub secrets_key: Option<Digest>,
}

/// The facts about a server that was written.
struct Written {
    server: u64,
    extension_days: u64,
    secrets_key: Option<Digest>,
}

/// The time since a backup was taken.
#[derive(Clone, Copy)]
struct Age {
    ms: u64,
    /// Whether the retention times grow by it even if it is short.
    always_counts: bool,
}

impl Age {
    /// Without these days, the server would remove much of an old backup as soon as it starts.
    fn extension_days(self, shortest_retention_ms: u64) -> u64 {
        let is_old = self.ms > shortest_retention_ms / 2;
        if is_old || self.always_counts { self.ms.div_ceil(DAY_MS) } else { 0 }
    }
}

/// Restores a backup into a directory.
struct Restores<'a> {
    directory: &'a Path,
    disk: Arc<dyn Disk>,
    runtime: &'a tokio::runtime::Runtime,
    blobs: Arc<BlobStore>,
    bucket: Option<&'a Bucket>,
    restoring: Option<Restoring>,
    /// The blob that is being read: in memory while it is small, and then in a file.
    small: Vec<u8>,
    large: Option<File>,
    /// Small blobs that are not stored yet. They share their syncs.
    batch: BTreeMap<Digest, SmallBlob>,
}

impl Restores<'_> {
    fn add_piece(&mut self, piece: &[u8]) -> std::io::Result<()> {
        self.small.extend_from_slice(piece);
        if self.large.is_none() && self.small.len() > MAX_SMALL_BYTES {
            self.large = Some(File::create(self.directory.join(CONTENT_FILE))?);
        }
        if let Some(file) = &mut self.large {
            file.write_all(&self.small)?;
            self.small.clear();
        }
        Ok(())
    }

    fn store_batch(&mut self) -> Result<(), NodeError> {
        let storing = self.blobs.clone().put_batch(core::mem::take(&mut self.batch), SystemTime::now());
        self.runtime.block_on(storing)?.iter().try_for_each(|digest| self.move_to_bucket(digest))
    }

    fn move_to_bucket(&self, digest: &Digest) -> Result<(), NodeError> {
        let Some(bucket) = self.bucket else { return Ok(()) };
        self.runtime.block_on(bucket.put(&self.blobs, *digest, Sender::Server)).map_err(failed)?;
        self.blobs.discard(digest)?;
        Ok(())
    }
}

impl Visitor for Restores<'_> {
    fn part(&mut self, part: &SnapshotPart) -> Result<(), NodeError> {
        match part {
            SnapshotPart::Facts(facts) => {
                let begun = Restoring::begin(&self.disk, &StorageOptions::default(), facts.clone());
                self.restoring = Some(begun?);
            }
            SnapshotPart::Content(_) => self.small.clear(),
            SnapshotPart::Piece(piece) => {
                self.add_piece(piece)
                    .map_err(NodeError::io("write", self.directory.join(CONTENT_FILE).display()))?;
            }
            part => {
                if let Some(restoring) = &mut self.restoring {
                    restoring.take(part)?;
                }
            }
        }
        Ok(())
    }

    fn content(&mut self, digest: &Digest, size_bytes: u64) -> Result<(), NodeError> {
        if self.large.take().is_none() {
            self.batch.insert(*digest, SmallBlob::Bytes(core::mem::take(&mut self.small).into()));
            return if self.batch.len() < BATCH_BLOBS { Ok(()) } else { self.store_batch() };
        }
        let path = self.directory.join(CONTENT_FILE);
        self.runtime.block_on(self.blobs.put_file(&path, digest, size_bytes))?;
        self.move_to_bucket(digest)?;
        std::fs::remove_file(&path).map_err(NodeError::io("remove", path.display()))
    }

    fn damaged_content(&mut self) {
        self.large = None;
        // If it stays, it only takes space.
        drop(std::fs::remove_file(self.directory.join(CONTENT_FILE)));
    }
}

/// Restores a backup into a directory, as its cluster's first server. It checks the whole backup before it writes.
/// The backup's age is added to the cluster's retention times if it is old, or with `extends_retention`.
///
/// # Errors
/// When the directory is not empty, the backup is damaged, the root key is that of another cluster, or the disk fails.
pub fn restore(
    config: &ServerConfig,
    access: Option<BucketAccess>,
    snapshot: &Path,
    root_key: &SigningKey,
    extends_retention: bool,
) -> Result<Restored, NodeError> {
    let directory = config.data_dir.as_path();
    if snapshot.metadata().is_ok_and(|facts| !facts.is_file()) {
        let snapshot = snapshot.display();
        return Err(NodeError::Config(format!(
            "{snapshot} is not a regular file; a restore reads the backup twice, so save it first"
        )));
    }
    let (header, summary) = walk(snapshot, &mut Inventory::default())?;
    if root_key.verifying_key().id() != header.cluster {
        return Err(NodeError::ForeignRootKey { snapshot: snapshot.display().to_string() });
    }
    // Only the directory itself is private. If root restores it, the server's user has to pass the ones above it.
    if let Some(above) = directory.parent() {
        std::fs::create_dir_all(above).map_err(NodeError::io("create", above.display()))?;
    }
    let _lock = DirectoryLock::take(directory)?;
    check_restore(directory)?;
    remove_unfinished(directory);
    // A server that was started too early leaves these.
    let is_unused = |path: &PathBuf| path.ends_with(FORMAT_FILE) || path.ends_with("node.key");
    if !contents(directory)?.iter().all(is_unused) {
        return Err(NodeError::NotEmpty { directory: directory.display().to_string() });
    }
    let (bucket, runtime) = (open_bucket(config, access, header.cluster)?, runtime()?);
    if let Some(bucket) = &bucket
        && !runtime.block_on(bucket.is_empty()).map_err(failed)?
    {
        // The restored cluster would remove the later content of one that still runs.
        let location = bucket.location();
        return Err(failed(format!(
            "{location} already has files of this cluster; restore into another prefix"
        )));
    }
    let age = Age { ms: wall_ms().saturating_sub(summary.taken_wall_ms), always_counts: extends_retention };
    let written = write_server(config, (&runtime, bucket.as_ref()), snapshot, root_key, &header, age);
    if written.is_err() {
        // A repetition needs an empty directory.
        for path in contents(directory).unwrap_or_default() {
            drop(std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path)));
        }
    }
    let Written { server, extension_days, secrets_key } = written?;
    Ok(Restored {
        founded: Founded::in_directory(directory, header.cluster, false),
        server,
        summary,
        extension_days,
        secrets_key,
    })
}

/// The entries of a directory, except for the lock file and the `lost+found` of a new file system.
fn contents(directory: &Path) -> Result<Vec<PathBuf>, NodeError> {
    let held = std::fs::read_dir(directory).map_err(NodeError::io("read", directory.display()))?;
    let is_content = |entry: &DirEntry| {
        ["lock", grey_disk::HOST_FILE, "lost+found"].iter().all(|name| entry.file_name() != *name)
    };
    Ok(held.flatten().filter(is_content).map(|entry| entry.path()).collect())
}

/// Writes a backup and new credentials into an empty directory.
fn write_server(
    config: &ServerConfig,
    (runtime, bucket): (&tokio::runtime::Runtime, Option<&Bucket>),
    snapshot: &Path,
    root_key: &SigningKey,
    header: &Header,
    age: Age,
) -> Result<Written, NodeError> {
    let directory = config.data_dir.as_path();
    check_format(directory)?;
    write_new(directory, RESTORING_FILE, b"")?;
    bucket.map_or(Ok(()), |bucket| record_place(directory, bucket.location()))?;
    let disk: Arc<dyn Disk> =
        Arc::new(DirectoryDisk::open(directory).map_err(NodeError::io("open", directory.display()))?);
    let mut restores = Restores {
        directory,
        disk: disk.clone(),
        runtime,
        blobs: Arc::new(BlobStore::open(&directory.join("blobs"))?),
        bucket,
        restoring: None,
        small: Vec::new(),
        large: None,
        batch: BTreeMap::new(),
    };
    walk(snapshot, &mut restores)?;
    restores.store_batch()?;
    let Some(restoring) = restores.restoring else { return Err(damaged(snapshot, "the state is missing")) };
    let rows = restoring.rows().iter().map(|(key, value)| (key.as_slice(), value.as_slice()));
    let state = State::load(rows).map_err(|error| damaged(snapshot, &error.to_string()))?;
    let (time_ms, server) = (state.meta().time_ms, state.meta().servers_numbered.saturating_add(1));
    restoring.finish()?;

    let class = if header.lab { RootClass::Lab } else { RootClass::Production };
    let authority = Authority::found_as(class, root_key, random()?, wall_ms())?;
    let [a, b, c, d, e, f, g, h, ..] = random()?;
    let serial = u64::from_le_bytes([a, b, c, d, e, f, g, h]) >> 12;
    let origin =
        Origin { authority, server, serial, token_name: "restored", made_by: "grey cluster restore" };
    let first = FirstServer::make(config, origin)?;
    let issuers: Result<Vec<(Digest, Vec<u8>)>, NodeError> = header
        .issuers
        .iter()
        .map(|issuer| Ok((certificate_id(issuer)?, serde_json::to_vec(issuer).unwrap_or_default())))
        .collect();
    let keeper = RecoverySource::Newcomer {
        node: Box::new(first.node.clone()),
        token: first.token.clone(),
        issuers: issuers?,
    };
    let mut commands = vec![Command::Recover(Recover { keeper, wall_ms: wall_ms() })];
    let mut extension_days = 0;
    // Without the row, the server's configuration has the times.
    if let Some(row) = state.retention() {
        extension_days = age.extension_days(row.time_ms(Retained::Logs).min(row.time_ms(Retained::Results)));
        let extended = |retained| {
            let time_ms = row.time_ms(retained).saturating_add(extension_days.saturating_mul(DAY_MS));
            (retained, time_ms.min(limits::RETENTION_MS))
        };
        if extension_days > 0 {
            commands
                .push(Command::SetRetention(SetRetention { times_ms: Retained::ALL.map(extended).into() }));
        }
    }
    let entries: Result<_, _> =
        commands.into_iter().map(|command| Entry { time_ms, command }.encode()).collect();
    let entries = entries.map_err(|error| damaged(snapshot, &error.to_string()))?;
    Storage::go_on_alone(disk, &StorageOptions::default(), server, entries)?;
    first.keep_token(directory)?;
    NodeCredentials::accepted(directory, grey_core::NodeRole::Server, &first.accept)?;
    std::fs::remove_file(directory.join(RESTORING_FILE)).map_err(NodeError::io("remove", RESTORING_FILE))?;
    sync_directory(directory)?;
    Ok(Written { server, extension_days, secrets_key: state.secrets_key().map(|key| key.id) })
}

#[test]
fn extension_days_cover_the_age_of_an_old_backup() {
    for (age_hours, always_counts, expected) in [(1, false, 0), (84, false, 0), (85, false, 4), (1, true, 1)]
    {
        let age = Age { ms: age_hours * DAY_MS / 24, always_counts };
        assert_eq!(age.extension_days(7 * DAY_MS), expected, "{age_hours}");
    }
}
