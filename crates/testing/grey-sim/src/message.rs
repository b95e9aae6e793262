//! Messages between nodes.

use grey_core::{Answer, AttemptId, Command, Counts, FromWorker, JobId, Rejection, ToWorker, WorkerMessage};
use grey_health::Advice;
use grey_replica::AdmissionRefusal;

use crate::transfer::{Piece, Wanted};

/// A client's request.
#[derive(Debug, Clone)]
pub enum Ask {
    Propose(Box<Command>),
    /// Reads the present counts of a job.
    Read(JobId),
}

/// A server's answer to a client's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// The command was committed and applied.
    Applied(Result<Answer, Rejection>),
    /// The counts of the job; `None` when it has ended.
    Read(Option<Counts>),
    /// This server is not the leader. The number is the leader's, or 0 when it is unknown. Nothing was proposed.
    NotLeader(u64),
    /// The command was proposed, and its outcome is unknown.
    Unknown,
    /// Too many requests are in flight, and nothing was proposed. If admission control refused the request, this has
    /// its rule.
    Overloaded(Option<AdmissionRefusal>),
}

/// A message between any two nodes.
#[derive(Debug, Clone)]
pub enum Packet {
    /// Between servers, in the engine's encoding.
    Engine(Vec<u8>),
    /// A server requests another one's state.
    Wanted(Wanted),
    /// Part of a state.
    Piece(Piece),
    FromWorker(FromWorker),
    ToWorker(ToWorker),
    Request {
        number: u64,
        ask: Ask,
    },
    Reply {
        number: u64,
        told: Told,
        /// The sending rate that the server's admission control advises.
        advice: Advice,
    },
}

impl Packet {
    /// Approximate size of the encoded message.
    pub fn bytes(&self) -> usize {
        match self {
            Packet::Engine(bytes) | Packet::Piece(Piece { bytes, .. }) => bytes.len(),
            Packet::FromWorker(FromWorker::Report(report)) => 300 + 100 * report.finished.len(),
            Packet::Wanted(_)
            | Packet::FromWorker(_)
            | Packet::ToWorker(_)
            | Packet::Request { .. }
            | Packet::Reply { .. } => 200,
        }
    }

    /// Text for the trace.
    pub fn describe(&self) -> String {
        match self {
            Packet::Engine(bytes) => format!("engine, {} bytes", bytes.len()),
            Packet::Wanted(wanted) => {
                format!("wants the state, from row {:02x?} of {}", wanted.after, wanted.index)
            }
            Packet::Piece(piece) => format!("piece {} of {} of a state", piece.number + 1, piece.count),
            Packet::FromWorker(FromWorker::Register(body)) => {
                let (life, session) = (body.incarnation, body.session);
                format!("register {life}/{session} holding {:?}", Names(&body.holding))
            }
            Packet::FromWorker(FromWorker::Report(body)) => {
                let finished: Vec<String> = body
                    .finished
                    .iter()
                    .map(|run| format!("{}+{}/{}", run.tasks.first, run.tasks.count, run.epoch))
                    .collect();
                let started = Names(&body.started);
                format!("report {}: started {started:?}, finished {finished:?}", body.sequence)
            }
            Packet::FromWorker(FromWorker::Revoked(body)) => format!("revoked {:?}", Names(&body.attempts)),
            Packet::FromWorker(FromWorker::Heartbeat(beat)) => {
                format!("heartbeat {}/{}: {}", beat.incarnation, beat.session, beat.number)
            }
            Packet::FromWorker(FromWorker::Park(body)) => format!("park {:?}", body.attempt),
            Packet::FromWorker(FromWorker::Save(body)) => format!("save {:?}", body.attempt),
            Packet::FromWorker(FromWorker::Extend(body)) => format!("extend {:?}", body.attempts),
            Packet::FromWorker(FromWorker::Samples(body) | FromWorker::Series(body)) => {
                format!("{} series", body.attempts.len())
            }
            Packet::FromWorker(FromWorker::GpuSamples(body) | FromWorker::GpuSeries(body)) => {
                format!("{} series of GPUs", body.attempts.len())
            }
            Packet::ToWorker(to) => {
                let (life, session, number) = (to.incarnation, to.session, to.number);
                format!("{life}/{session}/{number} {}", describe(&to.message))
            }
            Packet::Request { number, .. } => format!("request {number}"),
            Packet::Reply { number, told, .. } => format!("reply {number}: {told:?}"),
        }
    }
}

/// Formats attempts for the trace.
struct Names<'a>(&'a [AttemptId]);

impl std::fmt::Debug for Names<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.0.iter().map(|attempt| format!("{}/{}", attempt.task, attempt.epoch));
        formatter.write_str(&names.collect::<Vec<_>>().join(" "))
    }
}

fn describe(message: &WorkerMessage) -> String {
    match message {
        WorkerMessage::Assign(assignment) => {
            let placement = &assignment.placement;
            format!("assign {}+{}/{}", placement.tasks.first, placement.tasks.count, placement.epoch)
        }
        WorkerMessage::Stop(attempt) | WorkerMessage::KeyboardInterrupt(attempt) => {
            format!("stop {:?}", Names(&[*attempt]))
        }
        WorkerMessage::Interrupt(attempt, _) => format!("interrupt {:?}", Names(&[*attempt])),
        WorkerMessage::Saved(attempt, _) => format!("saved {:?}", Names(&[*attempt])),
        WorkerMessage::ChangeTimeout(attempts, timeout_ms) => {
            format!("timeout {timeout_ms} ms for {:?}", Names(attempts))
        }
        WorkerMessage::Revoke(attempts) => format!("revoke {:?}", Names(attempts)),
        WorkerMessage::Registered { worker, unknown } => {
            format!("registered {worker}, unknown {:?}", Names(unknown))
        }
        WorkerMessage::Reported(sequence, answer) => format!("reported {sequence}: {answer:?}"),
        WorkerMessage::Heard(number) => format!("heard {number}"),
        WorkerMessage::Unavailable { leader } => format!("unavailable, {leader} leads"),
        WorkerMessage::SignVersion2 => "sign version 2".to_owned(),
        WorkerMessage::OfferTolerances => "tolerances are offered".to_owned(),
        WorkerMessage::OfferSamples => "samples are taken".to_owned(),
        WorkerMessage::OfferGpuSamples => "samples of GPUs are taken".to_owned(),
        WorkerMessage::OfferReturns => "returns are taken".to_owned(),
        WorkerMessage::OfferNotes => "notes are taken".to_owned(),
        WorkerMessage::Tolerate(tolerances) => format!("tolerate {tolerances:?}"),
    }
}
