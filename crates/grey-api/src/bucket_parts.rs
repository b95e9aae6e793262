//! Reads and writes parts of blobs in a cluster's bucket, at URLs that a server has signed.

use std::time::Duration;

use bytes::Bytes;
use reqwest::redirect::Policy;
use reqwest::{RequestBuilder, Response};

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
    #[error("a part has another length")]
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
        let builder = reqwest::Client::builder().redirect(Policy::none());
        builder.connect_timeout(connect_timeout).timeout(part_timeout).build().map(PartClient).map_err(failed)
    }

    /// Reads a part of this size.
    pub async fn read(&self, url: &str, size_bytes: u64) -> Result<Bytes, PartError> {
        let response = send(self.0.get(url)).await?;
        if response.content_length() != Some(size_bytes) {
            return Err(PartError::Length);
        }
        response.bytes().await.map_err(failed)
    }

    /// Writes a part.
    pub async fn write(&self, url: &str, part: Bytes) -> Result<(), PartError> {
        send(self.0.put(url).body(part)).await.map(drop)
    }
}

async fn send(request: RequestBuilder) -> Result<Response, PartError> {
    let response = request.send().await.map_err(failed)?;
    let status = response.status();
    if status.is_success() { Ok(response) } else { Err(PartError::Status(status.as_u16())) }
}
