//! The leader's requests to workers, such as those for the output of running attempts. They use the connection that
//! the worker has made, because a worker does not listen.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use grey_agent::OutputStream;
use grey_core::{AttemptId, Content, limits};
use grey_node::attempts::StreamId;
use grey_node::spawn::spawn_future;
use grey_proof::Digest;
use grey_wire::{ExecRequest, StreamPiece, StreamRequest};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;

/// Requests in the queue of a worker; more wait for room.
const QUEUE_LENGTH: usize = 64;
/// The most unanswered requests to a worker.
const MAX_UNANSWERED: usize = 64;
/// How long a worker may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A request to a worker, and the channel for its answer.
pub(crate) struct Question {
    pub(crate) ask: StreamRequest,
    pub(crate) reply: oneshot::Sender<StreamPiece>,
}

/// A message to a worker beside those of the leader's state.
pub(crate) enum Asked {
    Stream(Question),
    /// Start a program inside of an attempt.
    Exec(ExecRequest),
    /// Compare this encoded list of reads with the machine. The mapped user whose rights apply follows it, if any.
    Check(Bytes, oneshot::Sender<StreamPiece>),
}

/// Both ends of a program's streams, until the worker calls for them.
type Awaited = (Receiver<Bytes>, Sender<Bytes>);

/// Unanswered requests to a worker on one connection.
#[derive(Default)]
pub(crate) struct Unanswered {
    waiting: BTreeMap<u64, oneshot::Sender<StreamPiece>>,
    last_number: u64,
}

impl Unanswered {
    /// Whether another request may be sent. Requests whose sender stopped waiting do not count.
    pub(crate) fn has_room(&mut self) -> bool {
        self.waiting.retain(|_, waiting| !waiting.is_closed());
        self.waiting.len() < MAX_UNANSWERED
    }

    /// Stores the channel for the answer to a request, and returns the request's number.
    pub(crate) fn number(&mut self, reply: oneshot::Sender<StreamPiece>) -> u64 {
        self.last_number = self.last_number.wrapping_add(1);
        self.waiting.insert(self.last_number, reply);
        self.last_number
    }

    pub(crate) fn ask(&mut self, Question { ask, reply }: Question) -> StreamRequest {
        // Requests that wait must leave room for others.
        let wait_ms = if self.waiting.len() < MAX_UNANSWERED / 2 { ask.wait_ms } else { 0 };
        StreamRequest { number: self.number(reply), wait_ms, ..ask }
    }

    /// Passes an answer to its requester, if that still waits.
    pub(crate) fn answer(&mut self, piece: StreamPiece) {
        self.waiting.remove(&piece.number).map(|waiting| waiting.send(piece));
    }
}

/// The workers that are connected to this server and can be asked.
#[derive(Default)]
pub struct RemoteLogs {
    workers: Mutex<BTreeMap<Digest, (u64, Sender<Asked>)>>,
    /// Programs whose worker has not called yet, by worker and number.
    programs: Mutex<BTreeMap<(Digest, u64), Awaited>>,
    last_program: AtomicU64,
    /// The worker and the blob of each list of reads whose check is awaited.
    checks: Mutex<Vec<Weak<(Digest, Digest)>>>,
}

impl RemoteLogs {
    fn workers(&self) -> MutexGuard<'_, BTreeMap<Digest, (u64, Sender<Asked>)>> {
        self.workers.lock()
    }

    /// Registers the connection of a worker, which can be asked until the returned value is dropped.
    pub(crate) fn connected(self: &Arc<Self>, worker: Digest, connection: u64) -> Connected {
        let (sender, questions) = channel(QUEUE_LENGTH);
        self.workers().insert(worker, (connection, sender));
        Connected { streams: self.clone(), worker, connection, questions }
    }

    /// At most `most` bytes of a stream from `offset` on, and whether nothing more will come after them; `None` where
    /// the worker does not have the attempt, is not connected, or does not answer in time. The worker may
    /// `wait` for new output.
    ///
    /// # Errors
    /// When the worker cannot read the stream.
    pub async fn read(
        &self,
        worker: &Digest,
        id: StreamId,
        offset: u64,
        most: u32,
        wait: Duration,
    ) -> io::Result<Option<(Bytes, bool)>> {
        let Some((_, questions)) = self.workers().get(worker).cloned() else { return Ok(None) };
        let ask = StreamRequest {
            // [`Unanswered::ask`] sets the number.
            number: 0,
            task: id.attempt.task.0,
            epoch: id.attempt.epoch.0,
            stderr: id.stream == OutputStream::Stderr,
            combined: id.stream == OutputStream::Combined,
            offset,
            most,
            wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
        };
        let (reply, answer) = oneshot::channel();
        let answered = async {
            questions.send(Asked::Stream(Question { ask, reply })).await.ok()?;
            answer.await.ok()
        };
        match tokio::time::timeout(ANSWER_TIMEOUT, answered).await {
            Ok(Some(piece)) if !piece.error.is_empty() => Err(io::Error::other(piece.error)),
            Ok(Some(piece)) if piece.unknown => Ok(None),
            Ok(Some(piece)) => Ok(Some((piece.data, piece.ended))),
            Ok(None) | Err(_) => Ok(None),
        }
    }
}

impl RemoteLogs {
    /// A worker's reason why a result with these reads is no hit, if it has one. `None` if it is not connected.
    pub async fn check(
        &self,
        worker: &Digest,
        list: &Content,
        reader: &grey_machine::reads::Reader,
    ) -> Option<Option<String>> {
        let (_, questions) = self.workers().get(worker).cloned()?;
        let awaited = matches!(list, Content::Blob(_)).then(|| Arc::new((*worker, list.digest())));
        self.checks().extend(awaited.as_ref().map(Arc::downgrade));
        let (reply, answer) = oneshot::channel();
        let asked = [postcard::to_vec(list).ok()?, reader.encode().ok()?].concat();
        questions.send(Asked::Check(asked.into(), reply)).await.ok()?;
        let reason = answer.await.ok()?.error;
        Some((!reason.is_empty()).then(|| reason.chars().take(limits::MESSAGE_BYTES).collect()))
    }

    fn checks(&self) -> MutexGuard<'_, Vec<Weak<(Digest, Digest)>>> {
        let mut checks = self.checks.lock();
        checks.retain(|check| check.strong_count() > 0);
        checks
    }

    /// Whether this server waits for a worker's check of the list of reads in this blob.
    pub(crate) fn is_checking(&self, worker: Digest, list: Digest) -> bool {
        self.checks().iter().filter_map(Weak::upgrade).any(|check| *check == (worker, list))
    }

    fn programs(&self) -> MutexGuard<'_, BTreeMap<(Digest, u64), Awaited>> {
        self.programs.lock()
    }

    /// Asks a worker to start a program inside of an attempt. The first piece of `input` names it. Returns whether the
    /// worker can be asked. If it does not call in time, `output` is closed.
    pub async fn exec(
        self: &Arc<Self>,
        worker: &Digest,
        attempt: AttemptId,
        input: Receiver<Bytes>,
        output: Sender<Bytes>,
    ) -> bool {
        let Some((_, questions)) = self.workers().get(worker).cloned() else { return false };
        let number = self.last_program.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        let key = (*worker, number);
        self.programs().insert(key, (input, output));
        let request = ExecRequest { number, task: attempt.task.0, epoch: attempt.epoch.0 };
        let sent = tokio::time::timeout(ANSWER_TIMEOUT, questions.send(Asked::Exec(request))).await;
        let streams = self.clone();
        spawn_future(async move {
            tokio::time::sleep(ANSWER_TIMEOUT).await;
            streams.programs().remove(&key);
        });
        matches!(sent, Ok(Ok(())))
    }

    /// The streams of a program that a worker starts.
    pub(crate) fn called(&self, worker: Digest, number: u64) -> Option<Awaited> {
        self.programs().remove(&(worker, number))
    }
}

/// The registration of a worker's connection, until it is dropped.
pub(crate) struct Connected {
    streams: Arc<RemoteLogs>,
    worker: Digest,
    connection: u64,
    pub(crate) questions: Receiver<Asked>,
}

impl Drop for Connected {
    fn drop(&mut self) {
        let mut workers = self.streams.workers();
        // The worker may have reconnected.
        if workers.get(&self.worker).is_some_and(|(connection, _)| *connection == self.connection) {
            workers.remove(&self.worker);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic, clippy::unwrap_used, reason = "a test fails by panicking")]
    use grey_core::{Epoch, TaskId};

    use super::*;

    const ID: StreamId =
        StreamId { attempt: AttemptId { task: TaskId(7), epoch: Epoch(2) }, stream: OutputStream::Stderr };

    #[tokio::test]
    async fn logs_are_read_over_current_worker_connection_only() {
        let (streams, worker) = (Arc::new(RemoteLogs::default()), Digest::of(b"worker"));
        assert!(streams.read(&worker, ID, 0, 10, Duration::ZERO).await.unwrap().is_none());
        let first = streams.connected(worker, 1);
        let mut second = streams.connected(worker, 2);
        drop(first);
        let answers = tokio::spawn(async move {
            let Some(Asked::Stream(Question { ask, reply })) = second.questions.recv().await else {
                panic!()
            };
            assert_eq!((ask.task, ask.epoch, ask.stderr, ask.offset, ask.most), (7, 2, true, 5, 10));
            reply.send(StreamPiece { data: "some".into(), ended: true, ..StreamPiece::default() }).unwrap();
            let Some(Asked::Stream(Question { reply, .. })) = second.questions.recv().await else { panic!() };
            reply.send(StreamPiece { error: "the disk".to_owned(), ..StreamPiece::default() }).unwrap();
            let Some(Asked::Stream(Question { reply, .. })) = second.questions.recv().await else { panic!() };
            reply.send(StreamPiece { unknown: true, ..StreamPiece::default() }).unwrap();
        });
        assert_eq!(
            streams.read(&worker, ID, 5, 10, Duration::ZERO).await.unwrap(),
            Some(("some".into(), true))
        );
        assert!(streams.read(&worker, ID, 5, 10, Duration::ZERO).await.is_err());
        assert!(streams.read(&worker, ID, 5, 10, Duration::ZERO).await.unwrap().is_none());
        answers.await.unwrap();
        assert!(
            streams.read(&worker, ID, 0, 10, Duration::ZERO).await.unwrap().is_none(),
            "its connection has ended"
        );
    }

    #[tokio::test]
    async fn list_of_reads_is_open_to_the_asked_worker_while_its_answer_is_awaited() {
        let (streams, worker, digest) =
            (Arc::new(RemoteLogs::default()), Digest::of(b"worker"), Digest::of(b"list"));
        let _connected = streams.connected(worker, 1);
        let list = Content::Blob(grey_core::BlobReference { digest, size_bytes: 4 });
        let mut check = Box::pin(streams.check(&worker, &list, &grey_machine::reads::Reader::Worker));
        assert!(futures_util::poll!(check.as_mut()).is_pending());
        assert!(streams.is_checking(worker, digest));
        assert!(!streams.is_checking(Digest::ZERO, digest) && !streams.is_checking(worker, Digest::ZERO));
        drop(check);
        assert!(!streams.is_checking(worker, digest));
    }

    #[test]
    fn abandoned_log_requests_free_their_places() {
        let mut unanswered = Unanswered::default();
        let mut waiting: Vec<_> = (0..MAX_UNANSWERED)
            .map(|_| {
                assert!(unanswered.has_room());
                let (reply, answer) = oneshot::channel();
                let request = unanswered.ask(Question { ask: StreamRequest::default(), reply });
                (request.number, answer)
            })
            .collect();
        assert!(!unanswered.has_room());
        drop(waiting.split_off(1));
        assert!(unanswered.has_room());
        let (number, mut answer) = waiting.remove(0);
        unanswered.answer(StreamPiece { number, ended: true, ..StreamPiece::default() });
        assert!(answer.try_recv().unwrap().ended);
    }
}
