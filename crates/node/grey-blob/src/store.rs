//! Blobs in a local directory behind `object_store`.
//!
//! The local backend of `object_store` does not sync. This module syncs a finished file before it moves the file into
//! place. Every read checks the digest, and putting a blob again replaces the file.
//!
//! A blob's modification time, if it lies in the future, is a promise to keep the blob until then. Clients that upload
//! a blob, or ask for one that exists, get this promise. The time has no other meaning.

use std::fs::{File, Permissions};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::stream::{Stream, StreamExt};
use grey_proof::{Digest, StreamDigest};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Location;
use object_store::{ObjectStoreExt, WriteMultipart};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;

use crate::error::BlobError;
use crate::growing::{Growing, read_range};
use crate::incoming::{
    Continued, Incoming, MAX_DOWNLOAD_WAIT, MAX_UPLOAD_WAIT, Received, UploadKey, Waiting,
};
use crate::reading::verified;
use crate::room::{Margins, Room};
use crate::sweep::Watch;
use crate::write_back::write_back;

/// How much of a file is read and written at once, in bytes.
const PIECE_BYTES: usize = 4 * 1024 * 1024;
/// Pieces that may be written at the same time.
const MAX_PIECES: usize = 4;

/// A blob's content piece by piece.
pub type Pieces = Pin<Box<dyn Stream<Item = Result<Bytes, BlobError>> + Send>>;

/// The blobs of one node.
#[derive(Debug)]
pub struct BlobStore {
    directory: PathBuf,
    store: LocalFileSystem,
    /// Counter for the names of incoming files.
    incoming: AtomicU64,
    room: Room,
    pub(crate) watch: Arc<Watch>,
    pub(crate) waiting: Waiting,
    downloads: Waiting,
    observer: OnceLock<mpsc::Sender<Growing>>,
}

/// The folder of incomplete content. A start removes the content of an earlier process.
const INCOMING: &str = "incoming";

fn relative(digest: &Digest) -> String {
    let name = digest.to_string();
    let folder: String = name.chars().take(2).collect();
    format!("{folder}/{name}")
}

/// Takes a file from the user of a task. Returns whether nobody has it open for writing: a task can pass an open file to
/// another one, which outlives it.
fn take_over(path: &Path, facts: &std::fs::Metadata) -> std::io::Result<bool> {
    let user = rustix::process::geteuid().as_raw();
    if facts.uid() != user {
        std::os::unix::fs::lchown(path, Some(user), Some(rustix::process::getegid().as_raw()))?;
        std::fs::set_permissions(path, Permissions::from_mode(facts.mode() & 0o755))?;
    }
    Ok(grey_files::has_writer(&File::open(path)?) != Some(true))
}

/// Gives a regular file of this size another name, and this process's user as its owner.
pub(crate) fn link_as_own(source: &Path, place: PathBuf, size_bytes: u64) -> Option<PathBuf> {
    std::fs::hard_link(source, &place).ok()?;
    let is_right = |facts: std::fs::Metadata| {
        facts.is_file() && facts.len() == size_bytes && take_over(&place, &facts).unwrap_or(false)
    };
    if place.symlink_metadata().is_ok_and(is_right) {
        return Some(place);
    }
    drop(std::fs::remove_file(place));
    None
}

impl BlobStore {
    /// Opens a directory of blobs, creating it where needed, readable by its owner only.
    pub fn open(directory: &Path) -> Result<BlobStore, BlobError> {
        let shown = directory.display().to_string();
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(BlobError::failed("create", &shown))?;
        // The content of a directory is durable only if the directory is.
        if let Some(parent) = directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            let synced = File::open(parent).and_then(|parent| parent.sync_all());
            synced.map_err(BlobError::failed("create", &shown))?;
        }
        match std::fs::remove_dir_all(directory.join(INCOMING)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(BlobError::failed("clear", &shown)(error));
            }
            _ => {}
        }
        let store = LocalFileSystem::new_with_prefix(directory).map_err(BlobError::failed("open", shown))?;
        std::fs::create_dir(directory.join(INCOMING)).map_err(BlobError::failed("create", INCOMING))?;
        let directory = directory.to_path_buf();
        Ok(BlobStore {
            directory,
            store,
            incoming: AtomicU64::new(0),
            room: Room::default(),
            watch: Arc::default(),
            waiting: Waiting::default(),
            downloads: Waiting::default(),
            observer: OnceLock::new(),
        })
    }

    /// Leaves so much free disk space, which other files on the disk need.
    #[must_use]
    pub fn leaving(mut self, margins: Margins) -> BlobStore {
        self.room.margins = margins;
        self
    }

    /// Whether the disk is too full for large content.
    pub fn holds_back(&self) -> bool {
        self.room.holds_back(&self.directory)
    }

    /// Whether some content waits for room.
    pub fn has_refused_lately(&self) -> bool {
        self.room.has_refused_lately()
    }

    /// Whether `more_bytes` fit, with which the content has `size_bytes`.
    pub fn has_room(&self, more_bytes: u64, size_bytes: u64) -> bool {
        self.room.takes(&self.directory, more_bytes, size_bytes)
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The folder of blobs whose digest begins with a byte.
    pub(crate) fn folder(&self, first: u8) -> PathBuf {
        self.directory.join(format!("{first:02x}"))
    }

    /// The path of a blob. Its content is unchecked.
    pub fn path_of(&self, digest: &Digest) -> PathBuf {
        self.directory.join(relative(digest))
    }

    pub(crate) fn next_incoming(&self) -> (Location, PathBuf) {
        let place = format!("{INCOMING}/{}", self.incoming.fetch_add(1, Ordering::Relaxed));
        (Location::from(place.as_str()), self.directory.join(place))
    }

    /// Stores bytes; durable when this returns. The blob stays at least until `retained_until`, and then until a
    /// sweep finds no record that names it. If a later record will name the blob, hold it with [`BlobStore::hold`].
    pub async fn put(&self, bytes: Bytes, retained_until: Option<SystemTime>) -> Result<Digest, BlobError> {
        let digest = Digest::of(&bytes);
        if !self.has_room(bytes.len() as u64, bytes.len() as u64) {
            return Err(BlobError::Full { what: format!("blob {digest}") });
        }
        let (location, path) = self.next_incoming();
        let put = self.store.put(&location, bytes.into()).await;
        put.map_err(BlobError::failed("write", format!("blob {digest}")))?;
        self.settle(path, 0, digest, retained_until).await?;
        Ok(digest)
    }

    /// Stores a finished file; durable when this returns. It refuses a file without the announced length and digest.
    pub async fn put_file(&self, path: &Path, digest: &Digest, size_bytes: u64) -> Result<(), BlobError> {
        let shown = path.display().to_string();
        if !self.has_room(size_bytes, size_bytes) {
            return Err(BlobError::Full { what: format!("blob {digest}") });
        }
        let mut file =
            tokio::fs::File::open(path).await.map_err(|error| BlobError::of_file(&shown, error))?;
        let (location, place) = self.next_incoming();
        let upload = self.store.put_multipart(&location).await;
        let upload = upload.map_err(BlobError::failed("write", format!("blob {digest}")))?;
        let mut writer = WriteMultipart::new_with_chunk_size(upload, PIECE_BYTES);
        let (mut hash, mut length) = (StreamDigest::new(), 0u64);
        let copied = loop {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            match (&mut file).take(PIECE_BYTES as u64).read_to_end(&mut piece).await {
                Ok(0) => break Ok(()),
                Ok(read) => {
                    hash.update(&piece);
                    length += read as u64;
                    if length > size_bytes {
                        break Ok(());
                    }
                    if let Err(error) = writer.wait_for_capacity(MAX_PIECES).await {
                        break Err(BlobError::failed("write", format!("blob {digest}"))(error));
                    }
                    writer.put(piece.into());
                }
                Err(error) => break Err(BlobError::of_file(&shown, error)),
            }
        };
        let (_, found) = hash.finish();
        let checked = copied.and_then(|()| {
            if length == size_bytes && found == *digest {
                return Ok(());
            }
            let (expected_bytes, digest) = (size_bytes, *digest);
            Err(BlobError::Mismatch { what: shown, expected_bytes, digest, found_bytes: length, found })
        });
        if let Err(error) = checked {
            // The part that was written has another name and is removed, so the blob never appears.
            drop(writer.abort().await);
            return Err(error);
        }
        writer.finish().await.map_err(BlobError::failed("write", format!("blob {digest}")))?;
        self.settle(place, 0, *digest, None).await
    }

    /// Stores streamed content of at most `limit_bytes`; durable when this returns. Returns its digest and its length.
    /// It stores nothing if the stream does not reach its end. The blob stays at least until `retained_until`.
    pub async fn put_stream<E>(
        &self,
        pieces: impl Stream<Item = Result<Bytes, E>> + Unpin,
        limit_bytes: u64,
        retained_until: SystemTime,
    ) -> Result<(Digest, u64), BlobError>
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let mut incoming = self.begin(true).await?;
        self.append(&mut incoming, pieces, limit_bytes).await?;
        let (digest, size_bytes) = (incoming.digest(), incoming.length_bytes);
        Ok((self.finish(incoming, digest, retained_until).await?, size_bytes))
    }

    /// Like [`BlobStore::put_stream`], but it stores nothing if the digest that it returns is not the expected one.
    pub async fn put_expected<E: std::error::Error + Send + Sync + 'static>(
        &self,
        expected: Digest,
        pieces: impl Stream<Item = Result<Bytes, E>> + Unpin,
        limit_bytes: u64,
        retained_until: SystemTime,
    ) -> Result<Digest, BlobError> {
        let mut incoming = self.begin(false).await?;
        self.append(&mut incoming, pieces, limit_bytes).await?;
        self.finish(incoming, expected, retained_until).await
    }

    /// Announces large uploads while they arrive, unless the channel is full. A store has at most 1 observer.
    pub fn observe(&self, observer: mpsc::Sender<Growing>) {
        drop(self.observer.set(observer));
    }

    /// Begins content that can arrive in several streams. `is_observed` is for [`BlobStore::observe`].
    pub async fn begin(&self, is_observed: bool) -> Result<Incoming, BlobError> {
        Incoming::create(self.next_incoming().1, self.observer.get().filter(|_| is_observed).cloned()).await
    }

    /// Appends a stream, up to a whole length of `limit_bytes`. After an error or a cancel, the length is that from
    /// before. A write can outlast a cancel, so only the same bytes may follow one.
    pub async fn append<E: std::error::Error + Send + Sync + 'static>(
        &self,
        incoming: &mut Incoming,
        pieces: impl Stream<Item = Result<Bytes, E>> + Unpin,
        limit_bytes: u64,
    ) -> Result<(), BlobError> {
        incoming.append(pieces, limit_bytes, |more, all| self.has_room(more, all)).await
    }

    /// Returns the digest of the content, and stores it durably if that is the expected one.
    pub async fn finish(
        &self,
        incoming: Incoming,
        expected: Digest,
        retained_until: SystemTime,
    ) -> Result<Digest, BlobError> {
        let digest = incoming.digest();
        if digest == expected {
            // A broken part of another length may have left bytes behind the end.
            incoming
                .file
                .set_len(incoming.length_bytes)
                .map_err(BlobError::failed("write", "incoming content"))?;
            self.settle(incoming.path.clone(), incoming.synced_bytes, digest, Some(retained_until)).await?;
            incoming.written.send_modify(|written| written.stored_as = Some(digest));
        }
        Ok(digest)
    }

    /// The start of a blob that an earlier download has left, if any.
    pub fn continue_download(&self, digest: Digest) -> Continued<'_> {
        let key = (0, digest);
        Continued { waiting: &self.downloads, key, incoming: self.downloads.take(&key) }
    }

    pub(crate) fn expire_unfinished(&self) {
        self.waiting.expire(MAX_UPLOAD_WAIT);
        self.downloads.expire(MAX_DOWNLOAD_WAIT);
    }

    /// The bytes of an upload in parts that have arrived.
    pub fn received_bytes(&self, key: &UploadKey) -> u64 {
        self.waiting.received_bytes(key)
    }

    /// Adds a part to an upload of `size_bytes`. A part that begins neither at 0 nor after the bytes that have
    /// arrived is ignored. With the last one, the blob is stored as by [`BlobStore::put_stream`].
    pub async fn put_part<E: std::error::Error + Send + Sync + 'static>(
        &self,
        key: UploadKey,
        (offset, size_bytes): (u64, u64),
        mut pieces: impl Stream<Item = Result<Bytes, E>> + Unpin,
        retained_until: SystemTime,
    ) -> Result<Received, BlobError> {
        let mut upload = Continued { waiting: &self.waiting, key, incoming: self.waiting.take(&key) };
        if offset == 0 {
            upload.incoming = Some(self.begin(true).await?);
        }
        let Some(incoming) = upload.incoming.as_mut().filter(|incoming| incoming.length_bytes == offset)
        else {
            // The sender reads the answer only after its last byte.
            while let Some(Ok(_)) = pieces.next().await {}
            return Ok(Received::Bytes(upload.incoming.as_ref().map_or(0, |incoming| incoming.length_bytes)));
        };
        self.append(incoming, pieces, size_bytes).await?;
        let received_bytes = incoming.length_bytes;
        if let Some(whole) = upload.incoming.take_if(|_| received_bytes == size_bytes) {
            let (digest, found) = (key.1, self.finish(whole, key.1, retained_until).await?);
            if found != digest {
                let what = "the upload".to_owned();
                return Err(BlobError::Mismatch {
                    what,
                    expected_bytes: size_bytes,
                    digest,
                    found_bytes: size_bytes,
                    found,
                });
            }
            return Ok(Received::Whole);
        }
        Ok(Received::Bytes(received_bytes))
    }

    /// Stores a file that the caller has hashed and that nobody writes any more; durable when this returns. The blob is
    /// another name of the file where the file system allows that, and a checked copy otherwise.
    pub async fn link_file(&self, path: &Path, digest: &Digest, size_bytes: u64) -> Result<(), BlobError> {
        if self.has(*digest, path).await && self.retain_until(digest, SystemTime::now()).await?.is_some() {
            self.note_reuse(*digest);
            return Ok(());
        }
        let (source, place) = (path.to_owned(), self.next_incoming().1);
        let linked = tokio::task::spawn_blocking(move || link_as_own(&source, place, size_bytes));
        match linked.await.ok().flatten() {
            // The task has chosen the file's time, which would be a promise here.
            Some(place) => self.settle(place, 0, *digest, Some(SystemTime::now())).await,
            None => self.put_file(path, digest, size_bytes).await,
        }
    }

    async fn look(&self, digest: &Digest) -> Option<(std::fs::Metadata, bool)> {
        let (path, watch, digest) = (self.path_of(digest), self.watch.clone(), *digest);
        tokio::task::spawn_blocking(move || watch.look(&path, &digest)).await.ok().flatten()
    }

    async fn has(&self, digest: Digest, source: &Path) -> bool {
        let path = self.path_of(&digest);
        let watch = self.watch.clone();
        let source = source.to_owned();
        tokio::task::spawn_blocking(move || watch.has(&path, &digest, &source)).await.unwrap_or(false)
    }

    /// Like [`BlobStore::verified_path`], but it reads a blob only if its stamp has changed since this process checked it.
    /// So it does not notice a later fault of the disk, and a caller that copies the blob hashes it meanwhile.
    pub async fn checked_path(&self, digest: &Digest) -> Result<PathBuf, BlobError> {
        let before = self.look(digest).await;
        if let Some((_, true)) = before {
            return Ok(self.path_of(digest));
        }
        let path = self.verified_path(digest).await?;
        before.iter().for_each(|(facts, _)| self.watch.checked.note(*digest, facts));
        Ok(path)
    }

    /// Gives a blob another name. It blocks the thread.
    pub fn link(&self, digest: &Digest, name: &Path) -> std::io::Result<()> {
        let path = self.path_of(digest);
        self.watch.restamp(&path, digest, || std::fs::hard_link(&path, name))
    }

    /// Removes a name that [`BlobStore::link`] has made. After any other removal, the next check reads the blob.
    pub fn unlink(&self, digest: &Digest, name: &Path) -> std::io::Result<()> {
        self.watch.restamp(&self.path_of(digest), digest, || std::fs::remove_file(name))
    }

    /// The blobs that reads have found damaged, and that were neither replaced nor removed since.
    pub fn damaged(&self) -> Vec<Digest> {
        self.watch.damage.digests().into_iter().filter(|digest| self.path_of(digest).exists()).collect()
    }

    /// The error of a blob that a read has found damaged, until the blob is stored again.
    pub fn damage(&self, digest: &Digest) -> Option<BlobError> {
        self.watch.damage.found(digest).map(|found| BlobError::Damaged { digest: *digest, found })
    }

    /// A blob's length; `None` if the blob is absent or known to be damaged.
    pub async fn size_bytes(&self, digest: &Digest) -> Result<Option<u64>, BlobError> {
        if self.damage(digest).is_some() {
            return Ok(None);
        }
        match self.store.head(&Location::from(relative(digest))).await {
            Ok(found) => Ok(Some(found.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(other) => Err(BlobError::failed("look for", format!("blob {digest}"))(other)),
        }
    }

    /// The path of a blob, after a check of its whole content.
    pub async fn verified_path(&self, digest: &Digest) -> Result<PathBuf, BlobError> {
        let (_, mut pieces) = self.reader(digest, 0).await?;
        while let Some(piece) = pieces.next().await {
            piece?;
        }
        Ok(self.path_of(digest))
    }

    /// Promises to keep a blob until a time. Returns its length, or `None` if the blob is absent. A concurrent sweep
    /// either removes the blob before this call, or keeps it.
    pub async fn retain_until(&self, digest: &Digest, until: SystemTime) -> Result<Option<u64>, BlobError> {
        let (path, watch, digest) = (self.path_of(digest), self.watch.clone(), *digest);
        let retained = tokio::task::spawn_blocking(move || watch.retain_until(&path, &digest, until)).await;
        let what = format!("blob {digest}");
        retained.map_err(BlobError::failed("look for", &what))?.map_err(BlobError::failed("look for", what))
    }

    /// Like [`BlobStore::retain_until`] for many blobs, in 1 change of threads. Returns the lengths of those it finds.
    pub async fn retain_all_until(
        self: Arc<Self>,
        digests: Vec<Digest>,
        until: SystemTime,
    ) -> Result<Vec<(Digest, u64)>, BlobError> {
        let retain = move || {
            let mut found = Vec::new();
            for digest in digests {
                let size_bytes = self.watch.retain_until(&self.path_of(&digest), &digest, until)?;
                found.extend(size_bytes.map(|size_bytes| (digest, size_bytes)));
            }
            std::io::Result::Ok(found)
        };
        let retained = tokio::task::spawn_blocking(retain).await;
        retained
            .map_err(BlobError::failed("look for", "blobs"))?
            .map_err(BlobError::failed("look for", "blobs"))
    }

    /// Moves a finished file into place, durably. Its first `synced_bytes` are on the disk already.
    async fn settle(
        &self,
        incoming: PathBuf,
        synced_bytes: u64,
        digest: Digest,
        retained_until: Option<SystemTime>,
    ) -> Result<(), BlobError> {
        let (path, directory, watch) = (self.path_of(&digest), self.directory.clone(), self.watch.clone());
        let settle = move || -> std::io::Result<()> {
            let file = File::open(&incoming)?;
            if let Some(until) = retained_until {
                file.set_modified(until)?;
            }
            write_back(&file, synced_bytes, &directory)?;
            file.sync_all()?;
            let folder = path.parent().unwrap_or(&directory);
            if !folder.is_dir() {
                std::fs::create_dir_all(folder)?;
            }
            watch.put_in_place(&incoming, &path, &digest, retained_until)?;
            // A rename between 2 names of one file leaves both.
            drop(std::fs::remove_file(&incoming));
            File::open(folder)?.sync_all()?;
            File::open(directory)?.sync_all()
        };
        let settled = tokio::task::spawn_blocking(settle).await;
        let what = format!("blob {digest}");
        settled.map_err(BlobError::failed("sync", &what))?.map_err(BlobError::failed("sync", what))
    }

    /// A whole blob of at most `limit_bytes`, verified.
    pub async fn get(&self, digest: &Digest, limit_bytes: u64) -> Result<Bytes, BlobError> {
        let (size_bytes, mut pieces) = self.reader(digest, 0).await?;
        if size_bytes > limit_bytes {
            return Err(BlobError::TooLarge { digest: *digest, size_bytes, limit_bytes });
        }
        let mut whole = Vec::with_capacity(usize::try_from(size_bytes).unwrap_or(0));
        while let Some(piece) = pieces.next().await {
            whole.extend_from_slice(&piece?);
        }
        Ok(whole.into())
    }

    /// A blob's length, and its content from `offset` on. The last piece comes only after the content has
    /// led to the digest. Otherwise the stream ends in [`BlobError::Damaged`].
    pub async fn reader(&self, digest: &Digest, offset: u64) -> Result<(u64, Pieces), BlobError> {
        verified(self.path_of(digest), *digest, offset, self.watch.clone()).await
    }

    /// A blob's length, and its content within a range. Only a range with the whole blob is verified.
    pub async fn range(&self, digest: &Digest, range: Range<u64>) -> Result<(u64, Pieces), BlobError> {
        self.damage(digest).map_or(Ok(()), Err)?;
        let (size_bytes, whole) = self.reader(digest, 0).await?;
        if range.start == 0 && range.end >= size_bytes {
            return Ok((size_bytes, whole));
        }
        let file = tokio::fs::File::open(self.path_of(digest)).await;
        let file = file.map_err(BlobError::failed("open", format!("blob {digest}")))?.into_std().await;
        Ok((size_bytes, read_range(Arc::new(file), range.start..range.end.min(size_bytes))))
    }

    /// The digests of blobs that are absent.
    pub async fn missing(&self, digests: &[Digest]) -> Result<Vec<Digest>, BlobError> {
        let mut missing = Vec::new();
        for digest in digests {
            if self.size_bytes(digest).await?.is_none() {
                missing.push(*digest);
            }
        }
        Ok(missing)
    }
}
