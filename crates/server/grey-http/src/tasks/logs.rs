//! Output streams of attempts, stored or live.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use grey_agent::{OutputStream, Tail};
use grey_api::{ErrorCode, Problem};
use grey_core::{AttemptId, TaskId};
use grey_node::attempts::{StreamId, live_output};
use grey_proof::Digest;
use grey_server::auth::Principal;
use grey_server::history::reports::LastReport;
use grey_server::node::{Monitoring, Node};
use grey_server::remote_logs::RemoteLogs;
use grey_server::retention::Class;
use grey_server::views;

use super::{combined, epoch, serve};
use crate::open_stream::Session;
use crate::query::Parameters;
use crate::reply::{Refusal, typed, value};

/// Poll interval of a task that has not started, and of a stream whose worker does not wait for new data. It
/// doubles after each poll, up to `MAX_POLL_INTERVAL`.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The longest wait for a wake-up from the writer of a followed stream.
const WRITER_WAIT: Duration = Duration::from_secs(1);
/// The least time between 2 pieces that are not full. The lines of a fast writer travel together.
const MIN_PIECE_INTERVAL: Duration = Duration::from_millis(5);
/// How long a request without `follow` waits for the report of a cancelled attempt that has stopped.
const STOP_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How much of a stream is read at once, in bytes.
const PIECE_BYTES: usize = 64 * 1024;
/// The header with the number of the attempt that wrote the stream.
const ATTEMPT_HEADER: HeaderName = HeaderName::from_static("grey-attempt");
/// Marks a request that came by HTTP/1.0, as from nginx. Its client cannot tell a broken stream from a whole one.
pub(crate) const UNFRAMED: HeaderName = HeaderName::from_static("grey-unframed");
const MEDIA_TYPE: &str = "application/octet-stream";

/// The poll interval after `wait`.
fn later(wait: Duration) -> Duration {
    wait.saturating_mul(2).min(MAX_POLL_INTERVAL)
}

/// `GET /v1/tasks/{id}/logs`.
pub(crate) async fn logs(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let offset = query.get("offset").map(|text| value::<u64>("offset", text)).transpose()?.unwrap_or(0);
    let stream = match query.get("stream").map_or("stdout", String::as_str) {
        "stdout" => OutputStream::Stdout,
        "stderr" => OutputStream::Stderr,
        "combined" if views::facts(&node.stored, id).await?.spec.takes_command_results() => {
            OutputStream::Combined
        }
        "combined" => {
            let detail =
                format!("the order of the streams of task {id} is not recorded; use stdout or stderr");
            return Err(Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field("stream")));
        }
        other => {
            let shown: String = other.chars().take(64).collect();
            let detail = format!("`{shown}` is not a stream; use stdout, stderr or combined");
            return Err(Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field("stream")));
        }
    };
    let follow = query.get("follow").map(|text| value::<bool>("follow", text)).transpose()?.unwrap_or(false);
    let mut after = query.get("after").map(|text| value::<u32>("after", text)).transpose()?.unwrap_or(0);
    let wanted = epoch(&query)?;
    if !follow {
        // A running attempt: return its output so far.
        if wanted.is_none()
            && let Some((attempt, source)) = running(&node, id, stream).await?
        {
            return Ok(of(attempt, typed(MEDIA_TYPE, pieces(&node.monitoring, source, offset, None))));
        }
        let begun = Instant::now();
        while wanted.is_none()
            && begun.elapsed() < STOP_REPORT_TIMEOUT
            && views::facts(&node.stored, id).await?.is_stopping()
        {
            tokio::time::sleep(MIN_POLL_INTERVAL).await;
        }
        return kept(&node, id, wanted, stream, offset).await;
    }
    if wanted.is_some() {
        let problem = Problem::new(
            ErrorCode::InvalidRequest,
            "`follow` covers all attempts, and `attempt` selects one",
        )
        .field("attempt")
        .hint("leave out `attempt`; to begin after an attempt, give `after`");
        return Err(Refusal(problem));
    }
    let _open = node.monitoring.activity.enter();
    let mut session = Session::open(&node, principal).await?;
    let (mut wait, mut seen) = (MIN_POLL_INTERVAL, 0);
    loop {
        session.check()?;
        let facts = views::facts(&node.stored, id).await?;
        let status = views::task_status(&node.stored, &facts, &mut LastReport::default())?;
        // The output of a cancelled attempt is stored only with the report of its stop.
        let ended = status.ended() && !facts.is_stopping();
        // A reader that continues gets each attempt, also if it is slower than the task's retries.
        while after > 0 && after.saturating_add(1) < status.attempt {
            match kept(&node, id, Some(after + 1), stream, offset).await {
                // The attempt was lost with its worker, or did not start.
                Err(Refusal(problem)) if problem.code == ErrorCode::NotFound => after += 1,
                other => return other,
            }
        }
        if status.attempt > after {
            // Without frames, the response waits for the stored output, whose length it can state.
            if !headers.contains_key(UNFRAMED)
                && let Some((attempt, source)) = running(&node, id, stream).await?
                && attempt == status.attempt
            {
                return Ok(of(
                    attempt,
                    typed(MEDIA_TYPE, pieces(&node.monitoring, source, offset, Some(session))),
                ));
            }
            let has_result = status.result.as_ref().is_some_and(|result| result.attempt == status.attempt);
            if ended || has_result {
                return match kept(&node, id, Some(status.attempt), stream, offset).await {
                    // The output of the last attempt was lost with its worker, and no other attempt follows.
                    Err(Refusal(problem)) if problem.code == ErrorCode::NotFound && !has_result => {
                        Ok(StatusCode::NO_CONTENT.into_response())
                    }
                    other => other,
                };
            }
        }
        if ended {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
        if status.attempt != core::mem::replace(&mut seen, status.attempt) {
            // A newly assigned attempt starts soon.
            wait = MIN_POLL_INTERVAL;
        }
        if facts.is_stopping() {
            tokio::time::sleep(wait).await;
        } else {
            node.live.control.wait_ended(facts.job, Some(id), wait).await;
        }
        wait = later(wait);
    }
}

/// The source of a running attempt's stream.
#[derive(Clone)]
enum Source {
    /// In this process.
    Here(Arc<dyn Tail>),
    /// On the worker with this identity.
    There(Arc<RemoteLogs>, Digest, StreamId),
}

impl Source {
    /// The stream's data from `offset`, and whether the stream has ended. `None` if it cannot be read any more.
    async fn read(&self, offset: u64, wait: Duration) -> std::io::Result<Option<(Bytes, bool)>> {
        match self {
            Source::Here(tail) => {
                let read = live_output::read(tail.clone(), offset, PIECE_BYTES, wait).await;
                read.map(|(piece, is_end)| Some((Bytes::from(piece), is_end)))
            }
            Source::There(streams, worker, id) => {
                streams.read(worker, *id, offset, u32::try_from(PIECE_BYTES).unwrap_or(u32::MAX), wait).await
            }
        }
    }
}

/// The running attempt, and the source of its stream.
async fn running(node: &Node, task: TaskId, stream: OutputStream) -> Result<Option<(u32, Source)>, Problem> {
    let found = node.live.control.read_with_history(move |state| {
        let live = state.live().get(&task)?;
        let worker = state.workers().get(&live.phase.worker()?)?;
        Some((live.epoch, worker.node))
    });
    let Some((epoch, worker)) = found.await? else { return Ok(None) };
    let id = StreamId { attempt: AttemptId { task, epoch }, stream };
    let source = match (&node.workers.executor, &node.workers.remote_logs) {
        (Some(executor), _) => executor.tail(id.attempt, stream).map(Source::Here),
        (None, Some(streams)) => {
            // The worker may not have started the attempt yet, or may have finished it.
            let known =
                streams.read(&worker, id, 0, 0, Duration::ZERO).await.is_ok_and(|read| read.is_some());
            known.then(|| Source::There(streams.clone(), worker, id))
        }
        (None, None) => None,
    };
    Ok(source.map(|source| (epoch.0, source)))
}

fn of(attempt: u32, mut response: Response) -> Response {
    response.headers_mut().insert(ATTEMPT_HEADER, HeaderValue::from(attempt));
    response
}

/// The stream of an attempt that has ended.
async fn kept(
    node: &Node,
    id: TaskId,
    wanted: Option<u32>,
    stream: OutputStream,
    offset: u64,
) -> Result<Response, Refusal> {
    // The output of a cancelled attempt stays readable, although its result was refused.
    let stopped = views::stopped_attempt(&node.stored, id, wanted)?;
    let ended = views::ended_attempt(&node.stored, id, wanted).await;
    let (facts, attempt) = match (ended, stopped) {
        (Ok((facts, attempt)), Some(stopped)) if stopped.epoch > attempt.found.epoch => {
            (facts, LastReport::default().attempt(&node.stored.records, stopped)?)
        }
        (Err(problem), Some(stopped)) if problem.code == ErrorCode::NotFound => (
            views::facts(&node.stored, id).await?,
            LastReport::default().attempt(&node.stored.records, stopped)?,
        ),
        (ended, _) => ended?,
    };
    let (run, _) = attempt.run().ok_or_else(|| views::no_such("task", id))?;
    let content = match stream {
        OutputStream::Stdout => &run.finished.result.stdout,
        OutputStream::Stderr => &run.finished.result.stderr,
        OutputStream::Combined => {
            return Ok(of(
                attempt.found.epoch,
                combined::serve(node, &facts, &run.finished.result, offset).await?,
            ));
        }
    };
    Ok(of(attempt.found.epoch, serve(node, &facts, Class::Logs, content, offset).await?))
}

/// A reader of a running attempt's stream.
struct Reader {
    source: Source,
    offset: u64,
    has_ended: bool,
    /// With a session, it follows the stream until its end.
    session: Option<Session>,
    next_read: Instant,
}

impl Reader {
    async fn next(&mut self) -> std::io::Result<Option<Bytes>> {
        if self.has_ended {
            return Ok(None);
        }
        let mut interval = MIN_POLL_INTERVAL;
        loop {
            if self.next_read > Instant::now() {
                tokio::time::sleep_until(self.next_read.into()).await;
            }
            let mut wait = Duration::ZERO;
            if let Some(session) = &mut self.session {
                session.check().map_err(std::io::Error::other)?;
                wait = WRITER_WAIT;
            }
            let asked = Instant::now();
            let gone = || std::io::Error::other("the worker does not answer any more");
            let read = self.source.read(self.offset, wait).await.and_then(|read| read.ok_or_else(gone));
            // The client asks again, and gets the next attempt or the stored output of this one.
            let (piece, is_end) =
                read.inspect_err(|error| tracing::warn!(%error, "following a stream of output failed"))?;
            self.has_ended = is_end;
            if !piece.is_empty() {
                self.offset += piece.len() as u64;
                if piece.len() < PIECE_BYTES && self.session.is_some() {
                    self.next_read = Instant::now() + MIN_PIECE_INTERVAL;
                }
                return Ok(Some(piece));
            }
            if is_end || self.session.is_none() {
                return Ok(None);
            }
            self.next_read = asked + interval;
            interval = later(interval);
        }
    }
}

/// The stream's data from `offset`. With a session, the body follows the stream until its end.
fn pieces(monitoring: &Arc<Monitoring>, source: Source, offset: u64, session: Option<Session>) -> Body {
    let reader = Reader { source, offset, has_ended: false, session, next_read: Instant::now() };
    // An open response keeps the node from being idle.
    let open = monitoring.activity.enter();
    Body::from_stream(stream::try_unfold((reader, open), |(mut reader, open)| async move {
        let piece = reader.next().await?;
        Ok::<_, std::io::Error>(piece.map(|piece| (piece, (reader, open))))
    }))
}
