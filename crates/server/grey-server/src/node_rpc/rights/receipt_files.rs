//! The receipts on this server's disk: for each worker a file that grows, and the one before it. A worker that uploads
//! many blobs pushes out only its own receipts. All methods block the thread.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use grey_proof::Digest;
use parking_lot::Mutex;

const RECEIPT_BYTES: u64 = 32;
/// A full file has more receipts than the largest directory has files.
const MAX_FILE_BYTES: u64 = RECEIPT_BYTES << 20;
/// A search reads from the end in such steps, because a report names recent uploads.
const READ_BYTES: u64 = 16 << 10;
/// The interval between searches for the files of workers that have left, and the age from which those are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);

pub(super) struct ReceiptFiles {
    directory: PathBuf,
    /// The time of the last sweep. It is locked during each change.
    swept: Mutex<Option<Instant>>,
}

/// The length of a file without a receipt that a crash has cut.
fn whole_bytes(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.len() / RECEIPT_BYTES * RECEIPT_BYTES)
}

impl ReceiptFiles {
    pub(super) fn new(directory: PathBuf) -> ReceiptFiles {
        ReceiptFiles { directory, swept: Mutex::default() }
    }

    fn paths(&self, worker: Digest) -> [PathBuf; 2] {
        ["new", "old"].map(|age| self.directory.join(format!("{worker}.{age}")))
    }

    /// Stores receipts durably.
    pub(super) fn add(
        &self,
        worker: Digest,
        receipts: &[[u8; RECEIPT_BYTES as usize]],
        is_member: impl Fn(&Digest) -> bool,
    ) -> io::Result<()> {
        let mut swept = self.swept.lock();
        if swept.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL) {
            fs::create_dir_all(&self.directory)?;
            File::open(self.directory.join(".."))?.sync_all()?;
            *swept = Some(Instant::now());
            self.sweep(is_member)?;
        }
        let [new, old] = self.paths(worker);
        if new.metadata().is_ok_and(|file| file.len() >= MAX_FILE_BYTES) {
            fs::rename(&new, old)?;
        }
        let file = File::options().create(true).write(true).truncate(false).open(new)?;
        let end = whole_bytes(&file)?;
        if end == 0 {
            File::open(&self.directory)?.sync_all()?;
        }
        file.write_all_at(receipts.as_flattened(), end)?;
        drop(swept);
        file.sync_data()
    }

    fn sweep(&self, is_member: impl Fn(&Digest) -> bool) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            let worker: Option<Digest> = path.file_stem().and_then(|name| name.to_str()?.parse().ok());
            // A server that lags does not know a new worker yet.
            if worker.is_some_and(|worker| !is_member(&worker))
                && path.metadata()?.modified()?.elapsed().is_ok_and(|age| age >= SWEEP_INTERVAL)
            {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Those of the receipts that are not here.
    pub(super) fn missing(
        &self,
        worker: Digest,
        mut wanted: BTreeSet<Digest>,
    ) -> io::Result<BTreeSet<Digest>> {
        for path in self.paths(worker) {
            if wanted.is_empty() {
                break;
            }
            let file = match File::open(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            let mut end = whole_bytes(&file)?;
            while end > 0 && !wanted.is_empty() {
                let mut bytes = vec![0; end.min(READ_BYTES) as usize];
                end -= bytes.len() as u64;
                file.read_exact_at(&mut bytes, end)?;
                for receipt in bytes.as_chunks().0 {
                    wanted.remove(&Digest(*receipt));
                }
            }
        }
        Ok(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_survive_a_torn_write_and_a_full_file_and_leave_with_their_worker() {
        let directory = tempfile::tempdir().unwrap();
        let open = || ReceiptFiles::new(directory.path().join("receipts"));
        let [worker, other, first, second, third] = [1, 2, 3, 4, 5].map(|byte| Digest([byte; 32]));
        let has = |worker, receipt| open().missing(worker, [receipt].into()).unwrap().is_empty();
        let file = |age: usize| File::options().write(true).open(&open().paths(worker)[age]).unwrap();
        open().add(worker, &[first.0], |_| false).unwrap();
        file(0).set_len(READ_BYTES + 7).unwrap();
        open().add(worker, &[second.0], |_| false).unwrap();
        assert!(has(worker, first) && has(worker, second) && !has(worker, third) && !has(other, first));
        file(0).set_len(MAX_FILE_BYTES).unwrap();
        open().add(worker, &[third.0], |_| true).unwrap();
        assert_eq!(file(0).metadata().unwrap().len(), RECEIPT_BYTES);
        (0..2).for_each(|age| file(age).set_modified(std::time::UNIX_EPOCH).unwrap());
        open().add(other, &[first.0], |_| true).unwrap();
        assert!(has(worker, first) && has(worker, third));
        open().add(other, &[first.0], |node| *node == other).unwrap();
        assert!(!has(worker, first) && !has(worker, third) && has(other, first));
    }
}
