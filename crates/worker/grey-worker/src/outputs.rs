//! Stores the outputs of attempts: small ones inside of their results, large ones as blobs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_agent::{Captured, CapturedFile, Executed};
use grey_api::batch;
use grey_blob::{BlobError, Hold, SmallBlob};
use grey_core::{AttemptResult, BlobReference, Content, Outcome, OutputFile, ResultFields, TaskId, limits};
use grey_node::attempts::room_wait::{RoomWait, could_hold, waits_after, waits_for_room};
use grey_node::blobs::{Blobs, BlobsError, Sender};
use grey_proof::Digest;

use super::progress::Progress;
use crate::connection::contact::Contact;

/// The timeout for storing an attempt's outputs on the servers, and the delay before a retry.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(120);
const SPREAD_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The most bytes of an attempt's files that travel inside its report; the rest goes to blobs.
const INLINE_FILES_BYTES: usize = 64 * 1024;
/// Blobs of an attempt that are stored at the same time. Small ones mostly wait for disk syncs and round trips.
const CONCURRENT_BLOBS: usize = 16;

/// The result with all contents inline. If they are too large for that, the execution is returned.
pub(crate) fn inline(executed: Executed) -> Result<AttemptResult, Box<Executed>> {
    let small = |captured: &Captured| match captured {
        Captured::Inline(bytes) => (bytes.len() <= limits::INLINE_OUTPUT_BYTES).then_some(bytes.len()),
        Captured::File { .. } | Captured::Directory(..) => None,
    };
    let files: Option<usize> = executed.files.iter().map(|file| small(&file.content)).sum();
    let streams = small(&executed.stdout).is_some() && small(&executed.stderr).is_some();
    let lists = executed.added.lists().map(Content::size_bytes).max().unwrap_or(0);
    if !streams
        || lists > limits::INLINE_OUTPUT_BYTES as u64
        || files.is_none_or(|bytes| bytes > INLINE_FILES_BYTES)
    {
        return Err(Box::new(executed));
    }
    let content = |captured| match captured {
        Captured::Inline(bytes) => Content::Inline(bytes),
        Captured::File { .. } | Captured::Directory(..) => Content::EMPTY,
    };
    let file = |file: CapturedFile| OutputFile {
        path: file.path,
        executable: file.executable,
        content: content(file.content),
    };
    Ok(AttemptResult {
        outcome: executed.outcome,
        sandbox: executed.sandbox,
        usage_source: executed.usage_source,
        stdout: content(executed.stdout),
        stderr: content(executed.stderr),
        files: executed.files.into_iter().map(file).collect(),
        message: executed.message,
        added: executed.added,
    })
}

/// Stores the large outputs of an attempt here and on the servers. A cancelled attempt does not wait for disk space,
/// because its end frees some.
pub(crate) async fn keep(
    (blobs, contact): (&Blobs, &Contact),
    hold: &mut Hold,
    executed: Executed,
    (is_cancelled, progress): (&AtomicBool, &Progress),
) -> AttemptResult {
    let parts = executed.files.iter().flat_map(|file| match &file.content {
        Captured::Directory(_, blobs) => blobs.as_slice(),
        _ => &[],
    });
    let parts =
        parts.filter_map(|part| if let Captured::File { digest, .. } = part { Some(*digest) } else { None });
    let (mut named, task): (BTreeSet<Digest>, _) = (parts.collect(), executed.attempt.task);
    // The files that a cancelled task keeps have to survive a broken connection.
    let has_kept_files = executed.outcome == Outcome::Cancelled && !executed.files.is_empty();
    let grace = if has_kept_files { SPREAD_TIMEOUT } else { Duration::ZERO };
    let result = store(blobs, hold, executed, is_cancelled).await;
    named.retain(|_| result.directory().is_some());
    named.extend(result.blobs().map(|(_, blob)| blob.digest));
    progress.facts().sending.extend(result.blobs().map(|(_, blob)| blob.digest));
    let listed = result.blobs().map(|(_, blob)| blob).collect();
    let sent = blobs.send_small(listed, |digest| progress.facts().stored(&digest)).await;
    named.retain(|digest| !sent.contains(digest));
    let mut result = match spread((blobs, contact), (task, named), (is_cancelled, progress), grace).await {
        Ok(()) => result,
        Err(error) => {
            tracing::error!(%error, "storing an attempt's outputs in the cluster failed");
            lost(&result, &format!("its outputs could not be stored: {error}"))
        }
    };
    if result.outcome == Outcome::Infrastructure && is_cancelled.load(Ordering::Relaxed) {
        result.outcome = Outcome::Cancelled;
    }
    result
}

/// Copies the blobs of a task's state into this worker's store.
pub(crate) async fn copy_state(hold: &mut Hold, parts: Vec<Captured>) -> Result<BTreeSet<Digest>, BlobError> {
    let (mut named, is_cancelled) = (BTreeSet::new(), AtomicBool::new(false));
    for part in parts {
        if let Content::Blob(blob) = store_one(hold, part, Part::Stream, &is_cancelled).await? {
            named.insert(blob.digest);
        }
    }
    Ok(named)
}

/// Makes the blobs of a task durable, before the cluster learns of them. A cancelled task retries a blob for
/// `cancel_grace`.
pub(crate) async fn spread(
    (blobs, contact): (&Blobs, &Contact),
    (task, named): (TaskId, BTreeSet<Digest>),
    (is_cancelled, progress): (&AtomicBool, &Progress),
    cancel_grace: Duration,
) -> Result<(), BlobsError> {
    let one = |digest| {
        blobs.watched(
            Some(task),
            digest,
            spread_one((blobs, contact.clone()), (task, digest), (is_cancelled, progress), cancel_grace),
        )
    };
    let outcome = stream::iter(named).map(Ok).try_for_each_concurrent(CONCURRENT_BLOBS, one).await;
    progress.facts().sending.clear();
    outcome
}

/// Failures are retried for `SPREAD_TIMEOUT`, and without limit while a disk is full or the servers or the bucket are away,
/// because nobody could read a blob that only this worker has.
async fn spread_one(
    (blobs, mut contact): (&Blobs, Contact),
    (task, digest): (TaskId, Digest),
    (is_cancelled, progress): (&AtomicBool, &Progress),
    cancel_grace: Duration,
) -> Result<(), BlobsError> {
    let mut begun = Instant::now();
    let mut session = contact.session();
    let mut room = RoomWait::default();
    progress.facts().sending.insert(digest);
    let mut first_failure = None;
    while let Err(error) = blobs.spread(&digest, Sender::Task(task, 0)).await {
        let is_refused = waits_after(&error);
        progress.facts().is_refused = is_refused;
        progress.facts().error = Some(error.to_string());
        let is_waiting = is_refused || error.is_interrupted();
        if is_waiting || contact.was_interrupted(session).await {
            (begun, session) = (Instant::now(), contact.session());
        }
        let is_given_up = first_failure.get_or_insert_with(Instant::now).elapsed() >= cancel_grace
            && is_cancelled.load(Ordering::Relaxed);
        if begun.elapsed() >= SPREAD_TIMEOUT || (is_waiting && is_given_up) {
            return Err(error);
        }
        if is_refused { room.wait().await } else { tokio::time::sleep(SPREAD_RETRY_INTERVAL).await }
    }
    progress.facts().stored(&digest);
    Ok(())
}

/// The result of an attempt whose outputs are lost.
fn lost(result: &AttemptResult, message: &str) -> AttemptResult {
    AttemptResult {
        outcome: Outcome::Infrastructure,
        sandbox: result.sandbox,
        usage_source: result.usage_source,
        stdout: Content::EMPTY,
        stderr: Content::EMPTY,
        files: Vec::new(),
        message: message
            .get(..message.floor_char_boundary(limits::MESSAGE_BYTES))
            .unwrap_or_default()
            .to_owned(),
        added: ResultFields::default(),
    }
}

/// Stores large contents in blobs, durably. If that fails, the outcome is an infrastructure error, unless the task has
/// changed the files or printed more than the disk can store: that must not count against the worker.
async fn store(
    blobs: &Blobs,
    hold: &mut Hold,
    executed: Executed,
    is_cancelled: &AtomicBool,
) -> AttemptResult {
    let (outcome, sandbox, usage_source) = (executed.outcome, executed.sandbox, executed.usage_source);
    match store_contents(blobs, hold, executed, is_cancelled).await {
        Ok(result) => result,
        Err(error) => {
            let is_changed = matches!(error, BlobError::Unavailable { .. } | BlobError::Mismatch { .. });
            let (outcome, mut message) = if is_changed && outcome != Outcome::Infrastructure {
                (Outcome::OutputRefused, format!("the stored output was changed: {error}"))
            } else if matches!(error, BlobError::Full { .. }) && !is_cancelled.load(Ordering::Relaxed) {
                (Outcome::OutputLimit, grey_exec::OUTPUT_FILLS_DISK.to_owned())
            } else {
                tracing::error!(%error, "storing an attempt's outputs failed");
                (Outcome::Infrastructure, format!("its outputs could not be stored: {error}"))
            };
            message.truncate(message.floor_char_boundary(limits::MESSAGE_BYTES));
            AttemptResult {
                outcome,
                sandbox,
                usage_source,
                stdout: Content::EMPTY,
                stderr: Content::EMPTY,
                files: Vec::new(),
                message,
                added: ResultFields::default(),
            }
        }
    }
}

async fn store_contents(
    blobs: &Blobs,
    hold: &mut Hold,
    executed: Executed,
    is_cancelled: &AtomicBool,
) -> Result<AttemptResult, BlobError> {
    let stdout = store_one(hold, executed.stdout, Part::Stream, is_cancelled).await?;
    let stderr = store_one(hold, executed.stderr, Part::Stream, is_cancelled).await?;
    let files = store_files(blobs, hold, executed.files, is_cancelled).await?;
    let Executed { outcome, sandbox, usage_source, message, mut added, .. } = executed;
    for list in Vec::from_iter(added.lists_mut()) {
        if let Content::Inline(bytes) = list {
            *list =
                store_one(hold, Captured::Inline(core::mem::take(bytes)), Part::Stream, is_cancelled).await?;
        }
    }
    Ok(AttemptResult { outcome, sandbox, usage_source, stdout, stderr, files, message, added })
}

async fn store_files(
    blobs: &Blobs,
    hold: &mut Hold,
    files: Vec<CapturedFile>,
    is_cancelled: &AtomicBool,
) -> Result<Vec<OutputFile>, BlobError> {
    let (mut room_bytes, mut small, mut planned) = (INLINE_FILES_BYTES, BTreeMap::new(), Vec::new());
    for file in files {
        let (part, mut blob) = (Part::File { room_bytes }, None);
        match &file.content {
            Captured::Inline(bytes) if bytes.len() <= part.inline_bytes() => room_bytes -= bytes.len(),
            // The hold of a write ends with it.
            large => {
                hold_all(hold, large);
                small.extend(for_batch(large).inspect(|(reference, _)| blob = Some(*reference)));
            }
        }
        planned.push((file, part, blob));
    }
    let (stored, mut writes) = (store_small(blobs, small).await?, Vec::new());
    for (CapturedFile { path, executable, content }, part, blob) in planned {
        let blob = blob.filter(|blob| stored.contains(&blob.digest));
        writes.push(async move {
            let content = match blob {
                Some(blob) => Ok(Content::Blob(blob)),
                None => store_one(&mut blobs.local.hold(), content, part, is_cancelled).await,
            };
            content.map(|content| OutputFile { path, executable, content })
        });
    }
    stream::iter(writes).buffered(CONCURRENT_BLOBS).try_collect().await
}

fn for_batch(captured: &Captured) -> Option<(BlobReference, SmallBlob)> {
    match *captured {
        Captured::Inline(ref bytes) => {
            Some((BlobReference::of(bytes), SmallBlob::Bytes(bytes.clone().into())))
        }
        Captured::File { ref path, size_bytes, digest } => {
            Some((BlobReference { digest, size_bytes }, SmallBlob::File(path.clone(), size_bytes)))
        }
        Captured::Directory(..) => None,
    }
}

/// Stores small files in batches, and returns those that are stored. The others wait for disk space one by one.
async fn store_small(
    blobs: &Blobs,
    files: BTreeMap<BlobReference, SmallBlob>,
) -> Result<BTreeSet<Digest>, BlobError> {
    let put = |files: Vec<(BlobReference, SmallBlob)>| async move {
        let files = files.into_iter().map(|(blob, content)| (blob.digest, content)).collect();
        match blobs.local.clone().put_batch(files, SystemTime::now()).await {
            Err(BlobError::Full { .. }) => Ok(Vec::new()),
            stored => stored,
        }
    };
    let batches = batch::group(files, |(blob, _)| blob.size_bytes);
    let stored: Vec<Digest> =
        stream::iter(batches).map(put).buffer_unordered(batch::CONCURRENT).try_concat().await?;
    Ok(stored.into_iter().collect())
}

fn hold_all(hold: &mut Hold, captured: &Captured) {
    match captured {
        Captured::Inline(bytes) => hold.add(Digest::of(bytes)),
        Captured::File { digest, .. } => hold.add(*digest),
        Captured::Directory(_, blobs) => blobs.iter().for_each(|blob| hold_all(hold, blob)),
    }
}

/// Waits for disk space, longer each time. Returns the error if it has another cause, or if the disk can never hold the
/// blob beside the file that it is copied from. `file` is that file.
async fn wait_for_room(
    error: BlobError,
    file: Option<(&Path, u64)>,
    room: &mut RoomWait,
    is_cancelled: &AtomicBool,
) -> Result<(), BlobError> {
    let fits = |(path, size_bytes): (&Path, u64)| {
        could_hold(path.parent().unwrap_or(path), size_bytes.saturating_mul(2))
    };
    if !matches!(error, BlobError::Full { .. })
        || !file.is_none_or(fits)
        || is_cancelled.load(Ordering::Relaxed)
    {
        return Err(error);
    }
    waits_for_room(&error);
    room.wait().await;
    Ok(())
}

#[derive(Clone, Copy)]
enum Part {
    /// It was hashed while the task ran and could change it, so it is checked again.
    Stream,
    /// It was hashed after the task's end. So many bytes still fit into the report.
    File { room_bytes: usize },
}

impl Part {
    /// The size up to which it travels inside the report.
    fn inline_bytes(self) -> usize {
        match self {
            Part::Stream => limits::INLINE_OUTPUT_BYTES,
            Part::File { room_bytes } => room_bytes.min(limits::INLINE_OUTPUT_BYTES),
        }
    }
}

async fn store_one(
    hold: &mut Hold,
    captured: Captured,
    part: Part,
    is_cancelled: &AtomicBool,
) -> Result<Content, BlobError> {
    let mut room = RoomWait::default();
    match captured {
        Captured::Directory(directory, blobs) => {
            for blob in blobs {
                Box::pin(store_one(hold, blob, Part::File { room_bytes: 0 }, is_cancelled)).await?;
            }
            Ok(Content::Directory(directory))
        }
        Captured::Inline(bytes) if bytes.len() <= part.inline_bytes() => Ok(Content::Inline(bytes)),
        Captured::Inline(bytes) => {
            let size_bytes = bytes.len() as u64;
            let bytes = Bytes::from(bytes);
            let digest = loop {
                match hold.put(bytes.clone()).await {
                    Ok(digest) => break digest,
                    Err(error) => wait_for_room(error, None, &mut room, is_cancelled).await?,
                }
            };
            Ok(Content::Blob(BlobReference { digest, size_bytes }))
        }
        Captured::File { path, size_bytes, digest } => {
            while let Err(error) = match part {
                Part::Stream => hold.put_file(&path, &digest, size_bytes).await,
                Part::File { .. } => hold.link_file(&path, &digest, size_bytes).await,
            } {
                // An output file becomes its blob, so only a stream needs its size a second time.
                let copied = matches!(part, Part::Stream).then_some((path.as_path(), size_bytes));
                wait_for_room(error, copied, &mut room, is_cancelled).await?;
            }
            Ok(Content::Blob(BlobReference { digest, size_bytes }))
        }
    }
}
