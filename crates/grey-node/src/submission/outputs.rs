//! Output files as inputs of later jobs.

use bytes::Bytes;
use grey_api::{ErrorCode, Problem};
use grey_core::{AttemptId, Content, Epoch, TaskId};
use grey_proof::Digest;

use crate::auth::Scope;
use crate::blobs::OutputPlace;
use crate::blobs::bucket::Sender;
use crate::history::reports::Attempt;
use crate::node::Node;
use crate::views;

/// Notes the output files of a result that a response shows.
pub(crate) fn note_shown(node: &Node, scope: Scope, task: TaskId, attempt: &Attempt) {
    let Some((run, _)) = attempt.run() else { return };
    let id = AttemptId { task, epoch: Epoch(attempt.found.epoch) };
    for (number, file) in run.finished.result.files.iter().enumerate() {
        node.shown.add(scope, file.content.digest(), OutputPlace { attempt: id, number });
    }
}

/// Makes a shown output file available as an input. Returns false if the scope has seen no such file.
pub(crate) async fn provide(node: &Node, scope: Scope, digest: &Digest) -> Result<bool, Problem> {
    let Some(OutputPlace { attempt: AttemptId { task, epoch }, number }) = node.shown.find(scope, *digest)
    else {
        return Ok(false);
    };
    let (facts, attempt) = views::ended_attempt(node, task, Some(epoch.0)).await?;
    // The file is on the disk until the next sweep.
    node.retention.must_not_be_deleted(facts.job, format_args!("the output file of task {task}"))?;
    let file = attempt.run().and_then(|(run, _)| run.finished.result.files.get(number));
    match file.map(|file| &file.content) {
        Some(Content::Inline(bytes)) => {
            let until = node.blobs.kept_here(node.retention.promised_until());
            let stored = node.blobs.local.put(Bytes::copy_from_slice(bytes), Some(until)).await;
            stored.map_err(|error| {
                tracing::error!(%error, "storing an output file as a blob failed");
                Problem::new(ErrorCode::Internal, error.to_string())
            })?;
            // As after an upload, the loss of any server is harmless.
            node.blobs.spread(digest, Sender::Server).await.map_err(|error| {
                Problem::new(ErrorCode::Unavailable, error.to_string())
                    .hint("send the request again when more servers can be reached")
                    .retry_after_ms(1_000)
            })?;
        }
        Some(Content::Blob(_)) => {}
        Some(Content::Directory(_)) | None => return Ok(false),
    }
    node.claims.sent(scope, *digest);
    Ok(true)
}
