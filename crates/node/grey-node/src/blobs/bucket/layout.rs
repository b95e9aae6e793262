//! The names of objects. Each sender has a copy of its own, so that nobody can overwrite the content of another.
//!
//! ```text
//! parts/DIGEST/SENDER.SIZE.NUMBER   8 MiB of a copy
//! copies/DIGEST/SENDER.SIZE         empty; written last, it says that the copy is whole
//! checks/RANDOM                     exists while a server checks the store
//! ```

use core::fmt;

use grey_core::{BlobReference, TaskId, TenantId};
use grey_proof::Digest;
use object_store::path::Path;

/// The size of a part. A broken transfer repeats only one, and no object is too large for a single request.
pub(crate) const PART_BYTES: u64 = 8 << 20;

pub(super) const CHECKS: &str = "checks";
pub(super) const COPIES: &str = "copies";
pub(super) const PARTS: &str = "parts";

/// The origin of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sender {
    Tenant(TenantId),
    Operator,
    Server,
    /// A worker, by the first bytes of its id, with an output of this task.
    Task(TaskId, u64),
}

impl fmt::Display for Sender {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Sender::Tenant(tenant) => write!(formatter, "tenant-{}", tenant.0),
            Sender::Operator => formatter.write_str("operator"),
            Sender::Server => formatter.write_str("server"),
            Sender::Task(task, worker) => write!(formatter, "task-{}-{worker:016x}", task.0),
        }
    }
}

impl Sender {
    fn parse(text: &str) -> Option<Sender> {
        Some(match text.split('-').collect::<Vec<_>>()[..] {
            ["tenant", tenant] => Sender::Tenant(TenantId(tenant.parse().ok()?)),
            ["operator"] => Sender::Operator,
            ["server"] => Sender::Server,
            ["task", task, worker] => {
                Sender::Task(TaskId(task.parse().ok()?), u64::from_str_radix(worker, 16).ok()?)
            }
            _ => return None,
        })
    }
}

/// One sender's copy of a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlobCopy {
    pub digest: Digest,
    pub sender: Sender,
    pub size_bytes: u64,
}

/// The number of parts of a blob.
pub(crate) fn part_count(size_bytes: u64) -> u64 {
    size_bytes.div_ceil(PART_BYTES)
}

/// The length of one of them.
pub(crate) fn part_bytes(size_bytes: u64, number: u64) -> u64 {
    size_bytes.saturating_sub(number.saturating_mul(PART_BYTES)).min(PART_BYTES)
}

impl BlobCopy {
    pub fn of(blob: BlobReference, sender: Sender) -> BlobCopy {
        BlobCopy { digest: blob.digest, sender, size_bytes: blob.size_bytes }
    }

    /// Its name among the copies of the blob.
    pub fn name(&self) -> String {
        format!("{}.{}", self.sender, self.size_bytes)
    }

    /// The inverse of [`BlobCopy::name`].
    pub fn named(digest: Digest, name: &str) -> Option<BlobCopy> {
        let (sender, size_bytes) = name.split_once('.')?;
        let copy = BlobCopy { digest, sender: Sender::parse(sender)?, size_bytes: size_bytes.parse().ok()? };
        (copy.name() == name).then_some(copy)
    }

    pub(super) fn mark(&self, root: &Path) -> Path {
        root.clone().join(COPIES).join(self.digest.to_string()).join(self.name())
    }

    pub(super) fn part(&self, root: &Path, number: u64) -> Path {
        root.clone().join(PARTS).join(self.digest.to_string()).join(format!("{}.{number}", self.name()))
    }

    /// The copy to which a mark or a part belongs; `None` for an object that Grey has not written.
    pub(super) fn of_object(path: &Path) -> Option<BlobCopy> {
        let mut names = path.as_ref().rsplit('/');
        let (name, digest) = (names.next()?, names.next()?.parse().ok()?);
        BlobCopy::named(digest, if names.next()? == PARTS { name.rsplit_once('.')?.0 } else { name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_is_read_back_from_the_names_of_its_objects_and_from_no_other_name() {
        let (root, digest) = (Path::from("grey/0123"), Digest::of(b"content"));
        for sender in
            [Sender::Tenant(TenantId(7)), Sender::Operator, Sender::Server, Sender::Task(TaskId(9), 255)]
        {
            let copy = BlobCopy { digest, sender, size_bytes: 12 };
            assert_eq!(
                [copy.mark(&root), copy.part(&root, 3)].each_ref().map(BlobCopy::of_object),
                [Some(copy); 2]
            );
        }
        for name in ["server", "server.+1", "tenant-07.1", "guest.1", "server.1.2", "../server.1"] {
            assert_eq!(BlobCopy::named(digest, name), None, "{name}");
        }
    }
}
