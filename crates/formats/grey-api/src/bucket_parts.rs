//! Reads and writes parts of blobs in a cluster's bucket, at URLs that a server has signed.

use std::time::Duration;

use bytes::Bytes;
use reqwest::redirect::Policy;
use reqwest::{RequestBuilder, Response};

/// A request that sends at most this much is sent a second time, if it has no answer after the delay.
const MAX_HEDGED_BYTES: usize = 256 << 10;
const HEDGE_DELAY: Duration = Duration::from_secs(3);
/// The time for any answer of a bucket that this machine reaches.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval of probes during a transfer. Its own time limit must allow for slow links.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The reason why the transfer of a part failed. It never has the URL, whose signature is a secret.
#[derive(Debug, thiserror::Error)]
pub enum PartError {
    /// There was no complete response.
    #[error("{0}")]
    Request(String),
    /// The bucket refused the request, or redirected it.
    #[error("status {0}")]
    Status(u16),
    /// The bucket has other content at the URL.
    #[error("a part does not have the expected length")]
    Length,
}

fn failed(error: reqwest::Error) -> PartError {
    PartError::Request(error.without_url().to_string())
}

/// A client of a cluster's bucket. It follows no redirect, which would send a tenant's data to a host that no server
/// has named.
#[derive(Debug)]
pub struct PartClient(reqwest::Client);

impl PartClient {
    /// A client with time limits for a connection, and for the whole transfer of a part.
    pub fn new(connect_timeout: Duration, part_timeout: Duration) -> Result<PartClient, PartError> {
        let builder = crate::web::client().redirect(Policy::none());
        builder.connect_timeout(connect_timeout).timeout(part_timeout).build().map(PartClient).map_err(failed)
    }

    /// Whether the bucket of a URL answers this machine at all. The request has no signature, so a refusal counts.
    pub async fn reaches(&self, url: &str) -> bool {
        let unsigned = url.split_once('?').map_or(url, |(unsigned, _)| unsigned);
        self.0.head(unsigned).timeout(PROBE_TIMEOUT).send().await.is_ok()
    }

    /// Gives up a transfer when the bucket has missed 2 probes in a row.
    async fn watched<T>(
        &self,
        url: &str,
        transfer: impl Future<Output = Result<T, PartError>>,
    ) -> Result<T, PartError> {
        let silence = async {
            loop {
                tokio::time::sleep(PROBE_INTERVAL).await;
                if !self.reaches(url).await && !self.reaches(url).await {
                    return PartError::Request("the bucket has stopped answering".to_owned());
                }
            }
        };
        tokio::select! {
            outcome = transfer => outcome,
            error = silence => Err(error),
        }
    }

    /// Reads a part of this size.
    pub async fn read(&self, url: &str, size_bytes: u64) -> Result<Bytes, PartError> {
        let transfer = async {
            let response = hedged(|| self.0.get(url)).await?;
            if response.content_length() != Some(size_bytes) {
                return Err(PartError::Length);
            }
            response.bytes().await.map_err(failed)
        };
        self.watched(url, transfer).await
    }

    /// Writes a part.
    pub async fn write(&self, url: &str, part: Bytes) -> Result<(), PartError> {
        let request = || self.0.put(url).body(part.clone());
        let transfer = async {
            if part.len() <= MAX_HEDGED_BYTES { hedged(request).await } else { send(request()).await }
        };
        self.watched(url, transfer).await.map(drop)
    }
}

/// The first request goes on beside the second one, so that a store that is only slow still works.
async fn hedged(request: impl Fn() -> RequestBuilder) -> Result<Response, PartError> {
    let second = async {
        tokio::time::sleep(HEDGE_DELAY).await;
        send(request()).await
    };
    tokio::select! {
        answer = send(request()) => answer,
        answer = second => answer,
    }
}

async fn send(request: RequestBuilder) -> Result<Response, PartError> {
    let response = request.send().await.map_err(failed)?;
    let status = response.status();
    if status.is_success() { Ok(response) } else { Err(PartError::Status(status.as_u16())) }
}
