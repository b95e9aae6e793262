//! The large uploads of other nodes between their calls. Only its sender can see or continue an upload, and the bytes of
//! a worker's upload count against its allowance while they wait.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use grey_blob::{BlobStore, Incoming};
use grey_core::BlobReference;
use grey_node::spawn::spawn_future;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OnceCell, watch};

use super::allowance::Transfer;

/// The most uploads of one sender that wait for a call.
const MAX_WAITING: usize = 256;
/// The longest wait for the next call, and the same while the disk lacks room.
const MAX_WAIT: Duration = Duration::from_secs(3_600);
const MAX_WAIT_ON_FULL_DISK: Duration = Duration::from_secs(10);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Uploader {
    Server(u64),
    Worker(Digest),
}

pub(crate) enum Arrived {
    Start(Box<Incoming>, Option<Transfer>),
    /// The answer can get lost, too. The cell has the number of servers with the blob, once it is durable.
    Whole(BlobReference, Arc<OnceCell<u32>>),
}

impl Arrived {
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Arrived::Start(incoming, _) => incoming.length_bytes(),
            Arrived::Whole(blob, _) => blob.size_bytes,
        }
    }
}

#[derive(Default)]
pub(crate) struct OpenUpload {
    /// A call holds the lock while it receives.
    pub(crate) arrived: tokio::sync::Mutex<Option<Arrived>>,
    /// Changes with each call. The one before then ends, because its sender has noticed a break first.
    pub(crate) calls: watch::Sender<()>,
}

struct Entry {
    upload: Arc<OpenUpload>,
    used_at: Instant,
}

impl Entry {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.upload) > 1
    }

    fn has_file(&self) -> bool {
        self.upload.arrived.try_lock().is_ok_and(|arrived| matches!(*arrived, Some(Arrived::Start(..))))
    }
}

type Table = BTreeMap<Uploader, BTreeMap<u64, Entry>>;

#[derive(Default)]
pub(crate) struct OpenUploads(Mutex<Table>);

impl OpenUploads {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }

    /// The upload with a number. One with the number 0 ends with its call.
    pub(crate) fn open(
        self: &Arc<Self>,
        sender: Uploader,
        number: u64,
        disk: &Arc<BlobStore>,
    ) -> Arc<OpenUpload> {
        if number == 0 {
            return Arc::default();
        }
        let mut table = self.table();
        if table.is_empty() {
            spawn_future(expire_until_empty(Arc::downgrade(self), disk.clone()));
        }
        let own = table.entry(sender).or_default();
        let upload = own.remove(&number).map(|entry| entry.upload).unwrap_or_default();
        own.insert(number, Entry { upload: upload.clone(), used_at: Instant::now() });
        let waiting = own.iter().filter(|(_, entry)| !entry.is_in_use());
        let mut waiting: Vec<_> =
            waiting.map(|(number, entry)| (entry.has_file(), entry.used_at, *number)).collect();
        waiting.sort_unstable();
        for (.., number) in waiting.iter().rev().skip(MAX_WAITING - 1) {
            own.remove(number);
        }
        upload
    }

    /// Frees the allowance that a worker's waiting uploads hold. Their attempts may have ended.
    pub(crate) fn drop_waiting(&self, sender: Uploader) {
        if let Some(own) = self.table().get_mut(&sender) {
            own.retain(|_, entry| entry.is_in_use() || !entry.has_file());
        }
    }

    /// Returns whether any upload is left.
    fn expire(&self, max_wait: Duration) -> bool {
        let mut table = self.table();
        table.retain(|_, own| {
            own.values_mut()
                .filter(|entry| entry.is_in_use())
                .for_each(|entry| entry.used_at = Instant::now());
            own.retain(|_, entry| entry.is_in_use() || entry.used_at.elapsed() < max_wait);
            !own.is_empty()
        });
        !table.is_empty()
    }
}

async fn expire_until_empty(uploads: Weak<OpenUploads>, disk: Arc<BlobStore>) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let max_wait = if disk.holds_back() { MAX_WAIT_ON_FULL_DISK } else { MAX_WAIT };
        if !uploads.upgrade().is_some_and(|uploads| uploads.expire(max_wait)) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiting_uploads_are_private_bounded_for_each_sender_and_expire() {
        let directory = tempfile::tempdir().unwrap();
        let (disk, uploads) =
            (Arc::new(BlobStore::open(directory.path()).unwrap()), Arc::<OpenUploads>::default());
        let files = || std::fs::read_dir(directory.path().join("incoming")).unwrap().count();
        let [modest, greedy] = [b"a", b"b"].map(|name| Uploader::Worker(Digest::of(name)));
        for (sender, number) in [(modest, 1)].into_iter().chain((1..300).map(|number| (greedy, number))) {
            let start = Arrived::Start(Box::new(disk.begin(false).await.unwrap()), None);
            assert!(uploads.open(sender, number, &disk).arrived.lock().await.replace(start).is_none());
        }
        assert!(uploads.expire(MAX_WAIT));
        assert_eq!(files(), 1 + MAX_WAITING);
        uploads.drop_waiting(greedy);
        assert_eq!(files(), 1);
        let in_use = uploads.open(modest, 1, &disk);
        assert!(uploads.expire(Duration::ZERO) && in_use.arrived.lock().await.is_some());
        drop(in_use);
        assert!(!uploads.expire(Duration::ZERO) && files() == 0);
    }
}
