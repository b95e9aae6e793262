//! Uploads the inputs that the cluster does not have yet.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use grey_api::{
    BlobCreated, BlobQuery, BlobRequest, Call, Client, ClientError, Reason, batch, calls, queries,
};
use grey_inputs::{Inputs, Upload};

use super::cluster_bucket;
use crate::error::Error;
use crate::{Bar, Progress, Reporter, harmless, units};

/// The most remarks of a kind that are reported.
const MAX_REMARKS: usize = 10;
/// Number of digests in a request.
const MAX_DIGESTS: usize = 1_000;
/// The most times that a submission is repeated because the leader has changed since the upload.
const MAX_RESENDS: usize = 5;

/// Blobs that are sent at the same time, so that a server syncs them together.
const CONCURRENT_UPLOADS: usize = 4;
/// A larger file is sent in parts of this size, and a broken upload repeats only one.
const PART_BYTES: u64 = 64 << 20;

/// The progress of an upload.
#[derive(Default)]
struct Sent {
    /// Bytes of all blobs that the cluster needs.
    needed_bytes: Cell<u64>,
    /// Bytes of the requests that have ended.
    bytes: Cell<u64>,
    /// Bytes of those that have not.
    current: RefCell<Vec<Arc<AtomicU64>>>,
}

impl Sent {
    fn bar(&self, passed: Duration) -> Bar {
        let current: u64 = self.current.borrow().iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum();
        let (done, total) = (self.bytes.get() + current, self.needed_bytes.get());
        let [bytes, needed, rate] = [done, total, done / passed.as_secs().max(1)].map(units::shown_size);
        Bar { label: "uploading".to_owned(), done, total, text: format!("{bytes} of {needed}, {rate}/s") }
    }

    async fn post(
        &self,
        client: &Client,
        upload: Call<BlobCreated, queries::UploadPart>,
        file: File,
        length_bytes: u64,
    ) -> Result<BlobCreated, Error> {
        let counter = Arc::default();
        self.current.borrow_mut().push(Arc::clone(&counter));
        let created = client.send_file(upload, file, length_bytes, &counter).await?;
        self.current.borrow_mut().retain(|other| !Arc::ptr_eq(other, &counter));
        self.bytes.set(self.bytes.get() + length_bytes);
        Ok(created)
    }
}

/// Names the effects that the user's rules and symlinks have on the files of tasks.
pub fn report_remarks(inputs: &Inputs, reporter: &dyn Reporter) {
    let remarks = inputs.take_remarks();
    for remark in remarks.iter().take(MAX_REMARKS) {
        reporter.note(&harmless(&remark.to_string()));
    }
    if let Some(more @ 1..) = remarks.len().checked_sub(MAX_REMARKS) {
        reporter.note(&format!("and {more} more like these; --dry-run lists every symlink"));
    }
}

/// Uploads the inputs that the cluster does not have.
pub async fn send(inputs: &Inputs, client: &Client, reporter: &dyn Reporter) -> Result<(), Error> {
    report_remarks(inputs, reporter);
    for (name, digest) in inputs.pinned_images().iter().filter(|(name, _)| name.digest.is_none()) {
        reporter.note(&format!("{name} is sha256:{digest}"));
    }
    send_blobs(inputs, client, reporter).await
}

/// Uploads one of the inputs, whether the cluster believes that it has it or not.
pub async fn replace(inputs: &Inputs, client: &Client, digest: &str) -> Result<(), Error> {
    send_one(inputs, client, digest.to_owned(), (Some(0), false), &Sent::default()).await
}

async fn send_blobs(inputs: &Inputs, client: &Client, reporter: &dyn Reporter) -> Result<(), Error> {
    let sent = Sent::default();
    let draw = |passed| reporter.bars(&[sent.bar(passed)], "");
    let count = reporter.drawing(draw, send_missing(inputs, client, &sent)).await?;
    if cluster_bucket::has_relayed() {
        reporter
            .note("this machine cannot write to the cluster's bucket, so a server has relayed the inputs");
    }
    if count > 0 {
        // The blobs of a directory or an image are no files of the user.
        let files = if inputs.has_directories() || !inputs.pinned_images().is_empty() {
            String::new()
        } else {
            format!("{count} file(s), ")
        };
        reporter.note(&format!("sent {files}{}", units::shown_size(sent.bytes.get())));
    }
    Ok(())
}

/// Calls `submit` after [`send`]. A new leader may lack some of the uploads, and then gets them again.
pub async fn resending<T>(
    inputs: &Inputs,
    client: &Client,
    reporter: &dyn Reporter,
    submit: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    for _ in 0..MAX_RESENDS {
        match submit().await {
            Err(error) if error.has_reason(Reason::BlobNotSent) && inputs.digests().next().is_some() => {
                send_blobs(inputs, client, reporter).await?;
            }
            outcome => return outcome,
        }
    }
    submit().await
}

/// Returns the number of blobs that were missing.
async fn send_missing(inputs: &Inputs, client: &Client, sent: &Sent) -> Result<usize, Error> {
    let (digests, mut missing): (Vec<String>, _) = (inputs.digests().cloned().collect(), Vec::new());
    for digests in digests.chunks(MAX_DIGESTS) {
        let query = BlobQuery { digests: digests.to_vec() };
        let answer = client.call(calls::list_missing_blobs(&query)).await?;
        for digest in answer.missing {
            let received_bytes =
                answer.received.as_ref().map(|received| received.get(&digest).copied().unwrap_or(0));
            let left_bytes =
                inputs.size_bytes(&digest).unwrap_or(0).saturating_sub(received_bytes.unwrap_or(0));
            sent.needed_bytes.set(sent.needed_bytes.get() + left_bytes);
            missing.push((digest, received_bytes, answer.has_bucket));
        }
    }
    let count = missing.iter().filter(|(digest, ..)| !inputs.is_time_list(digest)).count();
    let stored =
        send_small(inputs, client, missing.iter().map(|(digest, ..)| digest.clone()).collect(), sent).await?;
    missing.retain(|(digest, ..)| !stored.contains(digest));
    let send = |(digest, received_bytes, has_bucket): &'_ (String, Option<u64>, bool)| {
        send_one(inputs, client, digest.clone(), (*received_bytes, *has_bucket), sent)
    };
    let at_once = if inputs.is_sent_in_turn() { 1 } else { CONCURRENT_UPLOADS };
    stream::iter(&missing).map(Ok).try_for_each_concurrent(at_once, send).await?;
    Ok(count)
}

/// Sends the small ones of these blobs in batches, and returns those that are stored. It stops at a refusal: an earlier
/// version takes single blobs, and their errors name the file.
async fn send_small(
    inputs: &Inputs,
    client: &Client,
    digests: Vec<String>,
    sent: &Sent,
) -> Result<BTreeSet<String>, Error> {
    let send = async |digests: Vec<String>| -> Result<Option<Vec<String>>, Error> {
        let files: Vec<Bytes> =
            digests.iter().map(|digest| read(inputs, digest)).collect::<Result<_, _>>()?;
        let stored = match client.call(calls::upload_blob_batch().with_bytes(batch::encode(&files))).await {
            Err(ClientError::Refused(_) | ClientError::Broken { .. }) => return Ok(None),
            stored => stored?,
        };
        if let Some((digest, _)) = digests.iter().zip(&stored.digests).find(|(own, stored)| own != stored) {
            return Err(inputs.changed(digest).into());
        }
        sent.bytes.set(sent.bytes.get() + files.iter().map(|file| file.len() as u64).sum::<u64>());
        Ok(Some(stored.digests))
    };
    let batches = batch::group(digests, |digest| inputs.size_bytes(digest).unwrap_or(u64::MAX));
    let at_once = if inputs.is_sent_in_turn() { 1 } else { batch::CONCURRENT };
    let (mut sending, mut stored) =
        (stream::iter(batches).map(send).buffer_unordered(at_once), BTreeSet::new());
    while let Some(Some(digests)) = sending.try_next().await? {
        stored.extend(digests);
    }
    Ok(stored)
}

fn read(inputs: &Inputs, digest: &str) -> Result<Bytes, Error> {
    match inputs.open(digest)?.ok_or_else(|| inputs.changed(digest))? {
        Upload::Bytes(bytes) => Ok(bytes.into()),
        Upload::File(file, size_bytes) => {
            let mut bytes = Vec::with_capacity(size_bytes as usize);
            file.take(size_bytes)
                .read_to_end(&mut bytes)
                .map_err(|error| Error::io("read", "an input", &error))?;
            Ok(bytes.into())
        }
    }
}

/// `received_bytes` have arrived before; `None` if the server takes no parts.
async fn send_one(
    inputs: &Inputs,
    client: &Client,
    digest: String,
    (received_bytes, has_bucket): (Option<u64>, bool),
    sent: &Sent,
) -> Result<(), Error> {
    let Some((upload, size_bytes)) = inputs.open(&digest)?.zip(inputs.size_bytes(&digest)) else {
        return Ok(());
    };
    let blob = BlobRequest { digest: digest.clone(), size_bytes };
    if has_bucket
        && cluster_bucket::upload(client, &blob, &upload, &sent.bytes)
            .await
            .map_err(|error| changed_if_refused(error, inputs, &digest))?
    {
        return Ok(());
    }
    let kept: BlobCreated = match (upload, received_bytes) {
        (Upload::Bytes(bytes), _) => {
            let length_bytes = bytes.len() as u64;
            let kept = client.call(calls::upload_blob().with_bytes(bytes.into())).await?;
            sent.bytes.set(sent.bytes.get() + length_bytes);
            kept
        }
        (Upload::File(file, size_bytes), Some(offset)) if size_bytes > PART_BYTES => {
            let sending = send_parts(client, &digest, (file, size_bytes), offset, sent).await;
            return sending.map_err(|error| changed_if_refused(error, inputs, &digest));
        }
        (Upload::File(file, size_bytes), _) => {
            sent.post(client, calls::upload_blob(), file, size_bytes).await?
        }
    };
    if kept.digest == digest { Ok(()) } else { Err(inputs.changed(&digest).into()) }
}

fn changed_if_refused(error: Error, inputs: &Inputs, digest: &str) -> Error {
    if error.has_reason(Reason::DigestMismatch) { inputs.changed(digest).into() } else { error }
}

async fn send_parts(
    client: &Client,
    digest: &str,
    (mut file, size_bytes): (File, u64),
    mut offset: u64,
    sent: &Sent,
) -> Result<(), Error> {
    let unreadable = |error| Error::io("read", "an input", &error);
    let (start, mut restarts) = (file.stream_position().map_err(unreadable)?, 0..MAX_RESENDS);
    while offset < size_bytes {
        let part =
            file.seek(SeekFrom::Start(start + offset)).and_then(|_| file.try_clone()).map_err(unreadable)?;
        let upload = calls::upload_blob().digest(digest).size_bytes(size_bytes).offset(offset);
        let answer = sent.post(client, upload, part, PART_BYTES.min(size_bytes - offset)).await;
        let received_bytes = answer?.size_bytes;
        // Another server, or one that has restarted, has none of the earlier parts.
        if received_bytes <= offset && restarts.next().is_none() {
            return Err(Error::failed("the cluster has lost the start of an upload again and again")
                .hint("let only one command send this file at a time"));
        }
        offset = received_bytes;
    }
    Ok(())
}
