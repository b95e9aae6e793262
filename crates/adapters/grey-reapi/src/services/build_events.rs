//! The service `PublishBuildEvent`, which acknowledges events and discards them. Bazel fails a build whose
//! `--bes_backend` does not answer.
//!
//! It needs no token, because Bazel does not send `--remote_header` here. So it holds only the start of each message.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures_util::{TryStreamExt, stream};
use http_body_util::BodyExt;
use tonic::Status;

use crate::bounds::varint;
use crate::status::Result;

/// More than the ids before an event need.
const KEPT_BYTES: usize = 512;
/// A build sends nothing during a long action. After this time Bazel opens another stream.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The keys of the fields `ordered_build_event`, and of `stream_id` and `sequence_number` in it.
const EVENT: &[u8] = &[0x22];
const STREAM_ID: &[u8] = &[0x0a];
const SEQUENCE_NUMBER: &[u8] = &[0x10];

struct Messages {
    pieces: BodyDataStream,
    rest: Bytes,
}

impl Messages {
    /// Passes so many bytes, and returns the first ones. `None` if the call ends before.
    async fn pass(&mut self, mut length: usize) -> Result<Option<Vec<u8>>> {
        let mut kept = Vec::new();
        while length > 0 {
            if self.rest.is_empty() {
                let piece = tokio::time::timeout(PAUSE_TIMEOUT, self.pieces.try_next())
                    .await
                    .ok()
                    .and_then(|piece| piece.ok());
                let Some(piece) = piece.ok_or_else(|| Status::unavailable("the events have stopped"))? else {
                    return Ok(None);
                };
                self.rest = piece;
            }
            let part = self.rest.split_to(self.rest.len().min(length));
            kept.extend(part.iter().take(KEPT_BYTES - kept.len()));
            length -= part.len();
        }
        Ok(Some(kept))
    }

    async fn next_start(&mut self) -> Result<Option<Vec<u8>>> {
        let header = self.pass(5).await?;
        let Some(length) = header.and_then(|header| header.last_chunk().copied()) else { return Ok(None) };
        self.pass(u32::from_be_bytes(length) as usize).await
    }
}

/// The first 2 fields of an event, which are also those of its acknowledgement.
fn acknowledgement(start: &[u8]) -> Option<&[u8]> {
    let mut event = start.strip_prefix(EVENT)?;
    varint(&mut event)?;
    let mut rest = event.strip_prefix(STREAM_ID)?;
    let length = usize::try_from(varint(&mut rest)?).ok()?;
    rest = rest.get(length..)?.strip_prefix(SEQUENCE_NUMBER)?;
    varint(&mut rest)?;
    event.get(..event.len() - rest.len())
}

fn answer_each(body: Body, answer: fn(&[u8]) -> Option<&[u8]>) -> Response {
    let messages = Messages { pieces: body.into_data_stream(), rest: Bytes::new() };
    let answers = stream::try_unfold(messages, move |mut messages| async move {
        let Some(start) = messages.next_start().await? else { return Result::Ok(None) };
        let answer =
            answer(&start).ok_or_else(|| Status::invalid_argument("an event does not begin with its ids"))?;
        Ok(Some(([&[0][..], &(answer.len() as u32).to_be_bytes(), answer].concat(), messages)))
    });
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let body = Body::from_stream(answers).with_trailers(std::future::ready(Some(Ok(trailers))));
    ([(header::CONTENT_TYPE, "application/grpc")], Body::new(body)).into_response()
}

pub(crate) async fn lifecycle(body: Body) -> Response {
    answer_each(body, |_| Some(&[]))
}

pub(crate) async fn stream(body: Body) -> Response {
    answer_each(body, acknowledgement)
}
