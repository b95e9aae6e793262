//! Transfers with the bucket of a cluster, at addresses that its leader signs. If this machine cannot reach them, the
//! content goes through a server.

use std::cell::Cell;
use std::io::{Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use grey_api::{BlobPart, BlobParts, BlobRequest, Client, FileStatus, PartClient, TaskResult, calls};
use grey_inputs::Upload;
use grey_proof::{Digest, StreamDigest};
use tokio::sync::OnceCell;

use crate::error::Error;
use crate::system::cache_directory;

/// Parts of a blob that are transferred at the same time.
const CONCURRENT_PARTS: usize = 3;
/// The most bytes of a part, which is in memory.
const MAX_PART_BYTES: u64 = 64 << 20;
/// Tries without progress, and the pause between them.
const TRIES: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const PART_TIMEOUT: Duration = Duration::from_secs(600);
/// A smaller file goes through a server, which takes fewer requests.
const MIN_DIRECT_BYTES: u64 = 1 << 20;
/// For this time after a probe has failed, later commands probe only for a file of this size.
const NOTE_LIFETIME: Duration = Duration::from_secs(3_600);
const WORTH_A_PROBE_BYTES: u64 = 64 << 20;

/// Set once transfers have failed although the leader reaches the bucket.
static IS_OUT_OF_REACH: AtomicBool = AtomicBool::new(false);

/// Set once an input that is meant for the bucket has gone to a server.
static HAS_RELAYED: AtomicBool = AtomicBool::new(false);

/// Whether this machine has failed to write an input to the bucket.
pub fn has_relayed() -> bool {
    HAS_RELAYED.load(Ordering::Relaxed)
}

fn is_out_of_reach() -> bool {
    IS_OUT_OF_REACH.load(Ordering::Relaxed)
}

/// The file that notes a failed probe of a URL's host.
fn note_of(url: &str) -> Option<PathBuf> {
    Some(
        cache_directory()?
            .join("silent-buckets")
            .join(Digest::of(url.split('/').nth(2)?.as_bytes()).to_string()),
    )
}

/// Whether this machine reaches the bucket, which has just answered the leader. A firewall that drops packets would
/// otherwise cost each command several timeouts.
async fn has_way(url: &str, size_bytes: u64) -> bool {
    static HAS_WAY: OnceCell<bool> = OnceCell::const_new();
    let note = note_of(url);
    let age = note.as_ref().and_then(|note| note.metadata().ok()?.modified().ok()?.elapsed().ok());
    if size_bytes < WORTH_A_PROBE_BYTES && age.is_some_and(|age| age < NOTE_LIFETIME) {
        return false;
    }
    let probe = async {
        let Some(client) = part_client() else { return false };
        let has_way = client.reaches(url).await;
        // A failure here costs only time.
        match &note {
            Some(note) if has_way => drop(std::fs::remove_file(note)),
            Some(note) => {
                drop(note.parent().map(std::fs::create_dir_all));
                drop(std::fs::write(note, "\n"));
            }
            None => {}
        }
        IS_OUT_OF_REACH.fetch_or(!has_way, Ordering::Relaxed);
        has_way
    };
    *HAS_WAY.get_or_init(|| probe).await
}

fn part_client() -> Option<&'static PartClient> {
    static CLIENT: OnceLock<Option<PartClient>> = OnceLock::new();
    CLIENT.get_or_init(|| PartClient::new(CONNECT_TIMEOUT, PART_TIMEOUT).ok()).as_ref()
}

/// Writes a part; `None` after a failure.
async fn put(part: &BlobPart, bytes: Vec<u8>) -> Option<()> {
    part_client()?.write(&part.url, bytes.into()).await.ok()
}

/// Reads a part; `None` after a failure.
async fn get(part: &BlobPart) -> Option<Bytes> {
    part_client()?.read(&part.url, part.size_bytes).await.ok()
}

fn read_part(upload: &Upload, start: u64, part: &BlobPart) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; part.size_bytes.min(MAX_PART_BYTES) as usize];
    match upload {
        Upload::Bytes(all) => all.get(part.offset as usize..).unwrap_or_default().read_exact(&mut bytes)?,
        Upload::File(file, _) => {
            let mut file: &std::fs::File = file;
            file.seek(SeekFrom::Start(start + part.offset))?;
            file.read_exact(&mut bytes)?;
        }
    }
    Ok(bytes)
}

/// Writes a blob to the bucket, and adds its progress to `sent_bytes`. Returns false if a server has to take it.
pub async fn upload(
    client: &Client,
    blob: &BlobRequest,
    upload: &Upload,
    sent_bytes: &Cell<u64>,
) -> Result<bool, Error> {
    if blob.size_bytes < MIN_DIRECT_BYTES {
        return Ok(false);
    }
    let unreadable = |error| Error::io("read", "an input", &error);
    let start = if let Upload::File(file, _) = upload {
        Seek::stream_position(&mut &*file).map_err(unreadable)?
    } else {
        0
    };
    let (mut checked_bytes, mut tries) = (0, 0);
    while !is_out_of_reach() {
        // While the bucket fails for the leader too, this request waits.
        let next = client.call(calls::upload_blob_parts(blob)).await?;
        if next.size_bytes == blob.size_bytes {
            return Ok(true);
        }
        if let Some(part) = next.parts.first()
            && !has_way(&part.url, blob.size_bytes).await
        {
            break;
        }
        tries = if next.size_bytes == checked_bytes { tries + 1 } else { 1 };
        checked_bytes = next.size_bytes;
        if tries > TRIES {
            IS_OUT_OF_REACH.store(true, Ordering::Relaxed);
            break;
        }
        let send = async |part: &BlobPart| {
            let is_sent = put(part, read_part(upload, start, part).map_err(unreadable)?).await.is_some();
            sent_bytes.set(sent_bytes.get() + if is_sent { part.size_bytes } else { 0 });
            Ok::<_, Error>(is_sent)
        };
        let sent = stream::iter(&next.parts).map(send).buffered(CONCURRENT_PARTS);
        if !sent.try_all(core::future::ready).await? {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    if let Upload::File(file, _) = upload {
        Seek::seek(&mut &*file, SeekFrom::Start(start)).map_err(unreadable)?;
    }
    HAS_RELAYED.store(true, Ordering::Relaxed);
    Ok(false)
}

/// The content of an output file from the bucket, checked at its end; `None` if it has to come from a server.
/// After an error of the stream, a server has to send the file.
pub async fn download<'a>(
    client: &'a Client,
    result: &TaskResult,
    file: &'a FileStatus,
) -> Option<LocalBoxStream<'a, Result<Bytes, Error>>> {
    if file.size_bytes < MIN_DIRECT_BYTES || is_out_of_reach() {
        return None;
    }
    let urls = calls::get_task_output_parts(&result.task, file.number.into()).attempt(result.attempt);
    // After a failure, a server sends the file or says why it cannot.
    let first = client.call(urls.clone()).await.ok()?;
    if !has_way(&first.parts.first()?.url, file.size_bytes).await {
        return None;
    }
    let renewal = urls.clone();
    let failed = || Error::unreachable("the download from the cluster's bucket failed");
    let batches = stream::try_unfold((Some(first), 0), move |(known, offset): (Option<BlobParts>, u64)| {
        let urls = urls.clone().offset(offset);
        async move {
            if offset >= file.size_bytes {
                return Ok(None);
            }
            let parts = if let Some(known) = known { known.parts } else { client.call(urls).await?.parts };
            let end = parts
                .last()
                .map(|last| last.offset + last.size_bytes)
                .filter(|end| *end > offset)
                .ok_or_else(failed)?;
            Ok::<_, Error>(Some((stream::iter(parts).map(Ok::<_, Error>), (None, end))))
        }
    });
    let read = move |part: BlobPart| {
        let renewal = renewal.clone().offset(part.offset);
        async move {
            if let Some(piece) = get(&part).await {
                return Ok(piece);
            }
            // The URL or its keys may have expired.
            get(client.call(renewal).await?.parts.first().ok_or_else(failed)?).await.ok_or_else(failed)
        }
    };
    let (mut hash, mut left_bytes) = (StreamDigest::new(), file.size_bytes);
    let checked = batches.try_flatten().map_ok(read).try_buffered(CONCURRENT_PARTS).map(move |piece| {
        let piece = piece.inspect_err(|_| IS_OUT_OF_REACH.store(true, Ordering::Relaxed))?;
        hash.update(&piece);
        left_bytes = left_bytes.saturating_sub(piece.len() as u64);
        if left_bytes == 0 && hash.clone().finish().1.to_string() != file.digest {
            Err(failed())
        } else {
            Ok(piece)
        }
    });
    Some(checked.boxed_local())
}
