//! The content that each tenant has uploaded. A blob is stored once for all tenants, under its digest. A tenant that
//! learns another tenant's digest could refer to that content, so tenants may refer only to their own uploads.
//!
//! This is the leader's list in memory. The state has most of it, too, from which a new leader learns it. Clients upload
//! forgotten content again, which costs time and discloses nothing.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, PoisonError};

use grey_core::{TenantId, limits};
use grey_proof::Digest;

use crate::auth::Scope;

/// The most digests of one tenant: the files of the longest list of items, and 65,536 more.
const DIGESTS_OF_ONE: usize = (limits::ARRAY_TASKS as usize) + 65_536;
/// The most digests of all tenants together; each takes about 120 bytes.
const DIGESTS: usize = 2 * DIGESTS_OF_ONE;

/// The uploads of one tenant.
#[derive(Default)]
struct Sent {
    by_digest: HashMap<Digest, u64>,
    by_use: BTreeMap<u64, Digest>,
    uses: u64,
}

impl Sent {
    fn use_now(&mut self, digest: Digest) {
        self.uses = self.uses.saturating_add(1);
        if let Some(before) = self.by_digest.insert(digest, self.uses) {
            self.by_use.remove(&before);
        }
        self.by_use.insert(self.uses, digest);
    }

    fn forget_oldest(&mut self) {
        if let Some((_, oldest)) = self.by_use.pop_first() {
            self.by_digest.remove(&oldest);
        }
    }
}

/// The uploads of each tenant. Above a limit, the least recently used digest is forgotten: one of the same tenant, or
/// one of the tenant with the most digests.
pub(crate) struct BlobAccess {
    most_of_one: usize,
    most: usize,
    tenants: Mutex<BTreeMap<TenantId, Sent>>,
}

impl Default for BlobAccess {
    fn default() -> BlobAccess {
        BlobAccess::bounded(DIGESTS_OF_ONE, DIGESTS)
    }
}

impl BlobAccess {
    fn bounded(most_of_one: usize, most: usize) -> BlobAccess {
        BlobAccess { most_of_one, most, tenants: Mutex::default() }
    }

    /// Records a complete upload by a principal of this scope.
    pub(crate) fn sent(&self, scope: Scope, digest: Digest) {
        let Scope::Only(tenant) = scope else { return };
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        let sent = tenants.entry(tenant).or_default();
        sent.use_now(digest);
        if sent.by_digest.len() > self.most_of_one {
            sent.forget_oldest();
        }
        let total: usize = tenants.values().map(|sent| sent.by_digest.len()).sum();
        if total > self.most
            && let Some(largest) = tenants.values_mut().max_by_key(|sent| sent.by_digest.len())
        {
            largest.forget_oldest();
        }
    }

    /// Whether a principal of this scope may refer to stored content. A tenant may refer to its own uploads, the scope
    /// of all tenants to everything.
    pub(crate) fn may_name(&self, scope: Scope, digest: &Digest) -> bool {
        let tenant = match scope {
            Scope::All => return true,
            Scope::Nothing => return false,
            Scope::Only(tenant) => tenant,
        };
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(sent) = tenants.get_mut(&tenant).filter(|sent| sent.by_digest.contains_key(digest)) else {
            return false;
        };
        sent.use_now(*digest);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(number: u64) -> Digest {
        Digest::of(&number.to_le_bytes())
    }

    #[test]
    fn blob_access_covers_own_uploads_or_all_for_cluster_scope() {
        let (claims, own, other) =
            (BlobAccess::default(), Scope::Only(TenantId(2)), Scope::Only(TenantId(3)));
        claims.sent(own, digest(1));
        claims.sent(Scope::All, digest(2));
        for (scope, first, second) in [
            (own, true, false),
            (other, false, false),
            (Scope::All, true, true),
            (Scope::Nothing, false, false),
        ] {
            let found = (claims.may_name(scope, &digest(1)), claims.may_name(scope, &digest(2)));
            assert_eq!(found, (first, second), "{scope:?}");
        }
    }

    #[test]
    fn blob_access_evicts_oldest_use_without_crowding_out_other_tenants() {
        let (own, other) = (Scope::Only(TenantId(2)), Scope::Only(TenantId(3)));
        let claims = BlobAccess::bounded(10, 12);
        claims.sent(other, digest(0));
        (0..10).for_each(|number| claims.sent(own, digest(number)));
        assert!(claims.may_name(own, &digest(0)), "used again");
        claims.sent(own, digest(10));
        assert!(!claims.may_name(own, &digest(1)), "it was the oldest");
        assert!(claims.may_name(own, &digest(0)) && claims.may_name(own, &digest(10)));
        // At the limit for all tenants, the tenant with more digests forgets one.
        claims.sent(other, digest(20));
        claims.sent(other, digest(21));
        assert!(!claims.may_name(own, &digest(2)) && claims.may_name(own, &digest(3)));
        assert!([0, 20, 21].iter().all(|number| claims.may_name(other, &digest(*number))));
    }
}
