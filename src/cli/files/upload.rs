//! Uploads the inputs that the cluster does not have yet.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use grey_api::{BlobCreated, BlobQuery, BlobsMissing, Client};
use grey_taskfile::inputs::Inputs;

use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::cli::units;

/// Number of digests in a request.
const MAX_DIGESTS: usize = 1_000;
/// The most times that a submission is repeated because the leader has changed since the upload.
const MAX_RESENDS: usize = 5;

/// The progress of an upload.
#[derive(Default)]
struct Sent {
    files: Cell<u64>,
    bytes: Cell<u64>,
    /// Bytes of all files that the cluster needs, as far as it has said.
    needed_bytes: Cell<u64>,
    /// Sent bytes of the next file.
    current: Arc<AtomicU64>,
}

impl Sent {
    fn shown(&self) -> String {
        let bytes = self.bytes.get() + self.current.load(Ordering::Relaxed);
        let [bytes, needed] = [bytes, self.needed_bytes.get()].map(units::shown_size);
        format!("sending the inputs, {bytes} of {needed}")
    }
}

/// Uploads the inputs that the cluster does not have.
pub async fn send(inputs: &Inputs, client: &Client, output: &Output) -> Result<(), CliError> {
    let sent = Sent::default();
    output.during_changing(|| sent.shown(), send_missing(inputs, client, &sent)).await?;
    if sent.files.get() > 0 {
        output.note(&format!("sent {} file(s), {}", sent.files.get(), units::shown_size(sent.bytes.get())));
    }
    Ok(())
}

/// Calls `submit` after [`send`]. Only the leader knows a tenant's uploads, so a new leader needs them again.
pub async fn resending<T>(
    inputs: &Inputs,
    client: &Client,
    output: &Output,
    submit: impl AsyncFn() -> Result<T, CliError>,
) -> Result<T, CliError> {
    for _ in 0..MAX_RESENDS {
        match submit().await {
            Err(error) if error.message.ends_with("was not sent") && inputs.digests().next().is_some() => {
                send(inputs, client, output).await?;
            }
            outcome => return outcome,
        }
    }
    submit().await
}

async fn send_missing(inputs: &Inputs, client: &Client, sent: &Sent) -> Result<(), CliError> {
    let digests: Vec<String> = inputs.digests().cloned().collect();
    for digests in digests.chunks(MAX_DIGESTS) {
        let query = BlobQuery { digests: digests.to_vec() };
        let answer: BlobsMissing = client.post_repeatable("/v1/blobs/missing", &query).await?;
        let lengths = answer.missing.iter().filter_map(|digest| inputs.size_bytes(digest));
        sent.needed_bytes.set(sent.needed_bytes.get() + lengths.sum::<u64>());
        for digest in answer.missing {
            let Some((file, length)) = inputs.open(&digest)? else { continue };
            let kept: BlobCreated = client.post_file("/v1/blobs", file, length, &sent.current).await?;
            if kept.digest != digest {
                return Err(CliError::failed("an input changed while it was sent").hint("run it again"));
            }
            sent.files.set(sent.files.get() + 1);
            sent.bytes.set(sent.bytes.get() + length);
            sent.current.store(0, Ordering::Relaxed);
        }
    }
    Ok(())
}
