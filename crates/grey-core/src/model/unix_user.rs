//! The Unix users of tasks at the isolation level `full`.
//!
//! Grey takes its own ids from a range that no distribution and no container manager assigns, and divides it into blocks.
//! Users of single attempts count up from the start of a block, and those of tenants count down from its end. So a tenant
//! never inherits the files that some attempt has left in a mount.

use grey_proof::{Digest, DigestBuilder};
use serde::{Deserialize, Serialize};

use super::ids::TenantId;
use super::limits;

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
    pub(crate) fn is_ordinary(id: u32) -> bool {
        matches!(id, 1_000..61_184 | 65_536..FIRST_ID)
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
