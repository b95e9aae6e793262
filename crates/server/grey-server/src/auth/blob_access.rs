//! The content that each tenant has uploaded or produced. A blob is stored once for all tenants, under its digest. A
//! tenant that learns another tenant's digest could refer to that content, so tenants may refer only to their own.
//!
//! This is the leader's list in memory. The state has most of it, too, from which a new leader learns it. Clients upload
//! forgotten content again, which costs time and discloses nothing.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use grey_core::{JobId, TenantId, limits};
use grey_node::membership::Role;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{RwLock, watch};

use crate::auth::Scope;

/// The most digests of one tenant: the files of the longest list of items, and 65,536 more.
const DIGESTS_OF_ONE: usize = (limits::ARRAY_TASKS as usize) + 65_536;
/// The most digests of all tenants together; each takes about 170 bytes.
const DIGESTS: usize = 2 * DIGESTS_OF_ONE;
/// Stands for the principals of the whole cluster. No tenant has this number.
pub const OPERATORS: TenantId = TenantId(0);

/// The leader's knowledge of a tenant's blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    pub size_bytes: u64,
    /// The time from which its retention counts: wall clock, milliseconds since 1970.
    pub since_ms: u64,
    /// The job whose charge contains the blob.
    pub payer: Option<JobId>,
    pub basis: Basis,
}

/// The form in which the state has a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    Row,
    /// Only its size, in the tenant's pool of uploads.
    Pool,
    /// Not at all.
    Memory,
    /// As a discarded blob, which not even [`OPERATORS`] may name.
    Discarded,
}

/// The claims of one tenant.
#[derive(Default)]
struct Sent {
    by_digest: HashMap<Digest, (u64, Claim)>,
    by_use: BTreeMap<u64, Digest>,
    uses: u64,
}

impl Sent {
    fn use_now(&mut self, digest: Digest, claim: Claim) {
        self.uses = self.uses.saturating_add(1);
        if let Some((before, _)) = self.by_digest.insert(digest, (self.uses, claim)) {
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

/// A tenant, and the id of one of its uploads.
type LockKey = (TenantId, Option<Digest>);

/// The claims of each tenant. Above a limit, the least recently used digest is forgotten: one of the same tenant, or
/// one of the tenant with the most digests.
pub struct BlobAccess {
    most_of_one: usize,
    most: usize,
    tenants: Mutex<BTreeMap<TenantId, Sent>>,
    role: Mutex<Option<watch::Receiver<Role>>>,
    locks: Mutex<BTreeMap<LockKey, Weak<RwLock<()>>>>,
}

impl Default for BlobAccess {
    fn default() -> BlobAccess {
        BlobAccess::bounded(DIGESTS_OF_ONE, DIGESTS)
    }
}

impl BlobAccess {
    fn bounded(most_of_one: usize, most: usize) -> BlobAccess {
        BlobAccess {
            most_of_one,
            most,
            tenants: Mutex::default(),
            role: Mutex::default(),
            locks: Mutex::default(),
        }
    }

    fn tenants(&self) -> MutexGuard<'_, BTreeMap<TenantId, Sent>> {
        self.tenants.lock()
    }

    /// Forgets everything if the server's role has changed since the last call: another leader may have deleted jobs.
    pub fn follow(&self, role: &watch::Receiver<Role>) {
        let mut seen = self.role.lock();
        if seen.get_or_insert_with(|| role.clone()).borrow_and_update().has_changed() {
            self.tenants().clear();
        }
    }

    /// The lock of an upload; without one, that of the tenant's claims.
    pub fn lock(&self, tenant: TenantId, upload: Option<Digest>) -> Arc<RwLock<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&(tenant, upload)).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert((tenant, upload), Arc::downgrade(&lock));
        lock
    }

    pub fn set(&self, tenant: TenantId, digest: Digest, claim: Claim) {
        let mut tenants = self.tenants();
        let sent = tenants.entry(tenant).or_default();
        sent.use_now(digest, claim);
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

    /// A claim, which counts as used.
    pub fn get(&self, tenant: TenantId, digest: &Digest) -> Option<Claim> {
        let mut tenants = self.tenants();
        let sent = tenants.get_mut(&tenant)?;
        let (_, claim) = *sent.by_digest.get(digest)?;
        sent.use_now(*digest, claim);
        Some(claim)
    }

    /// Whether a blob is an upload that has no row in the state: that of an operator, or one in a tenant's pool.
    pub(crate) fn is_upload_without_row(&self, digest: &Digest) -> bool {
        let tenants = self.tenants();
        let mut claims = tenants.values().filter_map(|sent| sent.by_digest.get(digest));
        claims.any(|(_, claim)| claim.payer.is_none() && matches!(claim.basis, Basis::Pool | Basis::Memory))
    }

    /// Takes a blob out of the pool, at most once. Returns the time of its upload and its size.
    pub(crate) fn unpool(&self, tenant: TenantId, digest: &Digest) -> Option<(u64, u64)> {
        let mut tenants = self.tenants();
        let (_, claim) = tenants.get_mut(&tenant)?.by_digest.get_mut(digest)?;
        (claim.basis == Basis::Pool).then(|| {
            claim.basis = Basis::Memory;
            (claim.since_ms, claim.size_bytes)
        })
    }

    pub fn forget(&self, tenant: TenantId, digest: &Digest) {
        if let Some(sent) = self.tenants().get_mut(&tenant)
            && let Some((used, _)) = sent.by_digest.remove(digest)
        {
            sent.by_use.remove(&used);
        }
    }

    /// Makes later requests of a tenant read its rows again. Requests in flight keep the claims that they have learnt.
    pub fn expire_rows(&self, tenant: TenantId) {
        let mut tenants = self.tenants();
        let claims = tenants.get_mut(&tenant).into_iter().flat_map(|sent| sent.by_digest.values_mut());
        claims.filter(|(_, claim)| claim.basis == Basis::Row).for_each(|(_, claim)| claim.since_ms = 0);
    }

    /// Forgets some claims of a tenant, and returns them.
    pub fn take(&self, tenant: TenantId, goes: impl Fn(&Claim) -> bool) -> Vec<(Digest, Claim)> {
        let mut tenants = self.tenants();
        let Some(Sent { by_digest, by_use, .. }) = tenants.get_mut(&tenant) else { return Vec::new() };
        let taken = by_digest.extract_if(|_, (_, claim)| goes(claim)).map(|(digest, (used, claim))| {
            by_use.remove(&used);
            (digest, claim)
        });
        taken.collect()
    }

    /// Whether a principal of this scope may refer to stored content. A tenant may refer to its own, the scope of all
    /// tenants to everything that is not deleted.
    pub fn may_name(&self, scope: Scope, digest: &Digest) -> bool {
        match scope {
            Scope::All => self.get(OPERATORS, digest).is_none_or(|claim| claim.basis != Basis::Discarded),
            Scope::Nothing => false,
            Scope::Only(tenant) => self.get(tenant, digest).is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: TenantId = TenantId(2);
    const OTHER: TenantId = TenantId(3);
    const POOLED: Claim = Claim { size_bytes: 5, since_ms: 7, payer: None, basis: Basis::Pool };

    fn digest(number: u64) -> Digest {
        Digest::of(&number.to_le_bytes())
    }

    #[test]
    fn blob_access_covers_own_uploads_or_all_but_deleted_ones_for_cluster_scope() {
        let claims = BlobAccess::default();
        claims.set(OWN, digest(1), POOLED);
        claims.set(OPERATORS, digest(2), Claim { basis: Basis::Memory, ..POOLED });
        claims.set(OPERATORS, digest(3), Claim { basis: Basis::Discarded, ..POOLED });
        for (scope, expected) in [
            (Scope::Only(OWN), [true, false, false]),
            (Scope::Only(OTHER), [false; 3]),
            (Scope::All, [true, true, false]),
            (Scope::Nothing, [false; 3]),
        ] {
            assert_eq!(
                [1, 2, 3].map(|number| claims.may_name(scope, &digest(number))),
                expected,
                "{scope:?}"
            );
        }
        assert_eq!([1, 1].map(|number| claims.unpool(OWN, &digest(number))), [Some((7, 5)), None]);
    }

    #[test]
    fn blob_access_evicts_oldest_use_without_crowding_out_other_tenants() {
        let claims = BlobAccess::bounded(10, 12);
        let send = |tenant, number| claims.set(tenant, digest(number), POOLED);
        let has = |tenant, number| claims.may_name(Scope::Only(tenant), &digest(number));
        send(OTHER, 0);
        (0..10).for_each(|number| send(OWN, number));
        assert!(has(OWN, 0), "used again");
        send(OWN, 10);
        assert!(!has(OWN, 1), "it was the oldest");
        assert!(has(OWN, 0) && has(OWN, 10));
        // At the limit for all tenants, the tenant with more digests forgets one.
        send(OTHER, 20);
        send(OTHER, 21);
        assert!(!has(OWN, 2) && has(OWN, 3));
        assert!([0, 20, 21].into_iter().all(|number| has(OTHER, number)));
    }
}
