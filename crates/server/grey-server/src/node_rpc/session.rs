//! The stream between a worker and the leader. It enforces the table of messages.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use grey_core::{FromWorker, Revoked};
use grey_node::node_client::{NotTaken, say};
use grey_proof::{Digest, VerifyingKey};
use grey_replica::{OutgoingMessage, Peer, PeerMessage};
use grey_wire::{
    CheckRequest, WorkReply, WorkRequest, decode_from_worker, decode_report_v2, encode_to_worker,
    work_request,
};
use tokio::sync::mpsc::{Sender as Channel, UnboundedReceiver};
use tonic::{Status, Streaming};

use super::calls::{MessageRule, Names, Order};
use super::gate::{Gate, invalid};
use super::rights::Named;
use crate::messages::{Message, PeerEvent};
use crate::remote_logs::{Asked, Connected, Unanswered};

/// How often the server checks whether a worker with too many unanswered requests has room for another one.
const ROOM_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number and the encoded size of waiting messages from which the server reads no further ones.
const MAX_WAITING: usize = 1_024;
const MAX_WAITING_BYTES: usize = 8 << 20;

/// The outcome of the check of a message's blobs.
type Verdict = Result<(), (Box<Named>, Status)>;

/// A message that waits for its check, or for that of an earlier one.
struct Waiting {
    message: FromWorker,
    size_bytes: usize,
    check: Option<BoxFuture<'static, Verdict>>,
}

/// The connection of a worker.
pub(super) struct Session {
    pub(super) gate: Arc<Gate>,
    pub(super) control: Sender<Message>,
    pub(super) connection: u64,
    pub(super) key: VerifyingKey,
    pub(super) tls_key: Option<Digest>,
}

#[derive(Default)]
struct Incoming {
    unanswered: Unanswered,
    waiting: VecDeque<Waiting>,
    /// From the worker's last registration.
    incarnation: u64,
}

/// The next request to a worker. Never resolves once a later connection has replaced this one.
async fn next(asked: &mut Connected) -> Asked {
    match asked.questions.recv().await {
        Some(question) => question,
        None => core::future::pending().await,
    }
}

/// The verdict on the first message that waits. Never resolves without one.
async fn first_verdict(waiting: &mut VecDeque<Waiting>) -> Verdict {
    match waiting.front_mut() {
        Some(Waiting { check: Some(check), .. }) => check.await,
        Some(_) => Ok(()),
        None => core::future::pending().await,
    }
}

fn request_for(question: Asked, unanswered: &mut Unanswered) -> WorkReply {
    let empty = WorkReply::default();
    match question {
        Asked::Stream(question) => WorkReply { stream_request: Some(unanswered.ask(question)), ..empty },
        Asked::Check(list, reply) => WorkReply {
            check_request: Some(CheckRequest { number: unanswered.number(reply), list }),
            ..empty
        },
        Asked::Exec(request) => WorkReply { exec_request: Some(request), ..empty },
    }
}

async fn tell(out: &Channel<Result<WorkReply, Status>>, reply: WorkReply) -> Result<(), Status> {
    say(out, Ok(reply)).await.map_err(|reason| match reason {
        NotTaken::Gone => Status::cancelled("the worker closed the connection"),
        NotTaken::Late => Status::deadline_exceeded("the worker accepted nothing for 5 s"),
    })
}

impl Session {
    /// Carries messages both ways until the connection ends; returns the reason.
    pub(super) async fn converse(
        &self,
        (mut stream, out): (Streaming<WorkRequest>, &Channel<Result<WorkReply, Status>>),
        mut written: UnboundedReceiver<OutgoingMessage>,
        mut asked: Connected,
    ) -> Status {
        let (mut incoming, peer) = (Incoming::default(), Peer::Worker(self.key.id()));
        let mut refused = core::pin::pin!(self.gate.clone().until_refused(self.tls_key));
        loop {
            let has_room = incoming.unanswered.has_room();
            let waiting_bytes: usize = incoming.waiting.iter().map(|waiting| waiting.size_bytes).sum();
            let reads = incoming.waiting.len() < MAX_WAITING && waiting_bytes < MAX_WAITING_BYTES;
            let step = tokio::select! {
                status = refused.as_mut() => Err(status),
                () = tokio::time::sleep(ROOM_RETRY_INTERVAL), if !has_room => Ok(()),
                parcel = written.recv() => self.write(peer, parcel, out).await,
                question = next(&mut asked), if has_room => {
                    tell(out, request_for(question, &mut incoming.unanswered)).await
                }
                verdict = first_verdict(&mut incoming.waiting) => self.decide(verdict, &mut incoming),
                request = stream.message(), if reads => {
                    request.and_then(|request| self.receive(request, &mut incoming))
                }
            };
            if let Err(status) = step {
                return status;
            }
        }
    }

    async fn write(
        &self,
        peer: Peer,
        parcel: Option<OutgoingMessage>,
        out: &Channel<Result<WorkReply, Status>>,
    ) -> Result<(), Status> {
        let OutgoingMessage { number, message, .. } =
            parcel.ok_or_else(|| Status::aborted("the server closed the connection"))?;
        if let PeerMessage::Worker(message) = message {
            tell(out, encode_to_worker(&message)).await?;
        }
        drop(self.control.send(Message::Peer(PeerEvent::Written {
            peer,
            connection: self.connection,
            number,
        })));
        Ok(())
    }

    fn forward(&self, message: FromWorker) {
        drop(self.control.send(Message::FromNode(self.key, self.connection, message)));
    }

    fn receive(&self, request: Option<WorkRequest>, incoming: &mut Incoming) -> Result<(), Status> {
        let WorkRequest { message, task_options } =
            request.ok_or_else(|| Status::cancelled("the worker closed the connection"))?;
        let (decoded, size_bytes) = match message {
            Some(work_request::Message::FromWorker(bytes)) => {
                (decode_from_worker(&bytes, &task_options), bytes.len())
            }
            Some(work_request::Message::ReportV2(bytes)) => (decode_report_v2(&bytes), bytes.len()),
            // Its number counts only among the requests on this connection.
            Some(work_request::Message::StreamPiece(piece)) => {
                incoming.unanswered.answer(piece);
                return Ok(());
            }
            Some(work_request::Message::Hello(_)) | None => {
                return Err(invalid("a message of a worker is expected"));
            }
        };
        let message = decoded.map_err(invalid)?;
        let MessageRule { names, order } = MessageRule::of(&message);
        let named = match names {
            Names::Itself | Names::Attempts => Vec::new(),
            Names::Uploads => Named::by(&message),
        };
        if let FromWorker::Register(body) = &message {
            incoming.incarnation = body.incarnation;
        }
        if order == Order::Replaces {
            incoming.waiting.clear();
        }
        if named.is_empty() && (order == Order::Overtakes || incoming.waiting.is_empty()) {
            self.forward(message);
        } else if !incoming.waiting.iter().any(|waiting| is_repetition(&waiting.message, &message)) {
            let check = (!named.is_empty()).then(|| self.check(named));
            incoming.waiting.push_back(Waiting { message, size_bytes, check });
        }
        Ok(())
    }

    /// The check runs as a task of its own. It takes locks that all workers share, and must not pause while a worker is
    /// slow to read.
    fn check(&self, named: Vec<Named>) -> BoxFuture<'static, Verdict> {
        let check = self.gate.rights.clone().may_name(self.key.id(), named);
        let verdict = async move {
            let mut task = tokio::task::JoinSet::new();
            task.spawn(check);
            match task.join_next().await {
                Some(Ok(verdict)) => verdict.map_err(|(named, refusal)| (named, refusal.into())),
                // The server is stopping.
                _ => core::future::pending().await,
            }
        };
        verdict.boxed()
    }

    /// Passes the first waiting message on, or takes its attempts from the worker. The worker then registers again and
    /// learns to drop them; it would otherwise repeat the message for ever.
    fn decide(&self, verdict: Verdict, incoming: &mut Incoming) -> Result<(), Status> {
        let Err((named, refusal)) = verdict else {
            incoming.waiting.pop_front().into_iter().for_each(|waiting| self.forward(waiting.message));
            return Ok(());
        };
        let attempts = named.attempts();
        tracing::warn!(
            worker = %self.key.id(),
            task = attempts.first().map(|attempt| attempt.task.to_string()),
            reason = refusal.message(),
            "a result or checkpoint of a worker is refused; its task runs again"
        );
        self.forward(FromWorker::Revoked(Revoked {
            worker: named.worker,
            incarnation: incoming.incarnation,
            attempts,
        }));
        Err(refusal)
    }
}

/// A worker repeats a checkpoint every second until it gets an answer.
fn is_repetition(earlier: &FromWorker, later: &FromWorker) -> bool {
    matches!(
        (earlier, later),
        (FromWorker::Save(earlier), FromWorker::Save(later))
            if (earlier.attempt, earlier.content) == (later.attempt, later.content)
    )
}
