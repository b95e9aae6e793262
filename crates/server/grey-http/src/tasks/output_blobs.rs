//! The outputs of a task as blobs, for clients that name all content by its digest.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::Path;
use axum::response::Response;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{BlobCreated, ErrorCode, OutputBlobs, OutputEntry, Problem};
use grey_core::{BlobReference, Content, Retained, TaskId};
use grey_directory::{Blob, Entry, Kind, MAX_PACK_BYTES, Order, entries_of, walk_order};
use grey_node::blobs::directories;
use grey_proof::DIRECTORY_MARK;
use grey_server::auth::{Principal, Scope};
use grey_server::node::StoredWork;
use grey_server::retention::Class;
use grey_server::submission::{claims, outputs};
use grey_server::views;

use crate::part::Part;
use crate::reply::{Refusal, json, value};

/// Blobs that are stored at the same time.
const CONCURRENT_BLOBS: usize = 16;

fn kind_of(content: &Content, executable: bool) -> Kind<'_> {
    match content {
        Content::Inline(bytes) => Kind::Small { executable, bytes },
        stored => Kind::Named {
            executable,
            blob: Blob { digest: stored.digest(), size_bytes: stored.size_bytes() },
        },
    }
}

/// Keeps the content of some entries, and returns them as the API shows them.
async fn keep(
    stored: &StoredWork,
    (scope, facts): (Scope, &views::TaskFacts),
    retained: Retained,
    entries: &[Entry<'_>],
) -> Result<Vec<OutputEntry>, Problem> {
    let text = |bytes: &[u8]| {
        String::from_utf8(bytes.to_vec()).map_err(|_| {
            Problem::new(ErrorCode::Conflict, format!("the output `{}` is not UTF-8", bytes.escape_ascii()))
        })
    };
    let (mut shown, mut blobs) = (Vec::new(), BTreeMap::new());
    for Entry { path, kind } in entries {
        let (executable, content) = match *kind {
            Kind::Small { executable, bytes } => (executable, Some((Blob::of(bytes), Some(bytes)))),
            Kind::Named { executable, blob } => (executable, Some((blob, None))),
            Kind::Directory | Kind::Link(_) => (false, None),
        };
        let file = content
            .map(|(blob, _)| BlobCreated { digest: blob.digest.to_string(), size_bytes: blob.size_bytes });
        let link = if let Kind::Link(target) = kind { Some(text(target)?) } else { None };
        shown.push(OutputEntry { path: text(path)?, file, executable, link });
        blobs.extend(content.filter(|(blob, _)| blob.size_bytes > 0));
    }
    claims::learn(stored, scope, blobs.keys().map(|blob| blob.digest).collect()).await?;
    let all = blobs.keys().map(|&Blob { digest, size_bytes }| BlobReference { digest, size_bytes }).collect();
    let kept: Vec<_> = blobs
        .into_iter()
        .map(|(Blob { digest, size_bytes }, bytes)| {
            outputs::keep_as_blob(stored, scope, facts.job, BlobReference { digest, size_bytes }, bytes)
        })
        .collect();
    stream::iter(kept).buffer_unordered(CONCURRENT_BLOBS).try_collect::<()>().await?;
    outputs::claim(stored, facts, retained, all).await.map(|()| shown)
}

fn gone(error: impl std::fmt::Display) -> Problem {
    Problem::new(ErrorCode::NotFound, format!("the outputs of the task cannot be read: {error}"))
}

/// `POST /v1/tasks/{id}/blobs`.
pub(crate) async fn create(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let task: TaskId = value("id", &id)?;
    let (facts, attempt) = views::ended_attempt(&stored, task, None).await?;
    let (owner, what) = ((principal.scope(), &facts), format!("the output of task {task}"));
    stored.retention.must_not_be_deleted(facts.job, &what)?;
    let result = attempt.result().ok_or_else(|| gone("its report lacks the attempt"))?;
    // Another tenant may keep the same content for longer.
    for class in result.blobs().map(|(is_stream, _)| if is_stream { Class::Logs } else { Class::Results }) {
        if stored.retention.has_expired(&stored.records, facts.ended_at_ms, class) {
            return Err(stored.retention.not_retained(what, class).into());
        }
    }
    keep(
        &stored,
        owner,
        Retained::Logs,
        &[&result.stdout, &result.stderr].map(|log| Entry { path: b"", kind: kind_of(log, false) }),
    )
    .await?;
    let Some(directory) = result.directory() else {
        let mark = format!("/{DIRECTORY_MARK}");
        let mut listed: Vec<Entry> = result
            .files
            .iter()
            .map(|file| match file.path.strip_suffix(mark.as_bytes()) {
                Some(path) => Entry { path, kind: Kind::Directory },
                None => Entry { path: &file.path, kind: kind_of(&file.content, file.executable) },
            })
            .collect();
        listed.sort_by(|one, next| walk_order(one.path, next.path));
        return json(&OutputBlobs { entries: keep(&stored, owner, Retained::Results, &listed).await? });
    };
    let (mut entries, mut order) = (Vec::new(), Order::default());
    let index = directories::index(&stored.blobs, directory).await.map_err(gone)?;
    for pack in &index.packs {
        let pack = directories::read(&stored.blobs, &pack.digest, MAX_PACK_BYTES).await.map_err(gone)?;
        entries_of(&pack).flatten().try_for_each(|entry| directories::take_for(&entry))?;
        let packed = entries_of(&pack).collect::<Result<Vec<_>, _>>().map_err(gone)?;
        packed.iter().try_for_each(|entry| order.add(entry)).map_err(gone)?;
        // Only the blobs of the index were checked against the worker's uploads.
        if packed
            .iter()
            .any(|entry| matches!(entry.kind, Kind::Named { blob, .. } if !index.files.contains(&blob)))
        {
            return Err(gone("a pack names a file that its index lacks").into());
        }
        entries.extend(keep(&stored, owner, Retained::Results, &packed).await?);
    }
    json(&OutputBlobs { entries })
}
