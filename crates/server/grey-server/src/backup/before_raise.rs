//! The copy of a cluster's data from before its feature level rises by itself. It is the only way back.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use grey_io::atomic_file::sync_directory;
use grey_node::clock::wall_ms;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::folder::{BackupDirectory, FileSource, Piece};
use super::{BackupError, ClusterSnapshots, PIECES_WAITING};

/// The name of the backup in the folder of a server.
const BACKUP_FILE: &str = "cluster.snapshot";

/// Makes the folder for a copy in a data directory, and has `fill` write into it. The folder appears only when it is
/// complete, and replaces an earlier one of the same level.
pub fn keep_copy_of_level(
    data_dir: &Path,
    in_force: u16,
    fill: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<PathBuf> {
    // The level rises in steps, and a crash can end them halfway. With the last level in its name, the copy of the next
    // start would replace the only one that the earlier version can open.
    let copy = data_dir.join(format!("before-level-{}", in_force + 1));
    let part = copy.with_extension("part");
    let write = || {
        remove(&part)?;
        DirBuilder::new().mode(0o700).create(&part)?;
        fill(&part)?;
        sync_directory(&part)?;
        remove(&copy)?;
        fs::rename(&part, &copy)?;
        sync_directory(data_dir)
    };
    if let Err(error) = write() {
        // The disk is probably full, and the cluster needs the space.
        drop(remove(&part));
        return Err(io::Error::new(error.kind(), format!("{}: {error}", part.display())));
    }
    Ok(copy)
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Writes an incremental backup into the data directory of a server, reads it back, and returns its path.
pub(crate) async fn save_before_raise(
    snapshots: &ClusterSnapshots,
    data_dir: &Path,
    floor_bytes: u64,
    in_force: u16,
) -> Result<PathBuf, BackupError> {
    let control = &snapshots.prover.control;
    control.wait_for_missing_history().await?;
    let index = control.read_linearizable(|replica| replica.state().applied_index()).await?;
    let data_dir = data_dir.to_path_buf();
    let directory = BackupDirectory::new(
        data_dir.clone(),
        snapshots.prover.signing.cluster,
        snapshots.server,
        data_dir.clone(),
        floor_bytes,
    );
    let mut snapshot = snapshots.stream_beside(index, Some(directory.files_name())).await?;
    let source =
        FileSource { blobs: snapshots.blobs.clone(), runtime: Handle::current(), takes_no_space: true };
    let (sender, mut pieces) = mpsc::channel(PIECES_WAITING);
    let writing = tokio::task::spawn_blocking(move || {
        keep_copy_of_level(&data_dir, in_force, |folder| {
            let written =
                directory.at(folder).write(wall_ms(), &mut pieces, Some(&source), &AtomicU64::new(0));
            let backup = written.map_err(io::Error::other)?.backup;
            // Waiting brings no lost file back, and the raise removes none.
            if !backup.is_complete && !source.blobs.is_disk_a_cache() {
                tracing::warn!(
                    "the copy from before the raise lacks files or records that this server cannot get"
                );
            }
            fs::rename(folder.join(backup.name), folder.join(BACKUP_FILE))
        })
    });
    while let Some(bytes) = snapshot.recv().await {
        // Without the last piece, the thread removes what it has written.
        let bytes = bytes.map_err(|error| BackupError::BrokenOff(error.to_string()))?;
        if sender.send(Piece::Bytes(bytes)).await.is_err() {
            break;
        }
    }
    // A thread that takes no more pieces has failed, and returns its error.
    drop(sender.send(Piece::End).await);
    let written = writing.await.map_err(|_| BackupError::ThreadEnded)?;
    let folder = written.map_err(BackupError::Folder)?;
    Ok(folder.join(BACKUP_FILE))
}
