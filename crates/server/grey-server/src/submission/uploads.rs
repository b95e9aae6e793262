//! The leader's side of the quota of uploads: it reserves room before it stores a byte, and ends a reservation only
//! after it has removed those bytes.

use std::collections::BTreeSet;
use std::time::Duration;

use grey_api::{ErrorCode, Problem};
use grey_core::{
    BlobOrigin, BlobReference, Command, PruneUploads, Rejection, ReserveUpload, TenantId, UploadReservation,
    amount,
};
use grey_node::blobs::{ADDRESS_LIFETIME, Sender};
use grey_node::clock::wall_ms;
use grey_node::random::random;
use grey_proof::{Digest, DigestBuilder};
use grey_replica::Replica;
use grey_request::rejected;
use tokio::sync::OwnedRwLockWriteGuard;

use super::claims;
use crate::auth::blob_access::Basis;
use crate::node::Node;
use crate::problems::content_refused;

/// The time for which an upload in parts waits for its next request.
pub(crate) const MAX_UPLOAD_PAUSE: Duration = Duration::from_secs(6 * 3_600);
/// The longest time from a reservation until its URLs are signed.
const SIGNING_TIME: Duration = Duration::from_secs(60);
/// The most blobs of the pool that are removed early, largest first. The others expire.
const MAX_PRUNED_OF_POOL: usize = 65_536;

/// The turn of a request at an upload. Requests for the same blob take turns, because they share a reservation.
pub struct UploadTurn<'a> {
    node: &'a Node,
    tenant: TenantId,
    id: Digest,
    digest: Option<Digest>,
    _guard: OwnedRwLockWriteGuard<()>,
}

impl<'a> UploadTurn<'a> {
    async fn take(node: &'a Node, tenant: TenantId, id: Digest, digest: Option<Digest>) -> UploadTurn<'a> {
        let guard = node.stored.claims.lock(tenant, Some(id)).write_owned().await;
        UploadTurn { node, tenant, id, digest, _guard: guard }
    }

    pub async fn of_blob(node: &'a Node, tenant: TenantId, blob: BlobReference) -> UploadTurn<'a> {
        let mut id = DigestBuilder::domain("grey/upload/v1");
        id.field(&blob.digest.0);
        id.number(blob.size_bytes);
        UploadTurn::take(node, tenant, id.finish(), Some(blob.digest)).await
    }

    /// The turn of an upload whose digest is known only at its end.
    pub async fn of_stream(node: &'a Node, tenant: TenantId) -> Result<UploadTurn<'a>, Problem> {
        let id = random().map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
        Ok(UploadTurn::take(node, tenant, Digest(id), None).await)
    }

    pub async fn is_reserved(&self) -> Result<bool, Problem> {
        let &UploadTurn { node, tenant, id, .. } = self;
        node.live
            .control
            .read_local(move |replica: &Replica| replica.state().upload_reservation(tenant, id).is_some())
            .await
    }

    /// Reserves room for the whole upload. `is_signed` says that the client gets URLs of the bucket.
    pub async fn reserve(&self, size_bytes: u64, is_signed: bool) -> Result<(), Problem> {
        let (&UploadTurn { node, tenant, id, digest, .. }, used_ms) = (self, wall_ms());
        let signed_ms = is_signed.then_some(used_ms);
        let reservation = Some(UploadReservation { size_bytes, digest, used_ms, signed_ms });
        loop {
            let command = Command::ReserveUpload(ReserveUpload { tenant, id, reservation });
            let (Err(rejection), _) = node.live.control.propose_at_level(command).await? else { break };
            self.make_room(&rejection).await?;
        }
        Ok(())
    }

    /// Charges the tenant for the whole blob in place of its reservation and that of `stream`, and lets it name the blob.
    pub async fn finish(&self, blob: BlobReference, stream: Option<&UploadTurn<'_>>) -> Result<(), Problem> {
        let reservations = [Some(self.id), stream.map(|stream| stream.id)].into_iter().flatten().collect();
        let origin = BlobOrigin::Upload { reservations };
        while let Err(rejection) =
            claims::record(&self.node.stored, self.tenant, vec![blob], origin.clone()).await?
        {
            self.make_room(&rejection).await?;
        }
        self.node.stored.blobs.local.abandon_upload(&(self.tenant.0.into(), blob.digest));
        Ok(())
    }

    /// Fails with the refusal, unless room was taken by uploads that cannot go on, such as those to an earlier leader.
    async fn make_room(&self, rejection: &Rejection) -> Result<(), Problem> {
        match end_idle(self.node, self.tenant, MAX_UPLOAD_PAUSE).await {
            Ok(true) => Ok(()),
            _ => Err(refusal(&self.node.live.tenant_name(self.tenant), rejection)),
        }
    }

    /// Removes the parts of the upload and ends its reservation, if that is idle. Returns whether it was.
    pub async fn end(&self, pause: Duration) -> Result<bool, Problem> {
        let &UploadTurn { node, tenant, id, .. } = self;
        let read = node
            .live
            .control
            .read_linearizable(move |replica: &Replica| replica.state().upload_reservation(tenant, id));
        let Some(row) = read.await?.filter(|row| is_idle(row, pause)) else { return Ok(false) };
        if let Some(digest) = row.digest {
            node.stored.blobs.local.abandon_upload(&(tenant.0.into(), digest));
            let blob = BlobReference { digest, size_bytes: row.size_bytes };
            node.stored.blobs.abandon_parts(blob, Sender::Tenant(tenant)).await.map_err(content_refused)?;
        }
        let command = Command::ReserveUpload(ReserveUpload { tenant, id, reservation: None });
        node.live.control.propose(command).await.map(|_| true)
    }
}

/// Charges all blobs of a batch, or none. They wait in memory, so they need no reservation.
pub async fn charge_batch(
    node: &Node,
    tenant: TenantId,
    blobs: BTreeSet<BlobReference>,
) -> Result<(), Problem> {
    let (turn, blobs) = (UploadTurn::of_stream(node, tenant).await?, Vec::from_iter(blobs));
    let origin = BlobOrigin::Upload { reservations: Vec::new() };
    while let Err(rejection) = claims::record(&node.stored, tenant, blobs.clone(), origin.clone()).await? {
        turn.make_room(&rejection).await?;
    }
    Ok(())
}

/// Whether an upload without a request in flight can end. Nobody can take back the URLs of a bucket.
fn is_idle(row: &UploadReservation, pause: Duration) -> bool {
    let since = |at_ms: u64| Duration::from_millis(wall_ms().saturating_sub(at_ms));
    (row.digest.is_none() || since(row.used_ms) >= pause)
        && row.signed_ms.is_none_or(|signed_ms| since(signed_ms) > ADDRESS_LIFETIME + SIGNING_TIME)
}

/// Ends a tenant's uploads that are broken, or that have paused for so long. Returns whether there were any.
pub(crate) async fn end_idle(node: &Node, tenant: TenantId, pause: Duration) -> Result<bool, Problem> {
    let read = move |replica: &Replica| {
        replica.state().upload_reservations(tenant).filter(|(_, row)| is_idle(row, pause)).collect::<Vec<_>>()
    };
    let mut has_ended = false;
    for (id, row) in node.live.control.read_local(read).await? {
        if let Ok(guard) = node.stored.claims.lock(tenant, Some(id)).try_write_owned() {
            has_ended |=
                UploadTurn { node, tenant, id, digest: row.digest, _guard: guard }.end(pause).await?;
        }
    }
    Ok(has_ended)
}

/// Deletes the uploads of a tenant that no job names. Returns their size, and that of those that have to stay.
pub async fn prune(node: &Node, tenant: TenantId) -> Result<(u64, u64), Problem> {
    let unused = move |replica: &Replica| replica.state().unused_upload_bytes(tenant);
    let before = node.live.control.read_linearizable(unused).await?;
    end_idle(node, tenant, Duration::ZERO).await?;
    let (_deleting, times) = claims::deleting(&node.stored, tenant).await;
    node.stored.claims.expire_rows(tenant);
    let mut pooled =
        node.stored.claims.take(tenant, |claim| claim.basis != Basis::Row && claim.payer.is_none());
    pooled.sort_unstable_by_key(|(_, claim)| core::cmp::Reverse(claim.size_bytes));
    let pooled = pooled.into_iter().take(MAX_PRUNED_OF_POOL).map(|(digest, _)| digest).collect();
    node.live.control.propose(Command::PruneUploads(PruneUploads { tenant, times, pooled })).await?;
    let kept = node.live.control.read_local(unused).await?;
    Ok((before.saturating_sub(kept), kept))
}

fn refusal(tenant: &str, rejection: &Rejection) -> Problem {
    let prune = format!("`grey tenant prune {tenant}` deletes uploads that no job uses");
    let &Rejection::QuotaInUse { ref quota, needed, used, limit, retry_after_ms } = rejection else {
        let problem = rejected(rejection);
        return if problem.code == ErrorCode::QueueFull { problem.hint(prune) } else { problem };
    };
    let [needs, uses, most] = [needed, used, limit].map(|bytes| amount::of_field(quota, bytes));
    let detail = format!(
        "the upload needs {needs} more of the tenant's quota `{quota}`, which is {most}; {uses} are in use"
    );
    let code = if needed > limit { ErrorCode::QuotaExceeded } else { ErrorCode::QuotaInUse };
    let problem = Problem::new(code, detail).limit(limit).usage(used);
    let raise = format!("an operator can raise the limit: `grey tenant quota {tenant} --max-storage SIZE`");
    match retry_after_ms {
        Some(wait_ms) => problem.retry_after_ms(wait_ms).hint(format!(
            "running tasks reserve their output limits, or servers are still removing deleted files; try again in {} s",
            wait_ms.div_ceil(1_000)
        )),
        None if needed > limit => problem.hint(raise),
        None => problem.hint(format!("{prune}, and `grey job delete` the files of a job; {raise}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_in_parts_is_idle_after_its_pause_and_not_while_its_urls_are_valid() {
        let ago = |minutes: u64| wall_ms() - minutes * 60_000;
        let parts =
            UploadReservation { size_bytes: 1, digest: Some(Digest::ZERO), used_ms: ago(1), signed_ms: None };
        for (row, expires, is_pruned) in [
            (parts, false, true),
            (UploadReservation { digest: None, ..parts }, true, true),
            (UploadReservation { used_ms: ago(361), ..parts }, true, true),
            (UploadReservation { signed_ms: Some(ago(14)), ..parts }, false, false),
            (UploadReservation { signed_ms: Some(ago(17)), ..parts }, false, true),
        ] {
            assert_eq!(
                (is_idle(&row, MAX_UPLOAD_PAUSE), is_idle(&row, Duration::ZERO)),
                (expires, is_pruned),
                "{row:?}"
            );
        }
    }
}
