//! The download of a layer, which continues where it broke off.

use std::fs::File;
use std::io::{Seek, SeekFrom, Write};

use grey_api::BlobRequest;
use grey_proof::StreamDigest;
use reqwest::header::CONTENT_RANGE;
use reqwest::{Method, Response, StatusCode};

use super::repository::{Repository, cause};
use super::retry::{Failure, Kind, header};
use crate::error::Error;

/// How often a layer may arrive with other content.
const MAX_WRONG_COPIES: u32 = 3;
/// A try that gets this much further than all before it costs no retry. So the size of a layer limits its tries.
const MIN_PROGRESS_BYTES: u64 = 64 << 10;

pub(super) struct Download<'a> {
    layer: &'a BlobRequest,
    file: &'a mut File,
    /// The digest of the first `received_bytes` of the file.
    hash: StreamDigest,
    received_bytes: u64,
    furthest_bytes: u64,
    wrong_copies: u32,
}

fn unwritable(error: std::io::Error) -> Error {
    Error::io("write a layer to", std::env::temp_dir().display(), &error)
        .hint("TMPDIR names another directory")
}

/// The position in the layer at which an answer begins. A server may ignore `Range`, and send everything.
fn start_of(answer: &Response) -> Option<u64> {
    if answer.status() != StatusCode::PARTIAL_CONTENT {
        return Some(0);
    }
    header(answer, CONTENT_RANGE)?.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}

impl<'a> Download<'a> {
    pub(super) fn new(layer: &'a BlobRequest, file: &'a mut File) -> Download<'a> {
        Download {
            layer,
            file,
            hash: StreamDigest::new(),
            received_bytes: 0,
            furthest_bytes: 0,
            wrong_copies: 0,
        }
    }

    fn restart(&mut self) {
        (self.hash, self.received_bytes) = (StreamDigest::new(), 0);
    }

    /// An answer that begins at `received_bytes`, which become 0 if the registry cannot continue.
    async fn rest(&mut self, repository: &mut Repository) -> Result<Response, Failure> {
        let path = format!("blobs/sha256:{}", self.layer.digest);
        if self.received_bytes > 0 {
            match repository.request(Method::GET, &path, self.received_bytes).await {
                Ok(answer) if start_of(&answer) == Some(self.received_bytes) => return Ok(answer),
                Ok(answer) if start_of(&answer) == Some(0) => {
                    self.restart();
                    return Ok(answer);
                }
                Ok(_) | Err(Failure { kind: Kind::Rejected, .. }) => self.restart(),
                Err(failure) => return Err(failure),
            }
        }
        repository.request(Method::GET, &path, 0).await
    }

    /// One try. It succeeds when the file has the layer's size and digest.
    pub(super) async fn resume(&mut self, repository: &mut Repository) -> Result<(), Failure> {
        let mut answer = self.rest(repository).await?;
        self.file.seek(SeekFrom::Start(self.received_bytes)).map_err(unwritable)?;
        let reason = loop {
            match answer.chunk().await {
                Ok(Some(piece)) if piece.len() as u64 > self.layer.size_bytes - self.received_bytes => {
                    return Err(self.wrong_copy());
                }
                Ok(Some(piece)) => {
                    self.file.write_all(&piece).map_err(unwritable)?;
                    self.hash.update(&piece);
                    self.received_bytes += piece.len() as u64;
                }
                Ok(None) => break "the answer is too short".to_owned(),
                Err(error) => break cause(&error),
            }
        };
        if self.received_bytes < self.layer.size_bytes {
            return Err(self.broke_off(&reason));
        }
        if self.hash.clone().finish().1.to_string() != self.layer.digest {
            return Err(self.wrong_copy());
        }
        Ok(())
    }

    fn broke_off(&mut self, reason: &str) -> Failure {
        let has_progress = self.received_bytes >= self.furthest_bytes + MIN_PROGRESS_BYTES;
        self.furthest_bytes = self.furthest_bytes.max(self.received_bytes);
        let kind = if has_progress { Kind::Interrupted } else { Kind::Transient(None) };
        let message = format!(
            "the layer sha256:{} breaks off after {} of {} bytes ({reason})",
            self.layer.digest, self.received_bytes, self.layer.size_bytes
        );
        kind.of(Error::failed(message).hint("check the network, and any proxy in front of the registry"))
    }

    fn wrong_copy(&mut self) -> Failure {
        self.restart();
        self.furthest_bytes = 0;
        self.wrong_copies += 1;
        let kind = if self.wrong_copies < MAX_WRONG_COPIES { Kind::Transient(None) } else { Kind::Permanent };
        let digest = &self.layer.digest;
        kind.of(Error::failed(format!("the registry sent the wrong data for the layer sha256:{digest}")))
    }
}
