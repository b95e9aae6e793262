//! Finds the task that has produced a file, among those that have written it.

use std::path::Path;

use grey_api::{Client, ClientError, ErrorCode, calls};
use grey_proof::Digest;
use grey_proof::provenance::{BundleEntry, BundleReader, InputKind, ListedEntry, ListedKind};

use crate::error::Error;
use crate::files::reading::digest_of;
use crate::{NoticeKind, Progress, Reporter};

/// The most tasks that are passed over because they have copied the file.
const MAX_COPIES: usize = 100;
/// The most requests of a search for a further writer. Each one searches for a second.
const MAX_FURTHER_REQUESTS: usize = 3;

/// The tasks that have written a file, from the latest one.
struct Writers<'a> {
    client: &'a Client,
    file: Digest,
    before: Option<u64>,
}

impl Writers<'_> {
    async fn next(&mut self, max_requests: usize) -> Result<Option<String>, Error> {
        for _ in 0..max_requests {
            let Some(before) = self.before else { break };
            let found = self.client.call(calls::find_producer(&self.file.to_string()).before(before)).await?;
            self.before = found.next;
            if found.task.is_some() {
                return Ok(found.task);
            }
        }
        Ok(None)
    }
}

/// `None` if the cluster does not have the answer, or not for this user.
pub(super) fn if_known<T>(answer: Result<T, ClientError>) -> Result<Option<T>, Error> {
    use ErrorCode::{Conflict, Forbidden, NotFound, NotRetained};
    match answer {
        Err(error)
            if error.problem().is_some_and(|problem| {
                matches!(problem.code, Conflict | Forbidden | NotFound | NotRetained)
            }) =>
        {
            Ok(None)
        }
        answer => Ok(Some(answer?)),
    }
}

/// Whether a task is known to have got a file, by itself or in a directory.
async fn has_got(client: &Client, task: &str, file: Digest) -> Result<bool, Error> {
    let provenance = if_known(client.call(calls::get_task_provenance(task)).await)?;
    let inputs = provenance.map(|provenance| provenance.inputs).unwrap_or_default();
    let is_input = |digest: Digest| inputs.iter().any(|input| input.digest.parse().ok() == Some(digest));
    if is_input(file) || inputs.iter().all(|input| input.kind != InputKind::Directory.name()) {
        return Ok(is_input(file));
    }
    let page = if_known(client.call(calls::get_bundle(task).last(task)).await)?.unwrap_or_default();
    let is_file =
        |entry: &ListedEntry| matches!(entry.kind, ListedKind::File { digest, .. } if digest == file);
    let mut reader = BundleReader::default();
    Ok(page.split(|byte| *byte == b'\n').any(|line| match reader.read(line) {
        Ok(Some(BundleEntry::Directory(listing))) => {
            is_input(listing.digest) && listing.entries.iter().any(is_file)
        }
        _ => false,
    }))
}

/// The latest task that has written a file without getting it. If there is none, the earliest copy stands for it.
pub async fn producer(client: &Client, path: &Path, reporter: &dyn Reporter) -> Result<String, Error> {
    let ((_, file), shown) =
        (reporter.during_blocking("reading the file", || digest_of(path))?, path.display());
    let (mut writers, mut copy) = (Writers { client, file, before: Some(u64::MAX) }, None);
    for _ in 0..MAX_COPIES {
        let Some(task) = reporter.during("searching the results", writers.next(usize::MAX)).await? else {
            break;
        };
        if has_got(client, &task, file).await? {
            copy = Some(task);
            continue;
        }
        let copied = copy.map(|copy| format!("; {copy} has only copied it")).unwrap_or_default();
        reporter.note(&format!("task {task} has produced {shown}{copied}"));
        // No input shows a copy from a mount, an archive or the network.
        if let Some(earlier) = writers.next(MAX_FURTHER_REQUESTS).await? {
            reporter.notify(NoticeKind::WeakEvidence, &format!("warning: {earlier} wrote the same content before {task}; to choose, name a task instead of --of"));
        }
        return Ok(task);
    }
    let task = copy.ok_or_else(|| {
        Error::failed(format!("no task of this cluster has produced {shown}"))
            .hint("the file was changed or built elsewhere, or the record of its task has expired")
    })?;
    reporter.notify(
        NoticeKind::WeakEvidence,
        &format!(
            "warning: task {task} got {shown} as an input, so its proof does not show how the file was made"
        ),
    );
    Ok(task)
}
