//! Logs, output files and proofs. They are plain text or downloads, so that no browser runs what a task wrote.

use axum::extract::Path;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use grey_api::{Body, ErrorCode, Problem, StreamName, calls};
use serde::Deserialize;

use crate::query::Query;
use crate::session::{Failure, Session, id};
use crate::text::encoded;

/// Names the attempt of a stream.
const ATTEMPT: HeaderName = HeaderName::from_static("grey-attempt");
/// Nothing in such content may run or load anything.
const POLICY: HeaderValue = HeaderValue::from_static("default-src 'none'; sandbox; frame-ancestors 'none'");

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ContentQuery {
    stream: String,
    offset: Option<u64>,
    attempt: Option<u32>,
    after: Option<u32>,
    follow: bool,
    /// Whether the browser saves it as a file.
    save: bool,
}

/// Passes an answer of the API on. With a name, the browser saves it as a file.
fn passed(answer: Body, media_type: &'static str, name: Option<&str>) -> Response {
    let mut response = Response::new(axum::body::Body::empty());
    let status = StatusCode::from_u16(answer.status()).unwrap_or(StatusCode::OK);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    if let Some(attempt) = answer.attempt() {
        headers.insert(ATTEMPT, attempt.into());
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(header::CONTENT_SECURITY_POLICY, POLICY);
    let saved = name.map(|name| format!("attachment; filename*=UTF-8''{}", encoded(name)));
    if let Some(saved) = saved.and_then(|saved| HeaderValue::from_str(&saved).ok()) {
        headers.insert(header::CONTENT_DISPOSITION, saved);
    }
    if status != StatusCode::NO_CONTENT {
        *response.body_mut() = axum::body::Body::new(answer);
    }
    response
}

/// `GET /ui/tasks/{id}/logs`.
pub(crate) async fn logs(
    session: Session,
    Path(task): Path<String>,
    Query(query): Query<ContentQuery>,
) -> Result<Response, Failure> {
    let task = id(&task, 't', "task")?;
    let stream = match query.stream.as_str() {
        "combined" => StreamName::Combined,
        "stderr" => StreamName::Stderr,
        _ => StreamName::Stdout,
    };
    let logs = calls::get_task_logs(task).stream(stream).offset(query.offset.unwrap_or(0));
    let logs = if query.follow {
        logs.follow(true).after(query.after.unwrap_or(0))
    } else {
        logs.attempt(query.attempt)
    };
    let name = query.save.then(|| format!("{task}.{stream}.txt"));
    Ok(passed(session.client.open(logs).await?, "text/plain; charset=utf-8", name.as_deref()))
}

/// `GET /ui/tasks/{id}/outputs/{number}`.
pub(crate) async fn output(
    session: Session,
    Path((task, number)): Path<(String, usize)>,
    Query(query): Query<ContentQuery>,
) -> Result<Response, Failure> {
    let task = id(&task, 't', "task")?;
    let result = session.call(calls::get_task_result(task).attempt(query.attempt)).await?;
    let file = result.files.get(number).ok_or_else(|| {
        Failure(Problem::new(ErrorCode::NotFound, format!("task {task} has no output file {number}")))
    })?;
    let name = file.path.rsplit('/').next().unwrap_or_default();
    let answer =
        session.client.open(calls::get_task_output(task, number as u64).attempt(query.attempt)).await?;
    Ok(passed(answer, "application/octet-stream", Some(name)))
}

/// `GET /ui/tasks/{id}/proof`.
pub(crate) async fn proof(
    session: Session,
    Path(task): Path<String>,
    Query(query): Query<ContentQuery>,
) -> Result<Response, Failure> {
    let task = id(&task, 't', "task")?;
    let answer = session.client.open(calls::get_task_proof(task).attempt(query.attempt)).await?;
    Ok(passed(answer, "application/json", Some(&format!("{task}.proof.json"))))
}
