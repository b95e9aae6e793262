//! Streams of tasks, one a line, of any length. Batches of lines become jobs, and each job is answered when
//! it is durable.
//!
//! A batch is complete when it is large, or when `GATHER_TIME` has passed since its first line. A stream that is sent
//! again under its key gets the batches of the first time: each existing job says how many tasks its batch had.
//!
//! The server holds one batch at a time and reads on when its job is durable, which slows the sender down.
//! Near a limit of admission control the stream pauses after each job. At the limit it waits and retries.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::extract::{Extension, Query, Request, State};
use axum::http::HeaderMap;
use axum::response::Response;
use futures_util::StreamExt;
use grey_api::{ErrorCode, Problem, StreamEnd, StreamedJob};
use grey_core::{IdempotencyKey, RateLimit, TenantId, limits};
use grey_health::{Advice, Backpressure};
use grey_node::memory;
use grey_node::spawn::spawn_future;
use grey_proof::Digest;
use grey_replica::Replica;
use grey_request::{JobFields, TaskGroup};
use grey_server::auth::{Principal, Submitter};
use grey_server::node::Node;
use grey_server::submission::{Unplaceable, submit, trace_job};
use serde::de::IgnoredAny;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::submit::{body_digest, given_key, keyed_submitter, lines, unplaceable};
use crate::body_timeout::paced;
use crate::objects;
use crate::open_stream::Session;
use crate::reply::{Refusal, typed};

pub(crate) const PATH: &str = "/v1/tasks/stream";
/// Time for retries of a job that admission control refuses. After that, the stream ends with the refusal.
const ADMISSION_RETRY_TIME: Duration = Duration::from_secs(60);
/// The longest pause between 2 jobs.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause of the sender, which may have to compute its next tasks.
const MAX_SENDERS_PAUSE: Duration = Duration::from_secs(300);
/// The most bytes of the lines of one job.
pub(crate) const BATCH_BYTES: usize = 1024 * 1024;
/// The longest time for which the first line of a job waits for further lines.
const GATHER_TIME: Duration = Duration::from_millis(500);
/// Each job's idempotency key is the stream's key with `/` and a number appended. The digest replaces a longer key.
const MAX_PLAIN_KEY_BYTES: usize = limits::KEY_BYTES - 21;
/// The largest `lines_before` and `jobs_before`.
const MAX_BEFORE: u64 = 1 << 53;
/// Responses that are queued for a slow reader.
const ANSWERS_WAITING: usize = 16;

/// The lines of one job.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    lines: u64,
    tasks: usize,
}

impl Batch {
    /// The line of the task at a position. The first line of the batch is 1.
    fn line_of(&self, position: usize) -> u64 {
        let is_task = |(_, line): &(u64, &[u8])| !line.iter().all(u8::is_ascii_whitespace);
        let mut tasks = (1..).zip(self.bytes.split(|byte| *byte == b'\n')).filter(is_task);
        tasks.nth(position).map_or(1, |(number, _)| number)
    }

    /// The lines without blank ones at both ends. Those belong to one batch or the next, depending on the time at which
    /// they came.
    fn core(&self) -> &[u8] {
        let is_blank = |line: &&[u8]| line.iter().all(u8::is_ascii_whitespace);
        let lines = || self.bytes.split_inclusive(|byte| *byte == b'\n');
        let before: usize = lines().take_while(is_blank).map(<[u8]>::len).sum();
        let after: usize = lines().rev().take_while(is_blank).map(<[u8]>::len).sum();
        self.bytes.get(before..self.bytes.len().saturating_sub(after)).unwrap_or_default()
    }
}

/// The end of a batch, beside its limits.
#[derive(Debug, Clone, Copy)]
enum Cut {
    /// The limits alone.
    Full,
    /// No further lines since `GATHER_TIME` after its first one, or this many tasks, which the tenant's quota admits.
    Gathered(u64),
    /// The line with which it has this number of tasks, without a wait for further lines.
    Tasks(u64),
}

/// The fields of a line that decide where a job ends.
#[derive(Default, serde::Deserialize)]
struct Extent {
    count: Option<u32>,
    first_item: Option<IgnoredAny>,
    items: Option<IgnoredAny>,
}

impl Extent {
    fn of(line: &[u8]) -> Extent {
        // Most lines are no arrays, and need no second parse. An escape can spell a key, too.
        let is_key = |part: &[u8]| matches!(part, b"count" | b"_item" | b"items");
        if !line.contains(&b'\\') && !line.windows(5).any(is_key) {
            return Extent::default();
        }
        objects::from_slice(line).unwrap_or_default()
    }
}

/// Cuts a stream into lines and these into batches.
struct Batches<S> {
    pieces: S,
    /// The bytes that were received last.
    rest: Vec<u8>,
    /// Start of the bytes of `rest` that are in no batch yet.
    begins: usize,
    /// End of the bytes of `rest` that were searched for a line feed.
    searched: usize,
    ended: bool,
    next: Batch,
}

impl<S> Batches<S>
where
    S: futures_util::Stream<Item = Result<Bytes, Problem>> + Unpin,
{
    fn new(pieces: S) -> Batches<S> {
        let next = Batch::default();
        Batches { pieces, rest: Vec::new(), begins: 0, searched: 0, ended: false, next }
    }

    /// The next batch, or `None` after the last. `line` is the number of lines before it.
    async fn next(&mut self, line: u64, cut: Cut) -> Result<Option<Batch>, Problem> {
        let (mut made, mut is_complete, mut has_items, mut due) = (0u64, false, false, None);
        loop {
            while let Some(end) = self.line_end() {
                let text = self.rest.get(self.begins..end).unwrap_or_default();
                let is_blank = text.iter().all(u8::is_ascii_whitespace);
                let too_long = self.next.bytes.len() + text.len() > BATCH_BYTES;
                let extent = Extent::of(text);
                // Blank lines belong to the batch before them.
                made = made.saturating_add(if is_blank { 0 } else { extent.count.map_or(1, u64::from) });
                // In a job with items, each line may be a stage. A job that exists already keeps its lines.
                has_items |= extent.first_item.is_some() || extent.items.is_some();
                let most_lines = if has_items && !matches!(cut, Cut::Tasks(_)) {
                    limits::STAGES
                } else {
                    limits::BATCH_TASKS
                };
                let exceeds_quota = matches!(cut, Cut::Gathered(most) if made > most);
                let is_full = is_complete || exceeds_quota || self.next.tasks >= most_lines;
                if self.next.tasks > 0 && (too_long || !is_blank && is_full) {
                    return Ok(Some(core::mem::take(&mut self.next)));
                }
                if too_long && !self.next.bytes.is_empty() {
                    let (first, last) = (line + 1, line + self.next.lines + 1);
                    let detail = format!("there is no task in lines {first} to {last}");
                    return Err(Problem::new(ErrorCode::TooLarge, detail)
                        .limit(BATCH_BYTES as u64)
                        .hint("leave blank lines out"));
                }
                self.next.bytes.extend_from_slice(text);
                (self.begins, self.searched) = (end, end);
                self.next.lines += 1;
                self.next.tasks += usize::from(!is_blank);
                match cut {
                    Cut::Full => {}
                    Cut::Gathered(_) if is_blank => {}
                    Cut::Gathered(_) => due = due.or_else(|| Some(Instant::now() + GATHER_TIME)),
                    Cut::Tasks(expected) if !is_blank && made >= expected => {
                        is_complete = true;
                        due = due.or(Some(Instant::now()));
                    }
                    Cut::Tasks(_) => {}
                }
            }
            if self.rest.len() - self.begins > BATCH_BYTES {
                let number = line + self.next.lines + 1;
                return Err(Problem::new(ErrorCode::TooLarge, format!("line {number} is too long"))
                    .line(number)
                    .limit(BATCH_BYTES as u64)
                    .hint("upload large data as blobs"));
            }
            if self.ended {
                let last = core::mem::take(&mut self.next);
                return Ok((last.tasks > 0).then_some(last));
            }
            let piece = match due {
                None => self.pieces.next().await,
                // The stream keeps its place when this future is dropped.
                Some(due) => match tokio::time::timeout_at(due.into(), self.pieces.next()).await {
                    Ok(piece) => piece,
                    Err(_) => return Ok(Some(core::mem::take(&mut self.next))),
                },
            };
            match piece {
                Some(Ok(piece)) => {
                    self.rest.drain(..self.begins);
                    self.searched -= self.begins;
                    self.begins = 0;
                    self.rest.extend_from_slice(&piece);
                }
                Some(Err(problem)) => return Err(problem),
                None => self.ended = true,
            }
        }
    }

    /// Takes back the last batch, so that it can be cut at another line.
    fn unread(&mut self, batch: Batch) {
        self.rest.splice(..self.begins, batch.bytes);
        (self.begins, self.searched) = (0, 0);
    }

    /// The end of the next whole line, including its line feed.
    fn line_end(&mut self) -> Option<usize> {
        let unseen = self.rest.get(self.searched..).unwrap_or_default();
        match unseen.iter().position(|byte| *byte == b'\n') {
            Some(position) => Some(self.searched + position + 1),
            None if self.ended && self.begins < self.rest.len() => Some(self.rest.len()),
            None => {
                self.searched = self.rest.len();
                None
            }
        }
    }
}

/// For the fuzz targets: the batches of a stream in pieces of `piece_bytes`, or the reason why it is refused.
pub(crate) fn batches(text: &[u8], piece_bytes: usize) -> Result<Vec<Vec<u8>>, String> {
    use futures_util::FutureExt;
    let pieces = text.chunks(piece_bytes.max(1)).map(|piece| Ok(Bytes::copy_from_slice(piece)));
    let mut batches = Batches::new(futures_util::stream::iter(pieces));
    let (mut found, mut lines) = (Vec::new(), 0);
    // All pieces are in memory, so `next` never has to wait.
    while let Some(next) = batches.next(lines, Cut::Full).now_or_never() {
        match next.map_err(|problem| problem.detail)? {
            Some(batch) => {
                lines += batch.lines;
                found.push(batch.bytes);
            }
            None => break,
        }
    }
    Ok(found)
}

/// Submits the jobs of one stream, one after another.
struct StreamedJobs {
    unplaceable: Unplaceable,
    node: Arc<Node>,
    session: Session,
    submitter: Submitter,
    name: String,
    key: Option<String>,
    end: StreamEnd,
    /// The request's headers, which name its span.
    headers: HeaderMap,
    /// Pause before the next job.
    pause: Duration,
}

/// The pause after a job that took `took`. It reduces the sender's rate to about the advised fraction.
fn pause(took: Duration, advice: Advice) -> Duration {
    let pause = match advice {
        Advice::Send { rate_permille } => {
            let permille = u32::try_from(rate_permille.clamp(1, 1_000)).unwrap_or(1_000);
            took.saturating_mul(1_000 - permille) / permille
        }
        Advice::Reject { retry_after_ms } => Duration::from_millis(retry_after_ms),
    };
    pause.min(MAX_PAUSE)
}

/// The most tasks of a job that the tenant's quota admits. Half of the queue lets the next job in before it is empty.
fn most_tasks(state: &grey_core::State, tenant: TenantId, configured: Option<RateLimit>) -> u64 {
    let own = state.quota(tenant).map(|row| row.quota).unwrap_or_default();
    let queued = own.queued_tasks.unwrap_or_else(|| state.default_queued_tasks()).div_ceil(2);
    let burst = state.rate_of(tenant).or(configured).map_or(u64::MAX, |rate| rate.burst);
    queued.min(burst).min(limits::ARRAY_TASKS.into())
}

impl StreamedJobs {
    /// The end of the next batch.
    async fn cut(&self) -> Result<Cut, Problem> {
        let (tenant, key, rate) = (self.submitter.id, self.job_key(), self.node.admission.configured_rate);
        let needs_agreement = key.is_some();
        let cut = move |replica: &Replica| {
            let earlier = key.and_then(|key| replica.state().tasks_of_key(tenant, &key));
            earlier.map_or_else(
                || Cut::Gathered(most_tasks(replica.state(), tenant, rate)),
                |tasks| Cut::Tasks(tasks.count.into()),
            )
        };
        match needs_agreement {
            true => self.node.live.control.read_linearizable(cut).await,
            false => self.node.live.control.read_local(cut).await,
        }
    }

    /// The idempotency key of the next job.
    fn job_key(&self) -> Option<String> {
        self.key.as_deref().map(|key| key_of_job(key, self.end.jobs))
    }

    /// Submits the next job; `None` at the end of the stream.
    async fn next_job<S>(&mut self, batches: &mut Batches<S>) -> Result<Option<StreamedJob>, Problem>
    where
        S: futures_util::Stream<Item = Result<Bytes, Problem>> + Unpin,
    {
        let mut may_cut_again = true;
        loop {
            let cut = self.cut().await?;
            let batch = tokio::select! {
                batch = batches.next(self.end.lines, cut) => batch?,
                problem = self.session.until_over() => return Err(problem),
            };
            let Some(batch) = batch else { return Ok(None) };
            may_cut_again &= matches!(cut, Cut::Gathered(_));
            match self.submit_in_time(&batch).await {
                // An earlier request under the same key has made this job meanwhile, of other lines.
                Err(problem) if problem.code == ErrorCode::IdempotencyConflict && may_cut_again => {
                    batches.unread(batch);
                    may_cut_again = false;
                }
                submitted => return submitted.map(Some),
            }
        }
    }

    /// Submits a batch. While admission control refuses it, retries for up to `ADMISSION_RETRY_TIME`.
    async fn submit_in_time(&mut self, batch: &Batch) -> Result<StreamedJob, Problem> {
        tokio::time::sleep(core::mem::take(&mut self.pause)).await;
        let begun = Instant::now();
        loop {
            // A stream has no end, so each job has an account of its own.
            let account = memory::of_tenant(Some(self.submitter.id));
            let refused = match memory::within(account, self.submit(batch)).await {
                Ok(created) => return Ok(created),
                Err(problem) => problem,
            };
            let closed = matches!(
                refused.code,
                ErrorCode::Overloaded | ErrorCode::RateExceeded | ErrorCode::QueueFull
            );
            match refused.retry_after_ms.map(Duration::from_millis) {
                Some(wait) if closed && begun.elapsed() + wait < ADMISSION_RETRY_TIME => {
                    tokio::time::sleep(wait).await
                }
                _ => return Err(refused),
            }
        }
    }

    async fn submit(&mut self, batch: &Batch) -> Result<StreamedJob, Problem> {
        self.session.check()?;
        let before = self.end.lines;
        let (groups, listed) = lines(&batch.bytes, before).map_err(|refusal| refusal.0)?;
        if let Some(group) = groups.iter().find(|group| is_linked(group)) {
            let number = before + batch.line_of(group.position);
            let detail =
                format!("line {number} waits for other tasks, and tasks of a stream cannot wait for others");
            return Err(Problem::new(ErrorCode::InvalidRequest, detail)
                .line(number)
                .hint("submit tasks with `after` or `inputs_from` as one job, such as a task file"));
        }
        let fields = JobFields { name: self.name.clone(), listed, ..JobFields::default() };
        let key = self.job_key().map(|key| IdempotencyKey {
            key,
            body: body_digest(&self.submitter.tenant, &fields.name, batch.core()),
        });
        let begun = Instant::now();
        let (created, level) = submit(&self.node, &self.submitter, key, fields, groups, self.unplaceable)
            .await
            .map_err(|mut problem| {
                let field = problem.field.as_deref().and_then(|field| field.strip_prefix("tasks["));
                let position = field.and_then(|rest| rest.split_once(']')?.0.parse::<usize>().ok());
                problem.detail = match position {
                    Some(position) => {
                        let detail = problem.detail.replace(&format!("tasks[{position}]."), "");
                        let number = before + batch.line_of(position);
                        problem.line = Some(number);
                        format!("line {number}: {detail}")
                    }
                    None => format!("lines {} to {}: {}", before + 1, before + batch.lines, problem.detail),
                };
                problem
            })?;
        trace_job(&self.node.monitoring, Some(&self.headers), &created);
        self.pause = pause(begun.elapsed(), Backpressure::default().advice_for(level));
        self.end.lines += batch.lines;
        self.end.jobs += 1;
        self.end.tasks += u64::from(created.tasks);
        Ok(StreamedJob {
            job: created.job,
            first_task: created.first_task,
            tasks: created.tasks,
            duplicate: created.duplicate,
            first_line: before + 1,
            last_line: self.end.lines,
            notes: created.notes,
        })
    }
}

/// The idempotency key of the job that follows `jobs_before` others in a stream.
fn key_of_job(key: &str, jobs_before: u64) -> String {
    format!("{key}/{}", jobs_before.saturating_add(1))
}

/// The lines and jobs that an earlier stream under the same key has confirmed. This stream continues after them.
fn before(query: &HashMap<String, String>, has_key: bool) -> Result<(u64, u64), Problem> {
    let invalid = |detail: String| {
        Problem::new(ErrorCode::InvalidRequest, detail).hint(
            "set `lines_before` to `last_line` of the last answer, and `jobs_before` to the number of jobs \
             so far",
        )
    };
    let number = |name: &str| match query.get(name) {
        None => Ok(None),
        Some(text) => match text.parse::<u64>() {
            Ok(number) if number <= MAX_BEFORE => Ok(Some(number)),
            _ => Err(invalid(format!("`{name}` must be a number from 0 to {MAX_BEFORE}")).limit(MAX_BEFORE)),
        },
    };
    match (number("lines_before")?, number("jobs_before")?) {
        (None, None) => Ok((0, 0)),
        (Some(_), Some(_)) if !has_key => {
            Err(invalid("to resume a stream, send the Idempotency-Key with which it began".to_owned()))
        }
        (Some(lines), Some(jobs)) if jobs <= lines && (jobs > 0 || lines == 0) => Ok((lines, jobs)),
        (Some(lines), Some(jobs)) => Err(invalid(format!(
            "`lines_before` is {lines} and `jobs_before` is {jobs}; {lines} lines cannot have made {jobs} \
             jobs"
        ))),
        _ => Err(invalid("`lines_before` and `jobs_before` must be given together".to_owned())),
    }
}

fn is_linked(group: &TaskGroup) -> bool {
    !group.request.after.is_empty() || !group.request.inputs_from.is_empty()
}

fn line<T: serde::Serialize>(value: &T) -> Bytes {
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    line.into()
}

/// `POST /v1/tasks/stream`.
pub(crate) async fn stream(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(mut query): Query<HashMap<String, String>>,
    request: Request,
) -> Result<Response, Refusal> {
    let key = given_key(request.headers())?.map(|key| {
        if key.len() > MAX_PLAIN_KEY_BYTES { Digest::of(key.as_bytes()).to_string() } else { key }
    });
    let name = query.remove("name").unwrap_or_default();
    let (lines, jobs) = before(&query, key.is_some()).map_err(Refusal)?;
    let first_key = key.as_deref().map(|key| key_of_job(key, jobs));
    let submitter =
        keyed_submitter(&node.live, &principal, query.get("tenant").map(String::as_str), first_key).await?;
    let session = Session::open(&node, principal).await?;
    let end = StreamEnd { lines, jobs, tasks: 0, problem: None };
    let headers = request.headers().clone();
    let unplaceable = unplaceable(&headers)?;
    let mut streamed = StreamedJobs {
        unplaceable,
        node,
        session,
        submitter,
        name,
        key,
        end,
        headers,
        pause: Duration::ZERO,
    };
    let mut batches = Batches::new(paced(request.into_body(), MAX_SENDERS_PAUSE));
    // If the first job is refused, the whole request is: nothing was accepted before it.
    let Some(created) = streamed.next_job(&mut batches).await? else {
        if jobs > 0 {
            return Ok(typed("application/x-ndjson", line(&streamed.end)));
        }
        let problem = Problem::new(ErrorCode::InvalidRequest, "the stream has no tasks");
        return Err(Refusal(problem.hint("send one task per line")));
    };
    let (answers, body) = mpsc::channel::<Result<Bytes, core::convert::Infallible>>(ANSWERS_WAITING);
    spawn_future(async move {
        let mut answer = line(&created);
        loop {
            // The client has disconnected. Durable jobs stay, and the client may send the stream again.
            if answers.send(Ok(answer)).await.is_err() {
                return;
            }
            let next = tokio::select! {
                next = streamed.next_job(&mut batches) => next,
                () = answers.closed() => return,
            };
            match next {
                Ok(Some(created)) => answer = line(&created),
                Ok(None) => break,
                Err(problem) => {
                    streamed.end.problem = Some(problem);
                    break;
                }
            }
        }
        if let Some(problem) = &streamed.end.problem {
            streamed.node.monitoring.meters.refused(problem.code);
        }
        drop(answers.send(Ok(line(&streamed.end))).await);
    });
    Ok(typed("application/x-ndjson", Body::from_stream(ReceiverStream::new(body))))
}

#[cfg(test)]
mod tests {
    use grey_health::Level;

    use super::*;

    async fn batches(pieces: Vec<Vec<u8>>) -> Result<Vec<(u64, usize, Vec<u8>)>, Problem> {
        let pieces = pieces.into_iter().map(|piece| Ok(piece.into()));
        let mut batches = Batches::new(futures_util::stream::iter(pieces));
        let mut found = Vec::new();
        while let Some(batch) = batches.next(0, Cut::Full).await? {
            found.push((batch.lines, batch.tasks, batch.bytes));
        }
        Ok(found)
    }

    #[tokio::test]
    async fn batches_depend_on_lines_and_not_on_chunk_sizes() {
        let text: Vec<u8> = (0..25_000).flat_map(|n| format!("{{\"n\":{n}}}\n\n").into_bytes()).collect();
        let whole = batches(vec![text.clone()]).await.ok().unwrap();
        let tasks: Vec<usize> = whole.iter().map(|(_, tasks, _)| *tasks).collect();
        assert_eq!(tasks, [10_000, 10_000, 5_000]);
        for size in [1_000, 4_097, 70_000] {
            let pieces = text.chunks(size).map(<[u8]>::to_vec).collect();
            assert_eq!(batches(pieces).await.ok().unwrap(), whole, "in pieces of {size}");
        }
        let joined: Vec<u8> = whole.into_iter().flat_map(|(_, _, bytes)| bytes).collect();
        assert_eq!(joined, text, "not a byte is lost");
    }

    #[tokio::test]
    async fn batch_with_items_has_no_more_lines_than_a_job_has_stages() {
        let text = ["{}\n".repeat(1_100), "{\"first_item\":1}\n".repeat(1_500)].concat();
        let found = batches(vec![text.into_bytes()]).await.ok().unwrap();
        assert_eq!(found.iter().map(|(_, tasks, _)| *tasks).collect::<Vec<_>>(), [1_100, 1_024, 476]);
    }

    #[tokio::test]
    async fn slow_line_becomes_a_batch_soon_without_further_ones() {
        let line = || futures_util::stream::iter([Ok(Bytes::from_static(b"{}\n"))]);
        let mut batches = Batches::new(line().chain(futures_util::stream::pending()));
        let begun = Instant::now();
        let batch = batches.next(0, Cut::Gathered(u64::MAX)).await.ok().unwrap().unwrap();
        assert_eq!((batch.lines, batch.tasks), (1, 1));
        assert!(begun.elapsed() >= GATHER_TIME, "{:?}", begun.elapsed());
        // Lines that wait already make one batch, however long they take.
        let mut batches = Batches::new(line().chain(line()).chain(line()));
        assert_eq!(batches.next(0, Cut::Gathered(u64::MAX)).await.ok().unwrap().unwrap().tasks, 3);
    }

    #[tokio::test]
    async fn batch_ends_before_an_array_that_exceeds_the_quota_and_can_be_cut_again() {
        let text = b"{}\n{\"count\":3}\n{\"count\":2}\n{}\n";
        let mut batches = Batches::new(futures_util::stream::iter([Ok(Bytes::from_static(text))]));
        let first = batches.next(0, Cut::Gathered(5)).await.ok().unwrap().unwrap();
        assert_eq!(first.lines, 2);
        batches.unread(first);
        let mut core = async |cut| batches.next(0, cut).await.ok().unwrap().unwrap().core().to_vec();
        assert_eq!(core(Cut::Tasks(1)).await, b"{}\n");
        assert_eq!(core(Cut::Gathered(6)).await, text[3..]);
    }

    #[tokio::test]
    async fn repeated_stream_gets_the_batches_of_the_first_time() {
        let text = b"{}\n{\"count\":3}\n\n{}\n{}\n";
        let mut again = Batches::new(futures_util::stream::iter([Ok(Bytes::from_static(text))]));
        let mut core = async |cut| again.next(0, cut).await.ok().unwrap().map(|batch| batch.core().to_vec());
        assert_eq!(core(Cut::Tasks(4)).await.unwrap(), b"{}\n{\"count\":3}\n");
        assert_eq!(core(Cut::Tasks(1)).await.unwrap(), b"{}\n", "blank lines at both ends do not count");
        assert_eq!(core(Cut::Gathered(u64::MAX)).await.unwrap(), b"{}\n");
        assert_eq!(core(Cut::Gathered(u64::MAX)).await, None);
    }

    #[tokio::test]
    async fn long_lines_make_smaller_batches_and_oversized_line_is_reported() {
        let long = |bytes: usize| [vec![b'x'; bytes], b"\n".to_vec()].concat();
        let pieces = vec![long(600_000), long(600_000), long(10)];
        let tasks: Vec<usize> =
            batches(pieces).await.ok().unwrap().iter().map(|(_, tasks, _)| *tasks).collect();
        assert_eq!(tasks, [1, 2]);
        let problem = batches(vec![long(10), vec![b'x'; BATCH_BYTES + 1]]).await.err().unwrap();
        assert_eq!((problem.code, problem.detail.as_str()), (ErrorCode::TooLarge, "line 2 is too long"));
    }

    #[test]
    fn stream_resumes_only_after_whole_jobs_and_with_idempotency_key() {
        let asked = |query: &[(&str, &str)], has_key| {
            let query = query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            before(&query.collect(), has_key).map_err(|problem| problem.detail)
        };
        let both = |lines, jobs, has_key| asked(&[("lines_before", lines), ("jobs_before", jobs)], has_key);
        assert_eq!(asked(&[], false), Ok((0, 0)));
        assert_eq!(both("20000", "2", true), Ok((20_000, 2)));
        assert_eq!(both("0", "0", true), Ok((0, 0)));
        for (refused, says) in [
            (both("20000", "2", false), "send the Idempotency-Key"),
            (both("1", "2", true), "1 lines cannot have made 2 jobs"),
            (both("1", "0", true), "1 lines cannot have made 0 jobs"),
            (both("-1", "0", true), "`lines_before` must be a number"),
            (both("9007199254740993", "1", true), "from 0 to 9007199254740992"),
            (asked(&[("jobs_before", "1")], true), "must be given together"),
        ] {
            assert!(refused.as_ref().is_err_and(|detail| detail.contains(says)), "{refused:?}");
        }
    }

    #[test]
    fn a_stream_pauses_as_long_as_the_level_advises() {
        let advice = |level| Backpressure::default().advice_for(level);
        let took = Duration::from_millis(100);
        let cases =
            [(Level::Normal, 0), (Level::Warning, 100), (Level::Critical, 900), (Level::Blocked, 1_000)];
        for (level, pause_ms) in cases {
            assert_eq!(pause(took, advice(level)), Duration::from_millis(pause_ms), "{level:?}");
        }
        assert_eq!(pause(Duration::from_secs(60), advice(Level::Critical)), MAX_PAUSE);
    }

    #[tokio::test]
    async fn blank_lines_count_toward_batch_size_limit() {
        let blank = vec![b'\n'; 700_000];
        let task = b"{}\n".to_vec();
        let endless = vec![task.clone(), blank.clone(), blank.clone(), blank.clone(), blank.clone()];
        let found = batches(endless).await;
        let problem = found.err().unwrap();
        assert_eq!(problem.code, ErrorCode::TooLarge, "without end they would take all memory");
        let found = batches(vec![blank.clone(), task.clone(), blank.clone(), task]).await.ok().unwrap();
        assert_eq!(found.iter().map(|(_, tasks, _)| *tasks).collect::<Vec<_>>(), [1, 1]);
        let problem = batches(vec![blank.clone(), blank]).await.err().unwrap();
        assert_eq!(problem.code, ErrorCode::TooLarge);
        assert!(problem.detail.starts_with("there is no task in lines 1 to "), "{}", problem.detail);
    }

    #[tokio::test]
    async fn last_line_needs_no_newline_and_blank_lines_are_no_tasks() {
        let found = batches(vec![b"\n{}\n \n{}".to_vec()]).await.ok().unwrap();
        assert_eq!(found, [(4, 2, b"\n{}\n \n{}".to_vec())]);
        assert!(batches(vec![b"\n \n".to_vec()]).await.ok().unwrap().is_empty());
        assert!(batches(vec![]).await.ok().unwrap().is_empty());
    }
}
