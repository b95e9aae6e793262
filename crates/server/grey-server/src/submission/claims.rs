//! The content that a tenant may name, as all servers know it. These functions keep [`Node::claims`] in step with the
//! state.

use std::time::Duration;

use grey_api::Problem;
use grey_core::{
    BlobOrigin, BlobReference, Command, JobId, KnownBlob, Payer, RecordBlobs, Rejection, RemovalTimes,
    Retained, TaskId, TenantId,
};
use grey_node::blobs::{ADDRESS_LIFETIME, SUBMISSION_GRACE};
use grey_node::clock::wall_ms;
use grey_proof::Digest;
use grey_replica::Replica;
use grey_request::rejected;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

use crate::auth::Scope;
use crate::auth::blob_access::{Basis, Claim, OPERATORS};
use crate::node::StoredWork;

/// Digests in one read or entry, which bounds the time for which it occupies the control thread.
const DIGESTS_READ: usize = 4_096;
/// A use of a blob renews its row if that is older than this, so that a blob is charged for as long as it is kept.
const RENEWAL_INTERVAL_MS: u64 = 3_600_000;

/// Must be held from a look at the state until the claims that follow from it are set.
async fn adding(stored: &StoredWork, tenant: TenantId) -> OwnedRwLockReadGuard<()> {
    stored.claims.follow(&stored.live.role);
    stored.claims.lock(tenant, None).read_owned().await
}

/// Must be held from the removal of claims until their deletion is applied, so that no request brings them back.
pub async fn deleting(stored: &StoredWork, tenant: TenantId) -> (OwnedRwLockWriteGuard<()>, RemovalTimes) {
    stored.claims.follow(&stored.live.role);
    let guard = stored.claims.lock(tenant, None).write_owned().await;
    // Each wait is followed by a scan.
    let wait = SUBMISSION_GRACE + if stored.blobs.signs_parts() { ADDRESS_LIFETIME } else { Duration::ZERO };
    let at_ms = wall_ms();
    (guard, RemovalTimes { at_ms, done_ms: at_ms.saturating_add(2_000 * wait.as_secs()) })
}

fn in_memory(size_bytes: u64, payer: Option<JobId>) -> Claim {
    Claim { size_bytes, since_ms: wall_ms(), payer, basis: Basis::Memory }
}

/// Lets a tenant name blobs. The inner error is the state's refusal.
pub(crate) async fn record(
    stored: &StoredWork,
    tenant: TenantId,
    blobs: Vec<BlobReference>,
    origin: BlobOrigin,
) -> Result<Result<(), Rejection>, Problem> {
    let (_adding, wall_ms) = (adding(stored, tenant).await, wall_ms());
    let payer = if let BlobOrigin::Job { payer, .. } = &origin { Some(payer.job) } else { None };
    for blobs in blobs.chunks(DIGESTS_READ).map(<[BlobReference]>::to_vec).collect::<Vec<_>>() {
        let pooled = blobs.iter().filter_map(|blob| stored.claims.unpool(tenant, &blob.digest)).collect();
        let command = RecordBlobs { tenant, blobs: blobs.clone(), origin: origin.clone(), pooled, wall_ms };
        if let (Err(rejection), _) =
            stored.live.control.propose_at_level(Command::RecordBlobs(command)).await?
        {
            return Ok(Err(rejection));
        }
        let read = move |replica: &Replica| {
            blobs
                .into_iter()
                .map(|blob| (blob, replica.state().has_input(tenant, blob.digest)))
                .collect::<Vec<_>>()
        };
        for (BlobReference { digest, size_bytes }, has_row) in stored.live.control.read_local(read).await? {
            let basis = if has_row { Basis::Row } else { payer.map_or(Basis::Pool, |_| Basis::Memory) };
            stored.claims.set(tenant, digest, Claim { size_bytes, since_ms: wall_ms, payer, basis });
            set_discarded(stored, digest, false);
        }
    }
    Ok(Ok(()))
}

/// Records the upload of an operator, which no tenant pays for.
pub async fn record_of_operator(stored: &StoredWork, blob: BlobReference) -> Result<(), Problem> {
    learn(stored, Scope::All, vec![blob.digest]).await?;
    if !stored.claims.may_name(Scope::All, &blob.digest) {
        let (blobs, origin) = (vec![blob], BlobOrigin::Operator);
        let command =
            RecordBlobs { tenant: OPERATORS, blobs, origin, pooled: Vec::new(), wall_ms: wall_ms() };
        stored.live.control.propose(Command::RecordBlobs(command)).await?;
    }
    stored.claims.set(OPERATORS, blob.digest, in_memory(blob.size_bytes, None));
    Ok(())
}

/// Lets a tenant read and name outputs of a task, without a second charge, until their job is deleted.
pub(crate) async fn record_outputs(
    stored: &StoredWork,
    (tenant, task): (TenantId, TaskId),
    payer: Payer,
    mut blobs: Vec<BlobReference>,
) -> Result<(), Problem> {
    learn(stored, Scope::Only(tenant), blobs.iter().map(|blob| blob.digest).collect()).await?;
    // The latest job pays for the longest time.
    blobs.retain(|blob| {
        stored.claims.get(tenant, &blob.digest).is_none_or(|claim| claim.payer < Some(payer.job))
            || !stored.claims.may_name(Scope::All, &blob.digest)
    });
    record(stored, tenant, blobs, BlobOrigin::Job { task, payer })
        .await?
        .map_err(|rejection| rejected(&rejection))
}

/// The same for 1 output whose charge is not worth an entry of the log.
pub(crate) async fn note_output(
    stored: &StoredWork,
    tenant: TenantId,
    job: JobId,
    blob: BlobReference,
) -> Result<(), Problem> {
    let _adding = adding(stored, tenant).await;
    stored.retention.must_not_be_deleted(job, "the output file")?;
    if stored.claims.get(tenant, &blob.digest).is_none() {
        stored.claims.set(tenant, blob.digest, in_memory(blob.size_bytes, Some(job)));
    }
    Ok(())
}

/// Ends the charge for uploads that a new job pays for itself: those without a row, and the `unnamed` files of its
/// lists. After a failure they count twice until they expire or are pruned.
pub(crate) async fn move_to_job(
    stored: &StoredWork,
    (tenant, job, task): (TenantId, JobId, TaskId),
    mut named: Vec<BlobReference>,
    mut unnamed: Vec<BlobReference>,
) {
    let claim = |blob: &BlobReference| stored.claims.get(tenant, &blob.digest);
    named.retain(|blob| claim(blob).is_some_and(|claim| claim.basis == Basis::Pool));
    unnamed.retain(|blob| claim(blob).is_some_and(|claim| claim.payer.is_none()));
    named.append(&mut unnamed);
    if !named.is_empty() {
        let payer = Payer { job, retained: Retained::Inputs, since_ms: wall_ms() };
        drop(record(stored, tenant, named, BlobOrigin::Job { task, payer }).await);
    }
}

/// Brings [`Node::claims`] up to date for some digests that a principal is about to use.
pub async fn learn(stored: &StoredWork, scope: Scope, mut digests: Vec<Digest>) -> Result<(), Problem> {
    stored.claims.follow(&stored.live.role);
    let Scope::Only(tenant) = scope else { return learn_deletions(stored, digests).await };
    let (now_ms, kept_ms) = (wall_ms(), stored.retention.policy().inputs_ms);
    let is_valid = |claim: Claim| {
        now_ms.saturating_sub(claim.since_ms)
            < if claim.basis == Basis::Row { RENEWAL_INTERVAL_MS } else { kept_ms }
    };
    digests.retain(|digest| !stored.claims.get(tenant, digest).is_some_and(is_valid));
    for some in digests.chunks(DIGESTS_READ).map(<[Digest]>::to_vec).collect::<Vec<_>>() {
        let (_adding, mut blobs) = (adding(stored, tenant).await, Vec::new());
        let read = move |replica: &Replica| {
            some.into_iter()
                .map(|digest| (digest, replica.state().known_blob(tenant, digest)))
                .collect::<Vec<_>>()
        };
        for (digest, known) in stored.live.control.read_linearizable(read).await? {
            if let Some(KnownBlob { size_bytes, used_ms, payer }) = known {
                let mut claim = Claim { size_bytes, since_ms: used_ms, payer, basis: Basis::Row };
                if !is_valid(claim) {
                    claim.since_ms = now_ms;
                    blobs.push(BlobReference { digest, size_bytes });
                }
                stored.claims.set(tenant, digest, claim);
            } else if stored.claims.get(tenant, &digest).is_some_and(|claim| !is_valid(claim)) {
                stored.claims.forget(tenant, &digest);
            }
        }
        if !blobs.is_empty() {
            let origin = BlobOrigin::Renewal;
            let command = RecordBlobs { tenant, blobs, origin, pooled: Vec::new(), wall_ms: now_ms };
            // A later use tries again.
            drop(stored.live.control.propose(Command::RecordBlobs(command)).await);
        }
    }
    Ok(())
}

async fn learn_deletions(stored: &StoredWork, digests: Vec<Digest>) -> Result<(), Problem> {
    if stored.retention.applied.view().last_discard_ms.is_none() {
        digests.iter().for_each(|digest| set_discarded(stored, *digest, false));
        return Ok(());
    }
    for some in digests.chunks(DIGESTS_READ).map(<[Digest]>::to_vec).collect::<Vec<_>>() {
        let read = move |replica: &Replica| {
            some.into_iter().map(|digest| (digest, replica.state().is_discarded(digest))).collect::<Vec<_>>()
        };
        // A former leader still completes an operator's upload, so this read must not need leadership.
        for (digest, is_discarded) in stored.live.control.read_local(read).await? {
            set_discarded(stored, digest, is_discarded);
        }
    }
    Ok(())
}

fn set_discarded(stored: &StoredWork, digest: Digest, is_discarded: bool) {
    if is_discarded {
        stored.claims.set(OPERATORS, digest, Claim { basis: Basis::Discarded, ..in_memory(0, None) });
    } else if !stored.claims.may_name(Scope::All, &digest) {
        stored.claims.forget(OPERATORS, &digest);
    }
}
