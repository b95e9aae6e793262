//! Requests that another program has written, and for which this client finds a server and repeats them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;

use super::body::Body;
use super::{Client, ClientError};
use crate::call::{Repeat, Request};
use crate::problem::{ErrorCode, Problem};

/// The head of a request.
#[derive(Debug, Deserialize)]
pub struct RelayedRequest {
    /// Such as `GET`.
    pub method: String,
    /// The path with its query.
    pub target: String,
    /// All but those of the token and the tenant.
    pub headers: BTreeMap<String, String>,
    /// Whether it may be sent again although an earlier attempt may have taken effect.
    pub is_repeatable: bool,
    /// False if the caller waits for room in a quota itself, so that it can give up at any time.
    pub waits_for_quota: bool,
}

impl RelayedRequest {
    fn with_body(&self, body: Bytes) -> Result<Request, ClientError> {
        let method = self.method.parse().map_err(|_| {
            let detail = format!("`{}` is not a method of HTTP; write one such as GET", self.method);
            ClientError::Refused(Box::new(Problem::new(ErrorCode::InvalidRequest, detail)))
        })?;
        let headers = self.headers.iter().map(|(name, value)| (name.clone().into(), value.clone())).collect();
        let repeat = if self.is_repeatable { Repeat::Always } else { Repeat::Refused };
        Ok(Request { method, target: self.target.clone(), headers, body, repeat })
    }
}

fn is_of_quota(error: &ClientError) -> bool {
    let code = error.problem().map(|problem| problem.code);
    matches!(code, Some(ErrorCode::QueueFull | ErrorCode::RateExceeded))
}

impl Client {
    /// Sends a request, and reads its whole response. [`ClientError::Unreachable`] means that it has had no effect.
    pub async fn relay(&self, head: &RelayedRequest, body: Bytes) -> Result<Bytes, ClientError> {
        let request = head.with_body(body)?;
        let is_write = request.method != hyper::Method::GET;
        let pause = self.retries.pause();
        if is_write && !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let mut attempts = self.retries.begin();
        let mut doubt = None;
        loop {
            let begun = std::time::Instant::now();
            let error = match self.once(&request).await {
                Ok((answer, level)) => {
                    self.retries.succeeded(begun.elapsed(), level.as_deref());
                    return Ok(answer);
                }
                Err(error) if is_of_quota(&error) && !head.waits_for_quota => return Err(error),
                Err(error) => error,
            };
            // Only a server can tell what has become of the earlier attempt, so it is worth a wait.
            let repeat = if doubt.is_some() { Repeat::Resumed } else { request.repeat };
            if !self.wait_to_repeat(&mut attempts, &error, repeat).await {
                let is_unreachable = matches!(error, ClientError::Unreachable { .. });
                return Err(doubt.filter(|_| is_unreachable).unwrap_or(error));
            }
            if is_write && error.may_have_effect() {
                doubt = Some(error);
            }
        }
    }

    /// Like [`Client::relay`], for a response that is read piece by piece.
    pub async fn relay_stream(&self, head: &RelayedRequest, body: Bytes) -> Result<Body, ClientError> {
        self.until_open(&head.with_body(body)?).await
    }
}
