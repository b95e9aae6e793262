//! Initial sync: a new server starts from another one's snapshot, because the log lacks the records of old jobs.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use grey_disk::Disk;
use grey_node::credentials::NodeCredentials;
use grey_node::error::NodeError;
use grey_node::files::write_new;
use grey_node::membership::ServerPlace;
use grey_node::node_client::Servers;
use grey_node::spawn::spawn_blocking;
use grey_store::{Restoring, SnapshotPart, SnapshotReader, StorageOptions};
use grey_wire::SnapshotRequest;
use tokio::sync::mpsc::Receiver;

/// Marks a directory whose initial sync is not complete: its data does not count.
const ENTERING_FILE: &str = "entering";
/// How long the initial sync is retried. After that, the server starts from the log alone.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// Pieces that wait for the reading thread.
const PIECES_WAITING: usize = 4;
/// Wait before the servers are tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Marks the initial sync as not complete, before the server has credentials.
pub fn note(directory: &Path) -> Result<(), NodeError> {
    write_new(directory, ENTERING_FILE, b"")
}

/// Fetches a snapshot from another server, if the initial sync is not complete.
pub async fn begin(
    disk: &Arc<dyn Disk>,
    credentials: &NodeCredentials,
    servers: &Servers,
) -> Result<(), NodeError> {
    if !is_entering(disk.as_ref())? {
        return Ok(());
    }
    let begun = Instant::now();
    let own = credentials.number();
    loop {
        for place in credentials.servers().into_iter().filter(|place| place.number != own) {
            // Data of a failed attempt must not mix with the new snapshot.
            clear(disk)?;
            let into = disk.clone();
            let all = SnapshotRequest::default();
            let outcome = read_from(servers, &place, all, move |reader| restore(&into, reader)).await;
            match outcome {
                Ok(index) => {
                    tracing::info!(
                        index,
                        server = place.number,
                        "initial sync from another server is complete"
                    );
                    return done(disk.as_ref());
                }
                Err(reason) => {
                    tracing::warn!(
                        server = place.number,
                        reason,
                        "initial sync from a server failed; trying the next one"
                    )
                }
            }
        }
        if begun.elapsed() >= SYNC_TIMEOUT {
            clear(disk)?;
            tracing::warn!("initial sync failed; this server may lack records of finished jobs");
            return done(disk.as_ref());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

pub fn is_entering(disk: &dyn Disk) -> Result<bool, NodeError> {
    let names = disk.list().map_err(NodeError::io("list", "the data directory"))?;
    Ok(names.iter().any(|name| name == ENTERING_FILE))
}

/// Removes the mark durably. If it came back after a power cut, the next start would delete acknowledged data.
fn done(disk: &dyn Disk) -> Result<(), NodeError> {
    let removed = disk.remove(ENTERING_FILE).and_then(|()| disk.sync_names());
    removed.map_err(NodeError::io("remove", ENTERING_FILE))
}

/// Removes log, state, history and tree.
fn clear(disk: &Arc<dyn Disk>) -> Result<(), NodeError> {
    grey_store::clear(disk.as_ref()).map_err(NodeError::from)
}

/// Fetches a snapshot from a server, and reads it on a blocking thread.
pub(super) async fn read_from<T: Send + 'static>(
    servers: &Servers,
    place: &ServerPlace,
    request: SnapshotRequest,
    read: impl FnOnce(SnapshotReader<Pieces>) -> Result<T, NodeError> + Send + 'static,
) -> Result<T, String> {
    let mut content = servers.snapshot(place, request).await.map_err(|error| error.to_string())?;
    let (sender, pieces) = tokio::sync::mpsc::channel(PIECES_WAITING);
    let reading = spawn_blocking(move || read(SnapshotReader::begin(Pieces { pieces, left: Bytes::new() })?));
    while let Some(piece) = content.next().await {
        // The reader has failed. Its error is returned below.
        if sender.send(piece).await.is_err() {
            break;
        }
    }
    drop(sender);
    let outcome = reading.await.map_err(|error| error.to_string())?;
    outcome.map_err(|error| error.to_string())
}

/// Restores a snapshot. Returns the index of its last entry.
fn restore(disk: &Arc<dyn Disk>, mut reader: SnapshotReader<Pieces>) -> Result<u64, NodeError> {
    let mut restoring: Option<(Restoring, u64)> = None;
    while let Some(part) = reader.next_part()? {
        match (&mut restoring, part) {
            (None, SnapshotPart::Facts(facts)) => {
                let index = facts.index;
                restoring = Some((Restoring::begin(disk, &StorageOptions::default(), facts)?, index));
            }
            (Some((restoring, _)), part) => drop(restoring.take(&part)?),
            (None, _) => {}
        }
    }
    match restoring {
        Some((restoring, index)) => restoring.finish().map(|()| index).map_err(NodeError::from),
        None => Err(NodeError::Config("the snapshot that the server sent has no header".to_owned())),
    }
}

/// Received pieces, for a blocking reader.
pub(super) struct Pieces {
    pieces: Receiver<io::Result<Bytes>>,
    left: Bytes,
}

impl Read for Pieces {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.left.is_empty() {
            match self.pieces.blocking_recv() {
                Some(piece) => self.left = piece?,
                None => return Ok(0),
            }
        }
        let taken = self.left.split_to(self.left.len().min(out.len()));
        if let Some(place) = out.get_mut(..taken.len()) {
            place.copy_from_slice(&taken);
        }
        Ok(taken.len())
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use grey_disk::DiskFile;

    use super::*;

    /// Names of files: the present ones, and those that survive a power cut.
    #[derive(Debug, Default)]
    struct Names {
        present: Mutex<Vec<String>>,
        durable: Mutex<Vec<String>>,
    }

    impl Names {
        fn lose_power(&self) {
            *self.present.lock() = self.durable.lock().clone();
        }
    }

    impl Disk for Names {
        fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
            Err(io::Error::other(format!("{name} has no content")))
        }

        fn list(&self) -> io::Result<Vec<String>> {
            Ok(self.present.lock().clone())
        }

        fn remove(&self, name: &str) -> io::Result<()> {
            self.present.lock().retain(|present| present != name);
            Ok(())
        }

        fn replace(&self, from: &str, _to: &str) -> io::Result<()> {
            Err(io::Error::other(format!("{from} is not renamed")))
        }

        fn sync_names(&self) -> io::Result<()> {
            *self.durable.lock() = self.present.lock().clone();
            Ok(())
        }
    }

    #[test]
    fn end_of_initial_sync_survives_power_loss() {
        let disk = Names::default();
        disk.present.lock().extend([ENTERING_FILE, "log.redb"].map(str::to_owned));
        disk.sync_names().unwrap();
        assert!(is_entering(&disk).unwrap());
        done(&disk).unwrap();
        disk.lose_power();
        assert!(!is_entering(&disk).unwrap());
        assert_eq!(disk.list().unwrap(), ["log.redb"]);
    }

    #[test]
    fn initial_sync_mark_is_visible_to_directory_disk() {
        let directory = tempfile::tempdir().unwrap();
        let disk = grey_disk::DirectoryDisk::open(directory.path()).unwrap();
        assert!(!is_entering(&disk).unwrap());
        note(directory.path()).unwrap();
        assert!(is_entering(&disk).unwrap());
        done(&disk).unwrap();
        assert!(!is_entering(&disk).unwrap());
    }
}
