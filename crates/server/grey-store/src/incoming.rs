//! The transfer of another server's state. Its rows go into a separate file, which replaces the state's file when it is
//! complete. The file survives an interruption, and the next transfer continues after the last row.

use std::io::Read;
use std::sync::Arc;

use grey_replica::{FetchedSnapshot, ReplicaError, SnapshotLoader};
use redb::{ReadableTable, ReadableTableMetadata, TableDefinition};
use serde::{Deserialize, Serialize};

use crate::checkpoint::{MembershipFact, ROWS};
use crate::database::{File, contained, failure, open, sealed, unsealed};
use crate::snapshot::{SnapshotFacts, SnapshotPart, SnapshotReader};
use grey_disk::Disk;
use grey_disk::StoreError;

pub(crate) const INCOMING_FILE: &str = "state.incoming";
const ORIGIN: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("origin");
/// Bytes of rows in one transaction. An interrupted transfer continues after the last transaction.
const MAX_WRITTEN: usize = 8 * 1024 * 1024;
const ORIGIN_KEY: &str = "origin";

fn wrong(error: impl Into<redb::Error>) -> StoreError {
    failure(INCOMING_FILE, error)
}

/// The snapshot that the rows belong to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Origin {
    index: u64,
    term: u64,
    membership: MembershipFact,
    /// Number of rows of the snapshot.
    rows: u64,
}

/// The progress of a transfer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IncomingPosition {
    /// Index of the snapshot's last entry; 0 without any row.
    pub index: u64,
    /// Key of the last received row.
    pub after: Vec<u8>,
}

/// A state in transfer.
#[derive(Debug)]
pub struct Incoming {
    disk: Arc<dyn Disk>,
    database: File,
}

impl Incoming {
    /// Opens the file of an earlier transfer, or begins an empty one.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn open(disk: &Arc<dyn Disk>) -> Result<Incoming, StoreError> {
        let opened = contained(INCOMING_FILE, || open(disk.as_ref(), INCOMING_FILE));
        let database = match opened {
            Err(StoreError::Damaged { .. } | StoreError::Version { .. }) => {
                remove(disk)?;
                open(disk.as_ref(), INCOMING_FILE)?
            }
            opened => opened?,
        };
        Ok(Incoming { disk: disk.clone(), database })
    }

    fn origin(&self) -> Result<Option<Origin>, StoreError> {
        let transaction = self.database.begin_read()?;
        if transaction.list_tables().map_err(wrong)?.next().is_none() {
            return Ok(None);
        }
        let table = transaction.open_table(ORIGIN).map_err(wrong)?;
        let Some(stored) = table.get(ORIGIN_KEY).map_err(wrong)? else { return Ok(None) };
        let origin = unsealed(INCOMING_FILE, ORIGIN_KEY.as_bytes(), stored.value())?;
        Ok(postcard::from_bytes(&origin).ok())
    }

    /// The position where the transfer continues. A damaged file counts as empty.
    pub fn position(&self) -> IncomingPosition {
        let found = contained(INCOMING_FILE, || {
            let Some(origin) = self.origin()? else { return Ok(None) };
            let rows = self.database.begin_read()?.open_table(ROWS).map_err(wrong)?;
            let last = rows.last().map_err(wrong)?.map(|(key, _)| key.value().to_vec());
            Ok(last.map(|after| IncomingPosition { index: origin.index, after }))
        });
        found.ok().flatten().unwrap_or_default()
    }

    /// Begins the transfer of a snapshot with `rows` rows, or continues it if its first rows are present.
    fn begin(&mut self, facts: &SnapshotFacts, rows: u64) -> Result<(), StoreError> {
        let membership = facts.membership.clone();
        let origin = Origin { index: facts.index, term: facts.term, membership, rows };
        if contained(INCOMING_FILE, || self.origin()).is_ok_and(|found| found.as_ref() == Some(&origin)) {
            return Ok(());
        }
        self.database.close();
        remove(&self.disk)?;
        self.database = open(self.disk.as_ref(), INCOMING_FILE)?;
        contained(INCOMING_FILE, || {
            let transaction = self.database.begin_write()?;
            {
                transaction.open_table(ROWS).map_err(wrong)?;
                // Serialising to memory fails only for types without a known length, of which there are none here.
                let origin = postcard::to_vec(&origin).unwrap_or_default();
                let mut table = transaction.open_table(ORIGIN).map_err(wrong)?;
                let sealed = sealed(ORIGIN_KEY.as_bytes(), &origin);
                table.insert(ORIGIN_KEY, sealed.as_slice()).map_err(wrong)?;
            }
            self.database.commit(transaction)
        })
    }

    /// Writes received rows, and loads the state once all rows are present. Rows before an interruption stay for the
    /// next transfer.
    ///
    /// # Errors
    /// When the stream is interrupted or damaged, or the disk fails.
    pub fn receive<R: Read>(mut self, mut reader: SnapshotReader<R>) -> Result<FetchedSnapshot, StoreError> {
        let (mut count, mut rows, mut bytes) = (0, Vec::new(), 0);
        loop {
            let part = reader.next_part();
            if !matches!(part, Ok(Some(_))) || bytes >= MAX_WRITTEN {
                self.append(&rows)?;
                (rows, bytes) = (Vec::new(), 0);
            }
            match part? {
                None => return self.load(),
                Some(SnapshotPart::Header(header)) => count = header.try_into().map_or(0, u64::from_le_bytes),
                Some(SnapshotPart::Facts(facts)) => self.begin(&facts, count)?,
                Some(SnapshotPart::Row(key, value)) => {
                    bytes += key.len() + value.len();
                    rows.push((key, value));
                }
                // History has its own transfer.
                Some(_) => {}
            }
        }
    }

    fn append(&mut self, rows: &[(Vec<u8>, Vec<u8>)]) -> Result<(), StoreError> {
        contained(INCOMING_FILE, || {
            let transaction = self.database.begin_write()?;
            {
                let mut table = transaction.open_table(ROWS).map_err(wrong)?;
                for (key, value) in rows {
                    table.insert(key.as_slice(), sealed(key, value).as_slice()).map_err(wrong)?;
                }
            }
            self.database.commit(transaction)
        })
    }

    /// Loads the state. The file stays until it replaces the state's file, or until the next transfer begins. If the
    /// state is invalid, the file is removed, and the next transfer begins again.
    fn load(self) -> Result<FetchedSnapshot, StoreError> {
        let loaded = contained(INCOMING_FILE, || self.read());
        if loaded.is_err() {
            let Incoming { disk, database } = self;
            drop(database);
            remove(&disk)?;
        }
        loaded
    }

    fn read(&self) -> Result<FetchedSnapshot, StoreError> {
        let missing = |what: String| StoreError::damaged(INCOMING_FILE, "its rows", what);
        let origin = self.origin()?.ok_or_else(|| missing("nothing has come".to_owned()))?;
        let rows = self.database.begin_read()?.open_table(ROWS).map_err(wrong)?;
        let count = rows.len().map_err(wrong)?;
        if count != origin.rows {
            return Err(missing(format!("there are {count} of {}", origin.rows)));
        }
        let mut loader = SnapshotLoader::default();
        let no_state = |error: ReplicaError| missing(error.to_string());
        for row in rows.iter().map_err(wrong)? {
            let (key, value) = row.map_err(wrong)?;
            let value = unsealed(INCOMING_FILE, key.value(), value.value())?;
            loader.row(key.value(), &value).map_err(no_state)?;
        }
        let snapshot = loader.finish(origin.membership.into()).map_err(no_state)?;
        if snapshot.position() != (origin.index, origin.term) {
            let (index, _) = snapshot.position();
            return Err(missing(format!("they are of entry {index}, not {}", origin.index)));
        }
        Ok(snapshot)
    }
}

/// Opens a complete state before it replaces the state's file, and removes the transfer's table.
pub(crate) fn open_whole(disk: &dyn Disk) -> Result<File, StoreError> {
    let database = open(disk, INCOMING_FILE)?;
    let transaction = database.begin_write()?;
    transaction.delete_table(ORIGIN).map_err(wrong)?;
    database.commit(transaction)?;
    Ok(database)
}

fn remove(disk: &Arc<dyn Disk>) -> Result<(), StoreError> {
    disk.remove(INCOMING_FILE).map_err(|error| StoreError::io(INCOMING_FILE, "remove", error))
}
