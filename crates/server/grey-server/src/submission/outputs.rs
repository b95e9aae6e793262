//! Output files as inputs of later jobs.

use bytes::Bytes;
use grey_api::{ErrorCode, Problem};
use grey_core::{AttemptId, BlobReference, Content, Epoch, JobId, Payer, Retained, TaskId};
use grey_node::blobs::Sender;
use grey_node::clock::wall_ms;
use grey_proof::Digest;

use super::checks::usable;
use super::claims;
use crate::auth::Scope;
use crate::auth::shown_outputs::OutputPlace;
use crate::history::reports::Attempt;
use crate::node::StoredWork;
use crate::views;

/// Notes the output files of a result that a response shows.
pub fn note_shown(stored: &StoredWork, scope: Scope, task: TaskId, attempt: &Attempt) {
    let Some((run, _)) = attempt.run().filter(|_| !attempt.was_cancelled()) else { return };
    let id = AttemptId { task, epoch: Epoch(attempt.found.epoch) };
    for (number, file) in run.finished.result.files.iter().enumerate() {
        stored.shown.add(scope, file.content.digest(), OutputPlace { attempt: id, number });
    }
}

/// Makes a shown output file available as an input. Returns false if the scope has seen no such file.
pub(crate) async fn provide(stored: &StoredWork, scope: Scope, digest: &Digest) -> Result<bool, Problem> {
    let Some(OutputPlace { attempt: AttemptId { task, epoch }, number }) = stored.shown.find(scope, *digest)
    else {
        return Ok(false);
    };
    let (facts, attempt) = views::ended_attempt(stored, task, Some(epoch.0)).await?;
    // The file is on the disk until the next sweep.
    stored.retention.must_not_be_deleted(facts.job, format_args!("the output file of task {task}"))?;
    let file = attempt.run().and_then(|(run, _)| run.finished.result.files.get(number));
    let Some(content) = file.map(|file| &file.content) else { return Ok(false) };
    let blob = BlobReference { digest: *digest, size_bytes: content.size_bytes() };
    match content {
        Content::Inline(bytes) => store(stored, digest, bytes).await?,
        Content::Blob(_) => {}
        Content::Directory(_) => return Ok(false),
    }
    if matches!(content, Content::Inline(_)) && stored.claims.may_name(Scope::All, digest) {
        claims::note_output(stored, facts.info.tenant, facts.job, blob).await?;
    } else {
        claim(stored, &facts, Retained::Results, vec![blob]).await?;
    }
    Ok(true)
}

/// Lets the tenant of a task read and name some of its outputs by their digests.
pub async fn claim(
    stored: &StoredWork,
    facts: &views::TaskFacts,
    retained: Retained,
    blobs: Vec<BlobReference>,
) -> Result<(), Problem> {
    let payer = Payer { job: facts.job, retained, since_ms: facts.ended_at_ms.unwrap_or_else(wall_ms) };
    claims::record_outputs(stored, (facts.info.tenant, facts.task), payer, blobs).await
}

/// Makes a blob of a small output.
pub(crate) async fn store(stored_work: &StoredWork, digest: &Digest, bytes: &[u8]) -> Result<(), Problem> {
    let until = stored_work.blobs.kept_here(stored_work.retention.promised_until());
    let stored = stored_work.blobs.local.put(Bytes::copy_from_slice(bytes), Some(until)).await;
    stored.map_err(|error| {
        tracing::error!(%error, "storing an output file as a blob failed");
        Problem::new(ErrorCode::Internal, error.to_string())
    })?;
    // As after an upload, the loss of any server is harmless.
    stored_work.blobs.spread(digest, Sender::Server).await.map_err(|error| {
        Problem::new(ErrorCode::Unavailable, error.to_string())
            .hint("send the request again when more servers can be reached")
            .retry_after_ms(1_000)
    })?;
    Ok(())
}

/// Keeps an output for as long as an upload. `bytes` are those of an output that is no blob yet.
pub async fn keep_as_blob(
    stored: &StoredWork,
    scope: Scope,
    job: JobId,
    blob: BlobReference,
    bytes: Option<&[u8]>,
) -> Result<(), Problem> {
    let is_claimed = stored.claims.may_name(scope, &blob.digest);
    match bytes {
        Some(_)
            if is_claimed
                && matches!(
                    stored.blobs.retain_until(&blob.digest, stored.retention.promised_until()).await,
                    Ok(Some(_))
                ) => {}
        Some(bytes) => store(stored, &blob.digest, bytes).await?,
        None if usable(stored, scope, &blob.digest, Some(job)).await?.is_some() => {}
        None => {
            return Err(Problem::new(
                ErrorCode::NotFound,
                format!("the output {} of job {job} is gone", blob.digest),
            ));
        }
    }
    Ok(())
}
