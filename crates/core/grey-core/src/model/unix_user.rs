//! The Unix users of tasks: those of mapped people, and Grey's own at the isolation level `full`.
//!
//! Grey takes its own ids from a range that no distribution and no container manager assigns, and divides it into blocks.
//! Users of single attempts count up from the start of a block, and those of tenants count down from its end. So a tenant
//! never inherits the files that some attempt has left in a mount.

use core::fmt;

use grey_proof::{Digest, DigestBuilder};
use serde::{Deserialize, Serialize};

use super::ids::TenantId;
use super::limits;
use super::rejection::{Rejection, refuse};

const FIRST_ID: u32 = 0x7000_0000;
const BLOCK_IDS: u32 = 16_384;
const BLOCKS: u32 = (0x8000_0000 - FIRST_ID) / BLOCK_IDS;
/// The blocks above belong to systemd's range for the files of container images.
const TENANT_BLOCKS: u32 = (0x7ffe_0000 - FIRST_ID) / BLOCK_IDS;

/// The number of ids at the start of a block that no tenant gets.
pub const ATTEMPT_USERS: u32 = 6_384;
const _: () = assert!(ATTEMPT_USERS as usize + limits::TENANTS <= BLOCK_IDS as usize);

/// The user and the only group of a task's processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnixUser {
    pub uid: u32,
    pub gid: u32,
}

/// The Unix account of the person who has submitted a task. The worker's user database has to agree with both parts, and
/// gives the groups and the home directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunAs {
    pub name: String,
    pub uid: u32,
}

impl RunAs {
    /// Refuses the users of the system and of Grey, and names that no user database has.
    pub fn check(&self) -> Result<(), Rejection> {
        // Directory services have names such as `ada@lab.example` and `LAB\ada`.
        let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-@\\$".contains(&byte);
        if self.name.len() > limits::NAME_BYTES {
            return refuse("user", "is too long", limits::NAME_BYTES as u64);
        }
        if self.name.is_empty() || self.name.starts_with(['-', '.']) || !self.name.bytes().all(is_usual) {
            return refuse("user", "is not the name of a Unix user; write it as `id -un` prints it", 0);
        }
        if self.name == "root" {
            return refuse(
                "user",
                "is root, but tasks must not run as root; choose the person's own user",
                0,
            );
        }
        UnixUser::check_ordinary("uid", self.uid)
    }

    /// Its form in statements, execution keys and manifests. These are signed, so it never changes.
    pub fn as_variable(&self) -> String {
        format!("{}:{}", self.name, self.uid)
    }
}

impl fmt::Display for RunAs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} (uid {})", self.name, self.uid)
    }
}

fn block_start(seed: &Digest, blocks: u32) -> u32 {
    let number = seed.0.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    FIRST_ID + number % blocks * BLOCK_IDS
}

impl UnixUser {
    /// A user whose group has the same number.
    pub fn with_own_group(id: u32) -> UnixUser {
        UnixUser { uid: id, gid: id }
    }

    /// The first of [`ATTEMPT_USERS`] ids for the attempts of a worker.
    pub fn first_of_attempts(worker: &Digest) -> u32 {
        block_start(worker, BLOCKS)
    }

    /// The id that a tenant has unless an operator chooses one. Files carry it, so this rule never changes.
    ///
    /// The tenant's number makes it unique in its cluster. The block keeps apart clusters that share a file system, and
    /// tenants that got the same number before and after the restore of a backup.
    pub(crate) fn automatic_id(cluster: &Digest, tenant: TenantId, name: &str) -> u32 {
        let mut seed = DigestBuilder::domain("grey/unix-user");
        seed.field(&cluster.0);
        seed.field(name.as_bytes());
        block_start(&seed.finish(), TENANT_BLOCKS) + BLOCK_IDS.saturating_sub(tenant.0)
    }

    /// Whether an id belongs neither to the system nor to Grey. The gap has systemd's dynamic users and `nobody`.
    pub fn is_ordinary(id: u32) -> bool {
        matches!(id, 1_000..61_184 | 65_536..FIRST_ID)
    }

    pub(crate) fn check_ordinary(field: &str, id: u32) -> Result<(), Rejection> {
        if Self::is_ordinary(id) {
            return Ok(());
        }
        let problem = format!(
            "is {id}, which belongs to the system or to Grey; choose from 1000 to 61183, or from 65536 to 1879048191"
        );
        refuse(field, &problem, 0)
    }

    /// Whether neither id is one of the system. A worker runs a task under no other user, whatever it is sent.
    pub fn is_unprivileged(self) -> bool {
        [self.uid, self.gid].iter().all(|id| Self::is_ordinary(*id) || (FIRST_ID..0x8000_0000).contains(id))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn automatic_ids_are_distinct_and_never_those_of_attempts() {
        let id = |number: u32| UnixUser::automatic_id(&Digest::ZERO, TenantId(number), &number.to_string());
        let ids: BTreeSet<u32> = (1..).take(limits::TENANTS).map(id).collect();
        assert_eq!(ids.len(), limits::TENANTS);
        assert!(ids.iter().all(|id| id % BLOCK_IDS >= ATTEMPT_USERS && !UnixUser::is_ordinary(*id)));
        assert!(ids.iter().all(|id| UnixUser::with_own_group(*id).is_unprivileged()));
        assert_eq!(id(1), 1_893_515_263, "files on disks have this owner");
    }
}
