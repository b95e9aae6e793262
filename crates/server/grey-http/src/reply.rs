//! Answers and refusals as responses.

use std::io::{Cursor, Write};

use axum::body::{Body, Bytes};
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use grey_api::{ErrorCode, MAX_REQUEST_BYTES, Problem, Reason};
use grey_health::Level;
use grey_node::memory;
use grey_node::spawn::spawn_blocking;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::objects;
use super::wrong_field::wrong_field;

/// The length at which the reason of the JSON parser is cut off. It repeats a wrong text of any size.
const MAX_REASON_BYTES: usize = 4_096;

/// The media type of refusals.
pub(crate) const PROBLEM_MEDIA_TYPE: &str = "application/problem+json";

/// A refusal on its way to the client.
pub(crate) struct Refusal(pub(crate) Problem);

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Refusal {
        Refusal(problem)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Refusal(problem) = self;
        let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&problem).unwrap_or_default();
        let media_type = HeaderValue::from_static(PROBLEM_MEDIA_TYPE);
        let mut response = (status, [(header::CONTENT_TYPE, media_type)], body).into_response();
        response.extensions_mut().insert(problem.code);
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(retry_after_ms) = problem.retry_after_ms {
            let seconds = HeaderValue::from(retry_after_ms.div_ceil(1_000));
            response.headers_mut().insert(header::RETRY_AFTER, seconds);
        }
        response
    }
}

/// A response with a JSON document.
pub(crate) fn json<T: Serialize>(value: &T) -> Result<Response, Refusal> {
    let mut body = serde_json::to_vec(value)
        .map_err(|error| Refusal(Problem::new(ErrorCode::Internal, error.to_string())))?;
    body.push(b'\n');
    Ok(typed("application/json", body))
}

/// The header with the level of admission control. It is absent at the normal level.
pub(crate) const PRESSURE: HeaderName = HeaderName::from_static("grey-pressure");

/// Adds the level of admission control to a response that does not have it.
pub(crate) fn with_level(mut response: Response, level: Level) -> Response {
    if level != Level::Normal && !response.headers().contains_key(PRESSURE) {
        response.headers_mut().insert(PRESSURE, HeaderValue::from_static(level.name()));
    }
    response
}

/// Runs work that reads files or computes for long on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    compute: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let computed = spawn_blocking(memory::carried(compute)).await;
    computed.unwrap_or_else(|error| Err(Problem::new(ErrorCode::Internal, error.to_string())))
}

/// Names the request for the next part in a response (RFC 8288).
pub(crate) fn with_next(mut response: Response, path: &str) -> Response {
    if let Ok(link) = HeaderValue::from_bytes(format!("<{path}>; rel=\"next\"").as_bytes()) {
        response.headers_mut().insert(header::LINK, link);
    }
    response
}

/// A response with a media type.
pub(crate) fn typed(media_type: &'static str, body: impl Into<Body>) -> Response {
    let name: HeaderName = header::CONTENT_TYPE;
    ([(name, HeaderValue::from_static(media_type))], body.into()).into_response()
}

/// The request's body, or the reason why it could not be read.
pub(crate) fn whole(body: Result<Bytes, BytesRejection>) -> Result<Bytes, Refusal> {
    body.map_err(|rejection| {
        let problem = if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE {
            let detail = format!("the body is larger than {MAX_REQUEST_BYTES} bytes");
            Problem::new(ErrorCode::TooLarge, detail).limit(MAX_REQUEST_BYTES as u64).hint("send it in parts")
        } else {
            Problem::new(ErrorCode::InvalidRequest, rejection.body_text())
        };
        Refusal(problem)
    })
}

/// Reads a document that a client sent.
pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8], place: &str) -> Result<T, Refusal> {
    objects::metered(bytes)?.map_err(|error| {
        let mut reason = Cursor::new([0; MAX_REASON_BYTES]);
        let rest = if write!(reason, "{error}").is_ok() { "" } else { "…" };
        let reason = reason.get_ref().get(..reason.position() as usize).unwrap_or_default();
        let field = wrong_field(bytes, &error);
        let at = field.as_ref().map(|field| format!(", in `{field}`")).unwrap_or_default();
        let detail = format!("{place} cannot be read: {}{rest}{at}", String::from_utf8_lossy(reason));
        // The parser has no type for this case.
        let reason = reason.starts_with(b"unknown field ").then_some(Reason::UnknownField);
        let problem = Problem { reason, field, ..Problem::new(ErrorCode::InvalidRequest, detail) };
        Refusal(problem.hint("GET /openapi.json describes the request"))
    })
}

/// Parses a value of the path or the query.
pub(crate) fn value<T: core::str::FromStr>(field: &str, text: &str) -> Result<T, Refusal>
where
    T::Err: core::fmt::Display,
{
    Ok(grey_request::value(field, text)?)
}
