//! Requests that another program has written, and for which this client finds a server and repeats them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::Deserialize;

use super::body::Body;
use super::{Address, Client, ClientError};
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

/// The target of a long poll that is repeated after some time.
fn with_rest_of_wait(target: &str, passed: Duration) -> String {
    let Some((path, query)) = target.split_once('?') else { return target.to_owned() };
    let mut parts = Vec::new();
    for part in query.split('&') {
        match part.strip_prefix("wait_ms=").and_then(|wait_ms| wait_ms.parse::<u128>().ok()) {
            Some(wait_ms) => parts.push(format!("wait_ms={}", wait_ms.saturating_sub(passed.as_millis()))),
            None => parts.push(part.to_owned()),
        }
    }
    format!("{path}?{}", parts.join("&"))
}

fn is_of_quota(error: &ClientError) -> bool {
    let code = error.problem().map(|problem| problem.code);
    matches!(code, Some(ErrorCode::QueueFull | ErrorCode::RateExceeded))
}

impl Client {
    /// Sends a request, and reads its whole response. [`ClientError::Unreachable`] means that it has had no effect.
    pub async fn relay(&self, head: &RelayedRequest, body: Bytes) -> Result<Bytes, ClientError> {
        let mut request = head.with_body(body)?;
        let first_begun = Instant::now();
        let is_write = request.method != hyper::Method::GET;
        let pause = self.retries.pause();
        if is_write && !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let mut attempts = self.retries.begin();
        let mut doubt = None;
        loop {
            let begun = Instant::now();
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
            // A local cluster does not come back by itself. Its caller starts it, and repeats the request.
            if is_write && error.may_have_effect() && !matches!(self.address(), Address::Unix(_)) {
                doubt = Some(error);
            }
            request.target = with_rest_of_wait(&head.target, first_begun.elapsed());
        }
    }

    /// Like [`Client::relay`], for a response that is read piece by piece.
    pub async fn relay_stream(&self, head: &RelayedRequest, body: Bytes) -> Result<Body, ClientError> {
        self.until_open(&head.with_body(body)?).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::client::RetryOptions;

    #[tokio::test]
    async fn write_that_broke_is_not_reported_as_unreachable_when_its_server_stays_away() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            drop(listener);
            stream.read_u8().await.unwrap();
        });
        let retries = RetryOptions { deadline: Duration::from_millis(300), ..RetryOptions::default() };
        let head = RelayedRequest {
            method: "POST".to_owned(),
            target: "/v1/jobs".to_owned(),
            headers: BTreeMap::new(),
            is_repeatable: true,
            waits_for_quota: true,
        };
        let error = Client::new(address, None)
            .with_retries(Some(retries))
            .relay(&head, Bytes::new())
            .await
            .unwrap_err();
        assert!(matches!(error, ClientError::Broken { .. }), "{error}");
    }
}
