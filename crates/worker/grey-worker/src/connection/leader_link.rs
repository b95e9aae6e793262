//! A worker's stream to the leader, and the search for a new leader when the stream ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{PollNext, select_with_strategy};
use futures_util::{Stream, StreamExt};
use grey_core::{AttemptId, Epoch, FromWorker, NodeVersion, TaskId, ToWorker, WorkerMessage as Told};
use grey_exec::ProcessExecutor;
use grey_health::{Backoff, BackoffOptions, Chance};
use grey_node::attempts::messages::WorkerMessage;
use grey_node::blobs::Blobs;
use grey_node::membership::{RenewalCall, ServerPlace};
use grey_node::node_client::{Dialled, NotTaken, RemovalCheck, Servers, say};
use grey_node::spawn::spawn_future;
use grey_proof::Digest;
use grey_wire::{
    CheckRequest, ExecPiece, ExecRequest, StreamRequest, WorkReply, WorkRequest, decode_to_worker,
    encode_from_worker, hello, work_request,
};
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, channel};
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;

use super::reroute::better_connection;
use super::server_list::{follow_servers, learn_servers};
use super::silence::Silence;
use crate::local_logs::LocalLogs;
use crate::programs::{KILL_TIME, attend};
use crate::read_check;

/// Messages that wait to be sent. A worker has few in flight at once.
const QUEUE_LENGTH: usize = 256;
/// Pieces of output streams that wait to be sent.
const PIECES_WAITING: usize = 4;
/// Timeout for the start of a server's answer.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest wait before the next server is tried, in milliseconds. A worker that does not find the new leader within
/// its lease stops its tasks, and an election takes up to a third of the lease.
const MAX_WAIT_MS: u64 = 400;
/// How long a server whose connection broke is not accepted as the leader that another server names.
const GONE_FOR: Duration = Duration::from_secs(1);

/// The interval of log lines about a server whose connection ends for the same reason again and again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How often a worker polls for the current issuing key.
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_secs(20);

/// Why a stream ended.
enum Ended {
    /// The worker ends.
    Stopping,
    /// The server does not lead. The number is that of the leader, 0 if it is not known.
    Elsewhere(u64),
    /// There is a better connection to the same server.
    Rerouted,
    /// It broke, or the server refuses the worker.
    Broken(String),
}

/// Broken connections to a server since the last log line about them.
struct BrokenLinks {
    reason: String,
    logged: Instant,
    unlogged: u64,
}

/// Logs the end of connections by the number of their server. A lost server costs one line per `LOG_INTERVAL`.
#[derive(Default)]
struct LinkLog(BTreeMap<u64, BrokenLinks>);

impl LinkLog {
    /// Counts a broken connection. Returns the number of those since the last line, or `None` if no line is due.
    fn count(&mut self, server: u64, reason: &str, now: Instant) -> Option<u64> {
        let known = self.0.get_mut(&server).filter(|known| known.reason == reason);
        if let Some(known) = known
            && now.saturating_duration_since(known.logged) < LOG_INTERVAL
        {
            known.unlogged += 1;
            return None;
        }
        let links = BrokenLinks { reason: reason.to_owned(), logged: now, unlogged: 0 };
        let before = self.0.insert(server, links).map_or(0, |before| before.unlogged);
        Some(before + 1)
    }

    /// Logs the first contact with the leader after broken connections.
    fn connected(&mut self, server: u64) {
        if !core::mem::take(&mut self.0).is_empty() {
            tracing::info!(server, "connected to the leader again");
        }
    }
}

/// The worker's side of the link.
pub struct Here {
    /// The worker's thread.
    pub worker: Sender<WorkerMessage>,
    /// The output streams of its attempts.
    pub tails: Arc<LocalLogs>,
    /// Starts programs inside of its attempts.
    pub programs: Arc<ProcessExecutor>,
    pub blobs: Arc<Blobs>,
    /// Requests a check whether the worker was removed.
    pub doubt: RemovalCheck,
}

/// Carries messages between the worker's thread and the leader until the thread ends.
pub async fn link_to_leader(
    servers: Arc<Servers>,
    cluster: Digest,
    places: watch::Sender<Vec<ServerPlace>>,
    mut messages: UnboundedReceiver<FromWorker>,
    here: Here,
    seed: u64,
) {
    let mut chance = Chance::seeded(seed);
    let Ok(mut backoff) = Backoff::new(BackoffOptions { first_ms: 50, longest_ms: MAX_WAIT_MS }) else {
        return;
    };
    let (mut leader, mut turn) = (0u64, 0usize);
    let mut gone: Option<(u64, Instant)> = None;
    let mut log = LinkLog::default();
    loop {
        let known = servers.places();
        let place = known.iter().find(|place| place.number == leader).or_else(|| {
            let place = known.get(turn.checked_rem(known.len())?);
            turn = turn.wrapping_add(1);
            place
        });
        let Some(place) = place.cloned() else {
            tracing::error!("no server is known");
            return;
        };
        let silence = Silence::new();
        let state = (&mut backoff, &mut log, &silence);
        let conversation = async {
            let present = match servers.connection(&place).await {
                Ok(present) => present,
                Err(error) => return Ended::Broken(error.to_string()),
            };
            tokio::select! {
                ended = converse(&servers, cluster, (&place, &present), &places, &mut messages, &here, state) => ended,
                better = better_connection(&servers.dialler, &place, &present, &silence) => {
                    let is_direct = better.detour().is_none();
                    tracing::info!(server = place.number, is_direct, "switching to a better connection to the server");
                    servers.replace(place.number, better);
                    Ended::Rerouted
                }
            }
        };
        let ended = tokio::select! {
            ended = conversation => ended,
            successor = silence.successor(&servers, &place, &places) => {
                servers.failed(place.number);
                tracing::info!(server = place.number, successor, "the server is silent, and another one leads");
                gone = None;
                Ended::Elsewhere(successor)
            }
        };
        // Messages in flight are lost; the worker announces itself again.
        if here.worker.send(WorkerMessage::Disconnected).is_err() {
            return;
        }
        match ended {
            Ended::Stopping => return,
            Ended::Rerouted => leader = place.number,
            Ended::Elsewhere(number) if number != 0 && number != place.number => {
                let is_gone = gone.is_some_and(|(one, at)| one == number && at.elapsed() < GONE_FOR);
                leader = if is_gone { 0 } else { number };
            }
            Ended::Elsewhere(_) => leader = 0,
            Ended::Broken(reason) => {
                // The worker may have been removed.
                here.doubt.raise();
                if let Some(times) = log.count(place.number, &reason, Instant::now()) {
                    tracing::info!(
                        server = place.number,
                        address = place.address,
                        times,
                        reason,
                        "the connection to a server ended"
                    );
                }
                leader = 0;
                gone = Some((place.number, Instant::now()));
            }
        }
        let wait = Duration::from_millis(backoff.wait_ms(None, &mut chance));
        let mut waited = core::pin::pin!(tokio::time::sleep(wait));
        loop {
            tokio::select! {
                () = waited.as_mut() => break,
                // Dropped: the worker repeats it on the next connection.
                message = messages.recv() => if message.is_none() { return },
            }
        }
    }
}

/// Publishes the reasons to renew the worker's certificate, as any server reports them, until all receivers are
/// dropped.
pub async fn follow_renewal_calls(servers: Arc<Servers>, call: watch::Sender<RenewalCall>) {
    while !call.is_closed() {
        for place in servers.places() {
            let Ok(found) = servers.renewal_call(&place).await else { continue };
            call.send_if_modified(|known| {
                // The state names no issuing key before the first one was replaced.
                let found = RenewalCall { issuer: found.issuer.or(known.issuer), ..found };
                let differs = *known != found;
                if differs {
                    *known = found;
                }
                differs
            });
            break;
        }
        tokio::time::sleep(RENEWAL_POLL_INTERVAL).await;
    }
}

async fn converse(
    servers: &Arc<Servers>,
    cluster: Digest,
    (place, connection): (&ServerPlace, &Dialled),
    places: &watch::Sender<Vec<ServerPlace>>,
    messages: &mut UnboundedReceiver<FromWorker>,
    here: &Here,
    (backoff, log, silence): (&mut Backoff, &mut LinkLog, &Silence),
) -> Ended {
    let (mut client, mut lister) = (connection.client.clone(), connection.client.clone());
    let (sender, receiver) = channel(QUEUE_LENGTH);
    let (pieces, read) = channel(PIECES_WAITING);
    let runs = NodeVersion::newest(env!("CARGO_PKG_VERSION"));
    let first = request(work_request::Message::Hello(hello(&cluster, Some(&runs))));
    if sender.send(first).await.is_err() {
        return Ended::Broken("the connection broke".to_owned());
    }
    let begun = tokio::time::timeout(BEGIN_TIMEOUT, client.work(said_first(receiver, read)));
    let (begun, _) =
        tokio::join!(begun, tokio::time::timeout(BEGIN_TIMEOUT, learn_servers(&mut lister, places)));
    let mut answers = match begun {
        Ok(Ok(answers)) => answers.into_inner(),
        Ok(Err(status)) => {
            servers.failed(place.number);
            return Ended::Broken(status.message().to_owned());
        }
        Err(_) => {
            servers.failed(place.number);
            return Ended::Broken("no answer within 5 s".to_owned());
        }
    };
    if here.worker.send(WorkerMessage::Connected).is_err() {
        return Ended::Stopping;
    }
    let mut following = core::pin::pin!(follow_servers(lister, places));
    loop {
        tokio::select! {
            never = &mut following => match never {},
            message = messages.recv() => {
                let Some(message) = message else { return Ended::Stopping };
                match say(&sender, encode_from_worker(&message)).await {
                    Ok(()) => {}
                    Err(NotTaken::Gone) => return Ended::Broken("the connection broke".to_owned()),
                    Err(NotTaken::Late) => {
                        servers.failed(place.number);
                        return Ended::Broken("the server accepted nothing for 5 s".to_owned());
                    }
                }
            }
            answer = answers.message() => {
                let told = match answer {
                    Ok(Some(WorkReply { stream_request: Some(ask), .. })) => {
                        answer_about_stream(here.tails.clone(), pieces.clone(), ask);
                        continue;
                    }
                    Ok(Some(WorkReply { check_request: Some(ask), .. })) => {
                        answer_about_reads(here, pieces.clone(), ask);
                        continue;
                    }
                    Ok(Some(WorkReply { exec_request: Some(ask), .. })) => {
                        spawn_future(run_program(servers.clone(), place.clone(), here.programs.clone(), ask));
                        continue;
                    }
                    Ok(Some(reply)) => decode_to_worker(&reply),
                    Ok(None) => return Ended::Broken("the server closed the connection".to_owned()),
                    Err(status) => {
                        servers.failed(place.number);
                        return Ended::Broken(status.message().to_owned());
                    }
                };
                let told: ToWorker = match told {
                    Ok(told) => told,
                    Err(error) => return Ended::Broken(error.to_string()),
                };
                if let Told::Unavailable { leader } = told.message {
                    return Ended::Elsewhere(leader);
                }
                backoff.reset();
                silence.end();
                log.connected(place.number);
                if here.worker.send(WorkerMessage::FromLeader(told)).is_err() {
                    return Ended::Stopping;
                }
            }
        }
    }
}

fn request(message: work_request::Message) -> WorkRequest {
    WorkRequest { message: Some(message), ..WorkRequest::default() }
}

/// The worker's messages, then pieces of output streams: log followers must not delay heartbeats.
fn said_first(
    said: Receiver<WorkRequest>,
    read: Receiver<WorkRequest>,
) -> impl Stream<Item = WorkRequest> + Send + 'static {
    let said = ReceiverStream::new(said).map(Some).chain(futures_util::stream::once(async { None }));
    let both = select_with_strategy(said, ReceiverStream::new(read).map(Some), |()| PollNext::Left);
    // The stream ends with the last message, even if pieces are left.
    both.take_while(|message| core::future::ready(message.is_some())).filter_map(core::future::ready)
}

/// Reads an output stream in the background. Servers limit the number of unanswered requests.
fn answer_about_stream(
    tails: Arc<LocalLogs>,
    answers: tokio::sync::mpsc::Sender<WorkRequest>,
    ask: StreamRequest,
) {
    spawn_future(async move {
        let answer = request(work_request::Message::StreamPiece(tails.answer(&ask).await));
        // A connection that has ended needs no answer.
        drop(answers.send(answer).await);
    });
}

fn answer_about_reads(here: &Here, answers: tokio::sync::mpsc::Sender<WorkRequest>, ask: CheckRequest) {
    let (executor, blobs) = (here.programs.clone(), here.blobs.clone());
    spawn_future(async move {
        let answer = read_check::answer(executor, &blobs, ask).await;
        // The leader asks again after a new connection.
        drop(answers.send(request(work_request::Message::StreamPiece(answer))).await);
    });
}

/// Runs a program inside of an attempt. Its streams have a connection of their own, so that they do not delay
/// heartbeats.
async fn run_program(
    servers: Arc<Servers>,
    leader: ServerPlace,
    programs: Arc<ProcessExecutor>,
    ask: ExecRequest,
) {
    // The leader tells the user if no call arrives.
    let Ok(mut client) = servers.unshared(&leader).await else { return };
    let ((input, ours), (theirs, output)) = (channel(PIECES_WAITING), channel(PIECES_WAITING));
    let first = ExecPiece { number: ask.number, data: Bytes::new() };
    let output = ReceiverStream::new(output).map(|data| ExecPiece { number: 0, data });
    let Ok(answer) = client.exec(futures_util::stream::iter([first]).chain(output)).await else { return };
    let attempt = AttemptId { task: TaskId(ask.task), epoch: Epoch(ask.epoch) };
    let mut pieces = answer.into_inner();
    let fed = async {
        while let Ok(Some(piece)) = pieces.message().await {
            // An ended program reads nothing more.
            drop(input.send(piece.data).await);
        }
    };
    let mut fed = core::pin::pin!(fed);
    let disconnected = tokio::sync::Notify::new();
    let mut attended = core::pin::pin!(attend(programs, attempt, ours, theirs, disconnected.notified()));
    tokio::select! {
        () = &mut attended => {}
        // The user or the leader is gone. Dropping `attended` at once would end the input before the program is killed.
        () = &mut fed => {
            disconnected.notify_one();
            drop(tokio::time::timeout(KILL_TIME, attended).await);
            return;
        }
    }
    // Dropping the answer would end the call before the leader has read the last frames.
    drop(tokio::time::timeout(BEGIN_TIMEOUT, fed).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(number: u64) -> WorkRequest {
        let piece = grey_wire::StreamPiece { number, ..Default::default() };
        request(work_request::Message::StreamPiece(piece))
    }

    #[test]
    fn log_has_one_line_per_interval_and_reason_of_a_server() {
        let (mut log, begun) = (LinkLog::default(), Instant::now());
        let counted =
            [(0, 1, "refused"), (1, 1, "refused"), (1, 2, "refused"), (2, 1, "reset"), (3, 1, "reset")].map(
                |(after_s, server, reason)| log.count(server, reason, begun + Duration::from_secs(after_s)),
            );
        assert_eq!(counted, [Some(1), None, Some(1), Some(2), None]);
        assert_eq!(log.count(1, "reset", begun + Duration::from_secs(2) + LOG_INTERVAL), Some(2));
    }

    #[tokio::test]
    async fn worker_messages_precede_stream_pieces_and_end_the_stream() {
        // Given: pieces of streams that came first.
        let ((say, said), (give, read)) = (channel(4), channel(4));
        for number in [10, 11] {
            give.send(message(number)).await.unwrap();
        }
        for number in [1, 2] {
            say.send(message(number)).await.unwrap();
        }
        let mut sent = core::pin::pin!(said_first(said, read));
        let mut next = async || match sent.next().await?.message? {
            work_request::Message::StreamPiece(piece) => Some(piece.number),
            _ => None,
        };
        assert_eq!([next().await, next().await, next().await], [Some(1), Some(2), Some(10)]);
        // When: the worker ends while others still read.
        drop(say);
        assert_eq!(next().await, None);
        drop(give);
    }
}
