//! Streams of tasks, one per line. The client keeps each line until the cluster answers for it, and sends it again
//! after a lost connection.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Frame;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::Instant;

use super::body::{Body, boxed};
use super::retry::Attempts;
use super::{ANSWER_TIMEOUT, Client, ClientError, Sending};
use crate::call::{self, JSON_LINES, Repeat};
use crate::openapi::endpoints::calls;
use crate::problem::ErrorCode;
use crate::types::jobs::{StreamEnd, StreamedJob};

/// The most bytes in flight without an answer. A node holds up to 2 batches of 1 MiB and a read buffer before it
/// answers. This limit is higher, so that client and node never wait for each other.
const UNANSWERED_BYTES: usize = 8 * 1024 * 1024;
/// The most bytes of a line of the answer.
const ANSWER_LINE_BYTES: usize = 1024 * 1024;
/// The most bytes of a piece, and the most pieces that wait for the connection.
const PIECE_BYTES: usize = 256 * 1024;
const PIECES_WAITING: usize = 4;

/// The reason why a stream of tasks failed.
#[derive(Debug, thiserror::Error)]
pub enum TaskStreamError {
    /// The input cannot be read.
    #[error("cannot be read: {0}")]
    Input(std::io::Error),
    /// The cluster cannot be reached, or refused the tasks.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// A piece of a request's body.
enum Piece {
    Lines(Bytes),
    /// The end of the input. An abandoned request sends no end, so that the node does not take the sent part for the
    /// whole.
    End,
}

/// The body of a request.
struct Lines(Receiver<Piece>);

impl hyper::body::Body for Lines {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
        self.0.poll_recv(context).map(|piece| match piece {
            Some(Piece::Lines(lines)) => Some(Ok(Frame::data(lines))),
            Some(Piece::End) => None,
            None => Some(Err(std::io::Error::other("the stream was cancelled"))),
        })
    }
}

/// The answer to a request.
enum Answer<'c> {
    /// It has not begun.
    Awaited(Sending<'c, Body>),
    /// It comes line by line.
    Comes(Body),
}

impl Answer<'_> {
    /// The next piece of the answer; an empty one when the answer begins.
    async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        match self {
            Answer::Awaited(opening) => {
                let body = opening.as_mut().await?;
                *self = Answer::Comes(body);
                Ok(Some(Bytes::new()))
            }
            Answer::Comes(body) => body.next().await,
        }
    }
}

/// A request that carries lines.
struct Request<'c> {
    answer: Answer<'c>,
    /// The sender of pieces; `None` after the last piece, or when the connection accepts no more.
    pieces: Option<Sender<Piece>>,
    /// Number of kept bytes that were sent, and whether the end was sent.
    sent: usize,
    has_end: bool,
    /// Bytes of the answer after its last complete line.
    rest: Vec<u8>,
}

impl Request<'_> {
    /// The next complete line of the answer, if any.
    fn line(&mut self) -> Option<Vec<u8>> {
        let end = self.rest.iter().position(|byte| *byte == b'\n')?;
        Some(self.rest.drain(..=end).collect())
    }
}

/// The result of a step.
enum Step {
    Job(StreamedJob),
    End,
    Goes,
    Failed(ClientError),
}

/// Sends tasks, one per line, and returns the jobs that the cluster makes of them. It holds at most 8 MiB, however long
/// the stream is.
///
/// After a lost connection or a change of the leader, the stream continues at the first unanswered line, as the
/// client's [`RetryOptions`](crate::RetryOptions) allow. Each answer resets their budget of time.
pub struct TaskStream<'c> {
    client: &'c Client,
    /// The request for the first line.
    first: call::Request,
    input: Receiver<std::io::Result<Bytes>>,
    input_ended: bool,
    /// Input that is read and not answered, from the beginning of a line.
    kept: VecDeque<u8>,
    request: Option<Request<'c>>,
    /// Whether a node has answered before.
    was_there: bool,
    /// Whether to wait for more input before the next request.
    rests: bool,
    /// Bytes read in total, and their number when a node last timed out waiting for input.
    read_bytes: u64,
    waited_in_vain_at: Option<u64>,
    /// The attempts since the last answer; `None` while nothing has failed.
    attempts: Option<Attempts>,
    /// Start of the current stall: bytes wait to be sent or answered, and nothing happens.
    stands_since: Option<Instant>,
    /// The answered lines, and their jobs and tasks.
    so_far: StreamEnd,
}

impl<'c> TaskStream<'c> {
    /// A stream of tasks for a tenant, under an idempotency key. Nothing is sent yet.
    pub fn for_tenant(
        client: &'c Client,
        tenant: Option<&str>,
        key: &str,
        input: Receiver<std::io::Result<Bytes>>,
    ) -> TaskStream<'c> {
        TaskStream::new(client, calls::stream_tasks(None).tenant(tenant).target(), key, input)
    }

    /// A stream to `path` with its query, such as `/v1/tasks/stream?tenant=red`, under an idempotency key. Nothing is
    /// sent yet.
    pub fn new(
        client: &'c Client,
        path: &str,
        key: &str,
        input: Receiver<std::io::Result<Bytes>>,
    ) -> TaskStream<'c> {
        TaskStream {
            client,
            first: call::Request::post(path.to_owned())
                .with_body(JSON_LINES, Bytes::new())
                .with_key(Some(key)),
            input,
            input_ended: false,
            kept: VecDeque::new(),
            request: None,
            was_there: false,
            rests: true,
            read_bytes: 0,
            waited_in_vain_at: None,
            attempts: None,
            stands_since: None,
            so_far: StreamEnd { lines: 0, jobs: 0, tasks: 0, problem: None },
        }
    }

    /// Like [`Call::refuse_unplaceable`](crate::Call::refuse_unplaceable).
    #[must_use]
    pub fn refuse_unplaceable(self, refuses: bool) -> TaskStream<'c> {
        TaskStream { first: self.first.refuse_unplaceable(refuses), ..self }
    }

    /// The lines answered so far, and their jobs and tasks.
    pub fn so_far(&self) -> &StreamEnd {
        &self.so_far
    }

    /// The next job; `None` once all lines are answered.
    ///
    /// # Errors
    /// The input cannot be read, the cluster refuses a line, or the cluster cannot be reached. Answered jobs remain.
    pub async fn next(&mut self) -> Result<Option<StreamedJob>, TaskStreamError> {
        loop {
            let failed = match self.step().await? {
                Step::Job(job) => return Ok(Some(job)),
                Step::End => return Ok(None),
                Step::Goes => continue,
                Step::Failed(error) => error,
            };
            if self.is_answered() {
                return Ok(None);
            }
            let had_all = self.request.take().is_some_and(|request| request.has_end);
            self.stands_since = None;
            self.was_there |= !matches!(failed, ClientError::Unreachable { .. });
            let waited = failed.problem().is_some_and(|problem| problem.code == ErrorCode::RequestTimeout);
            if waited && !had_all {
                // The node may have missed lines that arrived meanwhile. Rest only if none arrived since the last
                // timeout.
                let before = self.waited_in_vain_at.replace(self.read_bytes);
                self.rests = before == Some(self.read_bytes);
                continue;
            }
            let repeat = if self.was_there { Repeat::Resumed } else { Repeat::Always };
            let attempts = self.attempts.get_or_insert_with(|| self.client.retries.begin());
            if !self.client.wait_to_repeat(attempts, &failed, repeat).await {
                return Err(failed.into());
            }
        }
    }

    async fn step(&mut self) -> Result<Step, TaskStreamError> {
        if self.is_answered() && self.request.is_none() {
            return Ok(Step::End);
        }
        if self.request.is_none() && (!self.rests || self.input_ended) {
            self.request = Some(self.open());
        }
        let may_read = !self.input_ended && self.kept.len() < UNANSWERED_BYTES;
        let Some(request) = self.request.as_mut() else {
            let piece = self.input.recv().await;
            return self.take_in(piece).map(|()| Step::Goes);
        };
        if let Some(line) = request.line() {
            return Ok(self.told(&line));
        }
        let unsent = self.kept.len().saturating_sub(request.sent);
        let may_send = (unsent > 0 || self.input_ended) && request.pieces.is_some();
        // The node answers for complete jobs. While it may wait for more lines, no answer is late.
        if may_send || !may_read {
            self.stands_since.get_or_insert_with(Instant::now);
        } else {
            self.stands_since = None;
        }
        let late_at = self.stands_since.map(|since| since + ANSWER_TIMEOUT);
        let pieces = request.pieces.clone();
        let room = async {
            match pieces {
                Some(pieces) => pieces.reserve_owned().await.ok(),
                None => None,
            }
        };
        let late = async {
            match late_at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => core::future::pending().await,
            }
        };
        let failed = tokio::select! {
            // Read answers first: they can make it needless to send more.
            biased;
            answer = request.answer.next() => match answer {
                Ok(Some(piece)) => {
                    (self.stands_since, self.was_there) = (None, true);
                    request.rest.extend_from_slice(&piece);
                    let is_endless = request.rest.len() > ANSWER_LINE_BYTES && !request.rest.contains(&b'\n');
                    is_endless.then(|| self.client.unreadable("a line that is too long"))
                }
                Ok(None) => Some(self.client.broken("the answer ended before it was complete")),
                Err(error) => Some(error),
            },
            room = room, if may_send => {
                self.stands_since = None;
                match room {
                    Some(room) if unsent > 0 => {
                        let length = unsent.min(PIECE_BYTES);
                        let lines: Vec<u8> = self.kept.range(request.sent..).take(length).copied().collect();
                        room.send(Piece::Lines(lines.into()));
                        request.sent = request.sent.saturating_add(length);
                    }
                    Some(room) => {
                        room.send(Piece::End);
                        (request.pieces, request.has_end) = (None, true);
                    }
                    // The answer has the reason why the connection ended.
                    None => request.pieces = None,
                }
                None
            }
            piece = self.input.recv(), if may_read => {
                self.take_in(piece)?;
                None
            }
            () = late => Some(self.client.broken(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()))),
        };
        Ok(failed.map_or(Step::Goes, Step::Failed))
    }

    fn take_in(&mut self, piece: Option<std::io::Result<Bytes>>) -> Result<(), TaskStreamError> {
        match piece {
            Some(Ok(piece)) => {
                self.read_bytes = self.read_bytes.saturating_add(piece.len() as u64);
                self.kept.extend(piece);
                self.rests = false;
            }
            Some(Err(error)) => return Err(TaskStreamError::Input(error)),
            None => self.input_ended = true,
        }
        Ok(())
    }

    /// Whether all lines are answered. An input without any task goes to the cluster, which refuses it.
    fn is_answered(&self) -> bool {
        self.input_ended && self.so_far.jobs > 0 && self.kept.iter().all(u8::is_ascii_whitespace)
    }

    /// Begins a request with the first unanswered line.
    fn open(&self) -> Request<'c> {
        let (sender, pieces) = channel(PIECES_WAITING);
        let mut request = self.first.clone();
        if self.so_far.jobs > 0 {
            request.add_parameter("lines_before", &self.so_far.lines);
            request.add_parameter("jobs_before", &self.so_far.jobs);
        }
        let answer = Answer::Awaited(self.client.exchanged(request, boxed(Lines(pieces))));
        Request { answer, pieces: Some(sender), sent: 0, has_end: false, rest: Vec::new() }
    }

    /// Processes a line of the answer.
    fn told(&mut self, line: &[u8]) -> Step {
        if let Ok(job) = serde_json::from_slice::<StreamedJob>(line) {
            let lines = job.last_line.checked_sub(self.so_far.lines);
            if !lines.is_some_and(|lines| self.forget(lines)) {
                return Step::Failed(self.client.unreadable("an answer for lines that were not sent"));
            }
            self.so_far.lines = job.last_line;
            self.so_far.jobs = self.so_far.jobs.saturating_add(1);
            self.so_far.tasks = self.so_far.tasks.saturating_add(u64::from(job.tasks));
            self.client.retries.succeeded(Duration::ZERO, None);
            self.attempts = None;
            return Step::Job(job);
        }
        match serde_json::from_slice::<StreamEnd>(line) {
            Ok(StreamEnd { problem: None, .. }) if self.input_ended => Step::End,
            Ok(StreamEnd { problem: Some(problem), .. }) => {
                Step::Failed(ClientError::Refused(Box::new(problem)))
            }
            _ => Step::Failed(self.client.unreadable("a line that is neither a job nor the end")),
        }
    }

    /// Drops the first kept lines; false if fewer lines were sent. The input's last line needs no line feed.
    fn forget(&mut self, lines: u64) -> bool {
        let Some(request) = &mut self.request else { return false };
        let (mut left, mut length) = (lines, 0usize);
        for byte in self.kept.iter().take(request.sent) {
            if left == 0 {
                break;
            }
            length = length.saturating_add(1);
            left -= u64::from(*byte == b'\n');
        }
        let is_last = self.input_ended && length == self.kept.len();
        if left > u64::from(is_last) {
            return false;
        }
        self.kept.drain(..length);
        request.sent -= length;
        true
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]
    use std::path::Path;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{UnixListener, UnixStream};

    use super::*;
    use crate::client::address::Address;

    const HEAD: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

    fn chunk(line: &str) -> String {
        format!("{:x}\r\n{line}\n\r\n", line.len() + 1)
    }

    fn job(number: u64, first_line: u64, last_line: u64) -> String {
        let job = StreamedJob {
            job: format!("j{number}"),
            first_task: "t1".to_owned(),
            tasks: u32::try_from(last_line - first_line + 1).unwrap(),
            duplicate: false,
            first_line,
            last_line,
            notes: Vec::new(),
        };
        chunk(&serde_json::to_string(&job).unwrap())
    }

    /// Reads from a connection until a text arrives.
    async fn until(stream: &mut UnixStream, text: &str) -> String {
        let mut read = Vec::new();
        while !String::from_utf8_lossy(&read).contains(text) {
            let mut piece = [0; 4096];
            let length = stream.read(&mut piece).await.unwrap();
            assert!(length > 0, "it ended without {text:?}: {}", String::from_utf8_lossy(&read));
            read.extend_from_slice(&piece[..length]);
        }
        String::from_utf8(read).unwrap()
    }

    fn client(socket: &Path) -> Client {
        Client::new(Address::Unix(socket.to_owned()), None)
    }

    async fn input(pieces: &[&str]) -> Receiver<std::io::Result<Bytes>> {
        let (sender, receiver) = channel(pieces.len() + 1);
        for piece in pieces {
            sender.send(Ok(Bytes::from((*piece).to_owned()))).await.unwrap();
        }
        receiver
    }

    #[tokio::test]
    async fn broken_stream_resumes_at_first_unanswered_line() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        let node = tokio::spawn(async move {
            // Given: a node that answers for 2 of 3 lines and disconnects,
            let (mut stream, _) = listener.accept().await.unwrap();
            let asked = until(&mut stream, "three").await;
            assert!(asked.starts_with("POST /v1/tasks/stream?tenant=red HTTP"), "{asked}");
            stream.write_all(format!("{HEAD}{}", job(1, 1, 2)).as_bytes()).await.unwrap();
            drop(stream);
            // and one that gets the rest.
            let (mut stream, _) = listener.accept().await.unwrap();
            let asked = until(&mut stream, "0\r\n\r\n").await;
            let end = chunk(r#"{"lines":4,"jobs":2,"tasks":2}"#);
            stream.write_all(format!("{HEAD}{}{end}0\r\n\r\n", job(2, 3, 4)).as_bytes()).await.unwrap();
            asked
        });
        let client = client(&socket);
        let pieces = input(&["one\ntw", "o\nthree\nfo", "ur"]).await;
        let mut stream = TaskStream::new(&client, "/v1/tasks/stream?tenant=red", "k", pieces);
        assert_eq!(stream.next().await.unwrap().unwrap().job, "j1");
        assert_eq!(stream.next().await.unwrap().unwrap().job, "j2");
        assert_eq!(stream.next().await.unwrap(), None);
        assert_eq!(*stream.so_far(), StreamEnd { lines: 4, jobs: 2, tasks: 4, problem: None });
        // Then: the second node got the unanswered lines and their position.
        let asked = node.await.unwrap();
        assert!(asked.contains("?tenant=red&lines_before=2&jobs_before=1 "), "{asked}");
        let body: String = asked.split("\r\n\r\n").nth(1).unwrap().split("\r\n").skip(1).step_by(2).collect();
        assert_eq!(body, "three\nfour");
    }

    #[tokio::test]
    async fn stream_retry_deadline_starts_at_first_failure() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        let options = crate::RetryOptions { deadline: Duration::from_millis(400), ..Default::default() };
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            until(&mut stream, "one").await;
            // Longer than the retry deadline, which starts with the first failure.
            tokio::time::sleep(options.deadline * 2).await;
            drop(stream);
            let (mut stream, _) = listener.accept().await.unwrap();
            until(&mut stream, "0\r\n\r\n").await;
            let end = chunk(r#"{"lines":1,"jobs":1,"tasks":1}"#);
            stream.write_all(format!("{HEAD}{}{end}0\r\n\r\n", job(1, 1, 1)).as_bytes()).await.unwrap();
        });
        let client = client(&socket).with_retries(Some(options));
        let mut stream = TaskStream::new(&client, "/s", "k", input(&["one"]).await);
        assert_eq!(stream.next().await.unwrap().unwrap().job, "j1");
        assert_eq!(stream.next().await.unwrap(), None);
    }

    #[tokio::test]
    async fn stream_resumes_after_request_timeout_without_using_retry_budget() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        let (sender, pieces) = channel(1);
        tokio::spawn(async move {
            // Given: a node that times out waiting for lines. This is no failure, however often it happens.
            for lines in ["one", "two"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                until(&mut stream, lines).await;
                let problem = crate::Problem::new(ErrorCode::RequestTimeout, "paused");
                let problem = serde_json::to_string(&problem).unwrap();
                let head = "HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length:";
                let answer = format!("{head} {}\r\n\r\n{problem}", problem.len());
                stream.write_all(answer.as_bytes()).await.unwrap();
                sender.send(Ok(Bytes::from_static(b"two\n"))).await.unwrap();
            }
            let (mut stream, _) = listener.accept().await.unwrap();
            until(&mut stream, "two\n").await;
            drop(sender);
            until(&mut stream, "0\r\n\r\n").await;
            let end = chunk(r#"{"lines":3,"jobs":1,"tasks":3}"#);
            stream.write_all(format!("{HEAD}{}{end}0\r\n\r\n", job(1, 1, 3)).as_bytes()).await.unwrap();
        });
        let (first, input) = channel(3);
        first.send(Ok(Bytes::from_static(b"one\n"))).await.unwrap();
        tokio::spawn(async move {
            let mut pieces: Receiver<std::io::Result<Bytes>> = pieces;
            while let Some(piece) = pieces.recv().await {
                first.send(piece).await.unwrap();
            }
        });
        let options = crate::RetryOptions { tokens: 0, ..Default::default() };
        let client = client(&socket).with_retries(Some(options));
        let mut stream = TaskStream::new(&client, "/s", "k", input);
        assert_eq!(stream.next().await.unwrap().unwrap().last_line, 3);
        assert_eq!(stream.next().await.unwrap(), None);
    }

    #[tokio::test]
    async fn aborted_stream_sends_no_final_chunk() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        let node = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut all = Vec::new();
            // A broken connection is a valid end, too.
            drop(stream.read_to_end(&mut all).await);
            String::from_utf8(all).unwrap()
        });
        let (sender, pieces) = channel(2);
        let client = client(&socket);
        let mut stream = TaskStream::new(&client, "/s", "k", pieces);
        sender.send(Ok(Bytes::from_static(b"one\n"))).await.unwrap();
        // When: the rest of the input cannot be read.
        let failing = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            sender.send(Err(std::io::Error::other("the disk is gone"))).await.unwrap();
        };
        let (ended, ()) = tokio::join!(stream.next(), failing);
        assert!(matches!(ended, Err(TaskStreamError::Input(_))), "{ended:?}");
        drop(stream);
        let sent = node.await.unwrap();
        assert!(!sent.contains("0\r\n\r\n"), "{sent}");
    }

    #[tokio::test]
    async fn fully_answered_stream_completes_when_only_its_end_is_lost() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            until(&mut stream, "0\r\n\r\n").await;
            stream.write_all(format!("{HEAD}{}", job(1, 1, 2)).as_bytes()).await.unwrap();
        });
        let client = client(&socket);
        let mut stream = TaskStream::new(&client, "/s", "k", input(&["one\ntwo\n\n"]).await);
        assert_eq!(stream.next().await.unwrap().unwrap().last_line, 2);
        assert_eq!(stream.next().await.unwrap(), None);
    }

    #[tokio::test]
    async fn stream_input_is_bounded_while_answers_are_missing() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        // Given: a node that takes everything and never answers, and a producer without end.
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut piece = vec![0; 65_536];
            while stream.read(&mut piece).await.unwrap() > 0 {}
        });
        let (sender, pieces) = channel(1);
        let client = client(&socket);
        let mut stream = TaskStream::new(&client, "/s", "k", pieces);
        let producer = async {
            let mut taken = 0;
            let piece = Bytes::from(vec![b'x'; PIECE_BYTES]);
            // Then: the producer has to wait.
            while tokio::time::timeout(Duration::from_secs(1), sender.send(Ok(piece.clone()))).await.is_ok() {
                taken += PIECE_BYTES;
                assert!(taken < 2 * UNANSWERED_BYTES, "{taken} bytes were taken");
            }
            taken
        };
        let taken = tokio::select! {
            taken = producer => taken,
            ended = stream.next() => panic!("{ended:?}"),
        };
        assert!(taken >= UNANSWERED_BYTES, "only {taken} bytes were taken");
    }

    #[tokio::test]
    async fn refused_line_or_answer_for_unsent_lines_ends_stream() {
        let refused = r#"{"lines":0,"jobs":0,"tasks":0,"problem":{"type":"x","title":"x","status":400,"code":"invalid_request","detail":"line 1"}}"#;
        for (answer, says) in [(chunk(refused), "line 1"), (job(1, 1, 9), "lines that were not sent")] {
            let directory = tempfile::tempdir().unwrap();
            let socket = directory.path().join("socket");
            let listener = UnixListener::bind(&socket).unwrap();
            tokio::spawn(async move {
                let (mut stream, _) = listener.accept().await.unwrap();
                until(&mut stream, "0\r\n\r\n").await;
                stream.write_all(format!("{HEAD}{answer}0\r\n\r\n").as_bytes()).await.unwrap();
            });
            let client = client(&socket);
            let mut stream = TaskStream::new(&client, "/s", "k", input(&["one\n"]).await);
            let error = stream.next().await.unwrap_err();
            assert!(error.to_string().contains(says), "{error}");
        }
    }

    #[tokio::test]
    async fn unreadable_stream_input_is_reported_as_input_error() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let _listener = UnixListener::bind(&socket).unwrap();
        let (sender, pieces) = channel(1);
        sender.send(Err(std::io::Error::other("the disk is gone"))).await.unwrap();
        let client = client(&socket);
        let mut stream = TaskStream::new(&client, "/s", "k", pieces);
        let error = stream.next().await.unwrap_err();
        assert!(matches!(error, TaskStreamError::Input(_)), "{error}");
    }
}
