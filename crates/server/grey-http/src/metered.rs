//! Charges a request, its body and its response to the memory of their sender.

use core::pin::Pin;
use core::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use grey_api::{ErrorCode, Problem};
use grey_node::memory;
use grey_node::memory::ConnectionMemory;
use grey_request::memory::Account;
use grey_server::auth::Principal;
use grey_server::node_rpc::Connection;
use hyper::body::{Frame, SizeHint};

use super::reply::Refusal;

/// The memory of any request: its task, its handler's state, and a form or a small response.
const REQUEST_BYTES: usize = 32 << 10;
/// The copies of received bytes: the pieces, the whole, and the decoded texts.
const COPIES: usize = 3;
/// The memory of a piece beside its bytes.
const PIECE_BYTES: usize = 64;
/// The largest body of a sender without a token, who can only log in.
const MAX_STRANGERS_BODY_BYTES: usize = 128 << 10;
/// The buffers of a forwarded body.
const FORWARDED_BYTES: usize = 512 << 10;

/// The way in which a handler reads a body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    Whole,
    /// Piece by piece, with buffers of at most so many bytes.
    Streamed(usize),
    /// The leader reads it.
    Forwarded,
}

fn open(principal: &Principal, request: &Request) -> Result<Account, Problem> {
    let facts = request.extensions();
    let account = if *principal == Principal::Nobody {
        memory::of_stranger(facts.get::<Connection>().map(|connection| connection.remote.ip()))
    } else {
        if let Some(connection) = facts.get::<ConnectionMemory>() {
            connection.identify(principal.tenant());
        }
        memory::of_tenant(principal.tenant())
    };
    let target = request.uri().path_and_query().map_or("", |target| target.as_str());
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let parts = headers.chain(target.split('&').map(str::len));
    account.take(REQUEST_BYTES + parts.map(|bytes| PIECE_BYTES + COPIES * bytes).sum::<usize>())?;
    Ok(account)
}

/// A body that takes memory as it arrives, so a slow sender holds no more than it has sent.
fn charged(body: Body, account: Account, reading: Reading, is_stranger: bool) -> Body {
    if body.is_end_stream() {
        return body;
    }
    let mut left_bytes = match reading {
        Reading::Whole => usize::MAX,
        Reading::Streamed(bytes) => bytes,
        Reading::Forwarded => return body,
    };
    let mut received_bytes = 0usize;
    Body::from_stream(body.into_data_stream().map(move |piece| {
        let piece = piece?;
        received_bytes = received_bytes.saturating_add(piece.len());
        if is_stranger && received_bytes > MAX_STRANGERS_BODY_BYTES {
            let detail = format!("the body of a login is larger than {MAX_STRANGERS_BODY_BYTES} bytes");
            let problem = Problem::new(ErrorCode::TooLarge, detail).limit(MAX_STRANGERS_BODY_BYTES as u64);
            return Err(axum::Error::new(account.refuse(problem.hint("send only the tokens"))));
        }
        let bytes = left_bytes.min(PIECE_BYTES + COPIES * piece.len());
        left_bytes -= bytes;
        account.take(bytes).map(|()| piece).map_err(axum::Error::new)
    }))
}

/// The bytes of a body that are in memory at once. A handler takes the buffers of its own stream.
fn buffered_bytes(size_bytes: Option<u64>, reading: Reading) -> usize {
    let size_bytes = size_bytes.and_then(|bytes| usize::try_from(bytes).ok());
    match reading {
        Reading::Forwarded => size_bytes.unwrap_or(FORWARDED_BYTES).min(FORWARDED_BYTES),
        _ => size_bytes.unwrap_or(0),
    }
}

/// Answers a request of the API with the memory of its sender.
pub(crate) async fn answer<F: Future<Output = Response>>(
    principal: &Principal,
    (reading, is_read): (Reading, bool),
    request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Result<Response, Refusal> {
    let account = open(principal, &request)?;
    if reading == Reading::Forwarded && !request.body().is_end_stream() {
        let length =
            request.headers().get("content-length").and_then(|text| text.to_str().ok()?.parse().ok());
        account.take(buffered_bytes(length, reading))?;
    }
    let request =
        request.map(|body| charged(body, account.clone(), reading, *principal == Principal::Nobody));
    let response = memory::within(account.clone(), handler(request)).await;
    // A handler takes a file that it could not load for a missing one, so its answer may be wrong. A change that has
    // succeeded is never reported as refused.
    if let Some(problem) = account.refusal().filter(|_| is_read || !response.status().is_success()) {
        return Err(Refusal(problem.clone()));
    }
    if is_read {
        account.take(buffered_bytes(response.body().size_hint().exact(), reading))?;
    }
    Ok(until_sent(response, account))
}

/// Gives a request to an adapter an [`Account`], as an extension. Its requests to the API have their own.
pub(crate) async fn for_adapter(principal: &Principal, mut request: Request, next: Next) -> Response {
    match open(principal, &request) {
        Ok(account) => {
            request.extensions_mut().insert(account.clone());
            until_sent(next.run(request).await, account)
        }
        Err(problem) => Refusal(problem).into_response(),
    }
}

/// The middleware of web pages, whose token only the API checks.
pub(crate) async fn for_page(request: Request, next: Next) -> Response {
    for_adapter(&Principal::Nobody, request, next).await
}

fn until_sent(response: Response, account: Account) -> Response {
    response.map(|body| Body::new(Sent { body, account }))
}

/// A body that keeps an account. So does each piece, because a connection holds it until the client reads.
struct Sent {
    body: Body,
    account: Account,
}

impl HttpBody for Sent {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let held = |piece| memory::held_by(Some(self.account.clone()), piece);
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(held))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Takes the buffers for the download of a blob.
pub(crate) fn take_for_download(size_bytes: u64) -> Result<(), Problem> {
    memory::take(2 * buffered_bytes(Some(size_bytes), Reading::Forwarded))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refusal_that_a_handler_ignores_replaces_an_answer_but_no_successful_change() {
        for is_read in [true, false] {
            let handler = async |_| memory::hold(usize::MAX).is_ok().to_string().into_response();
            let answered =
                answer(&Principal::Owner, (Reading::Whole, is_read), Request::default(), handler).await;
            assert_eq!(answered.err().map(|refusal| refusal.0.code), is_read.then_some(ErrorCode::TooLarge));
        }
    }
}
