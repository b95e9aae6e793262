//! Changes the stored state of a stopped server, as a fault of its machine or of a new version would.

use std::path::Path;
use std::sync::Arc;

use grey_disk::DirectoryDisk;
use grey_replica::Checkpoint;
use grey_store::{Storage, StorageOptions};

/// The key of the row that has the state's position and, in its last bytes, its hash.
const POSITION: u8 = 9;

pub fn falsify(directory: &Path) {
    let disk = Arc::new(DirectoryDisk::open(directory).unwrap());
    let (mut storage, found) = Storage::open(disk, &StorageOptions::default()).unwrap();
    let (key, mut position) = found.rows.into_iter().find(|(key, _)| *key == [POSITION]).unwrap();
    *position.last_mut().unwrap() ^= 1;
    let checkpoint = Checkpoint {
        index: found.checkpoint_index,
        term: found.checkpoint_term,
        membership: found.membership,
        rows: vec![(key, Some(position))],
        ..Checkpoint::default()
    };
    storage.side.write_checkpoint(&checkpoint).unwrap();
}
