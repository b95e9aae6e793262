//! Audit records have a history of their own, because they are kept for longer than records of jobs.

use std::io;
use std::sync::Arc;

use crate::history::RecordKind;
use grey_disk::{Disk, DiskFile};

/// The kind of audit records. Their first number is the number of the record.
pub const AUDIT_RECORDS: RecordKind = RecordKind(6);

/// Size at which a segment is sealed, in bytes. Whole segments are removed, so small ones leave earlier.
pub(crate) const SEGMENT_BYTES: u64 = 4 * 1024 * 1024;

const HISTORY: &str = "history";
const AUDIT: &str = "audit";

/// Whether a file belongs to the audit records.
pub(crate) fn is_file(name: &str) -> bool {
    AuditDisk::inner(name).is_some()
}

/// The files of a directory whose names begin with `audit`, as a history sees them: under names with `history`.
#[derive(Debug, Clone)]
pub(crate) struct AuditDisk(pub(crate) Arc<dyn Disk>);

impl AuditDisk {
    fn outer(name: &str) -> String {
        name.strip_prefix(HISTORY).map_or_else(|| name.to_owned(), |rest| format!("{AUDIT}{rest}"))
    }

    fn inner(name: &str) -> Option<String> {
        let rest = name.strip_prefix(AUDIT).filter(|rest| rest.starts_with(['-', '.']))?;
        Some(format!("{HISTORY}{rest}"))
    }
}

impl Disk for AuditDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.0.open(&AuditDisk::outer(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.list()?.iter().filter_map(|name| AuditDisk::inner(name)).collect())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(&AuditDisk::outer(name))
    }

    fn replace(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.replace(&AuditDisk::outer(from), &AuditDisk::outer(to))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.0.sync_names()
    }

    fn shown(&self, name: &str) -> String {
        AuditDisk::outer(name)
    }
}
