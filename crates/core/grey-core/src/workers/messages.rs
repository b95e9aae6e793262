//! Messages between a worker and the leader.
//!
//! A worker opens a session when it registers. The leader numbers its messages within a session, so the worker notices
//! a missing one. It then registers again, which repairs the effects of the lost message.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::gpu_series::WorkerGpuSeries;
use super::parking::ParkAttempt;
use super::register::RegisterWorker;
use super::report::Report;
use super::revoke::Revoked;
use super::series::WorkerSeries;
use super::tolerance::ExtendLease;
use crate::jobs::SaveState;
use crate::model::{Assignment, AttemptId, Tolerance, WorkerId};

/// A heartbeat. Its answer extends the worker's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub worker: WorkerId,
    pub incarnation: u64,
    pub session: u64,
    /// The number of the heartbeat within the session, from 1.
    pub number: u64,
}

/// The messages of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromWorker {
    Register(RegisterWorker),
    Report(Report),
    /// Returned attempts. The message may get lost: the leader asks for the attempts again, or they are lost with this
    /// incarnation.
    Revoked(Revoked),
    Heartbeat(Heartbeat),
    /// The worker repeats it until it gets an answer.
    Extend(ExtendLease),
    /// Further samples of running attempts.
    Samples(WorkerSeries),
    /// The series of attempts whose report follows.
    Series(WorkerSeries),
    Park(ParkAttempt),
    /// Only for attempts with the option `resume`. The worker repeats it until it gets [`WorkerMessage::Saved`].
    Save(SaveState),
    /// The use of GPUs by running attempts so far. Only after [`WorkerMessage::OfferGpuSamples`].
    GpuSamples(WorkerGpuSeries),
    /// The same for attempts whose report follows.
    GpuSeries(WorkerGpuSeries),
}

/// A message of the leader to a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToWorker {
    /// The incarnation of the receiver.
    pub incarnation: u64,
    /// The session of the receiver.
    pub session: u64,
    /// The number of the message within the session, from 0 without gaps.
    pub number: u64,
    pub message: WorkerMessage,
}

/// The kinds of [`ToWorker`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkerMessage {
    /// The worker is registered.
    Registered {
        /// The worker's number.
        worker: WorkerId,
        /// Attempts that the worker holds and the state does not have. The worker must stop them.
        unknown: Vec<AttemptId>,
    },
    Assign(Box<Assignment>),
    /// Stop a cancelled attempt.
    Stop(AttemptId),
    /// Change the timeout of attempts, in milliseconds.
    ChangeTimeout(Vec<AttemptId>, u64),
    /// Return these attempts if they have not started.
    Revoke(Vec<AttemptId>),
    /// The answer to the report with this number.
    Reported(u64, ReportAnswer),
    /// The answer to the heartbeat with this number. The sender has confirmed after its arrival that it is the leader.
    Heard(u64),
    /// The server cannot serve the worker. `leader` is the server that may, or 0 if none is known. The message ends
    /// the session, whatever its number.
    Unavailable {
        leader: u64,
    },
    /// Sign statements of version 2 until the session ends. Only for workers that announced
    /// [`crate::Ability::SignVersion2`]. Workers of 0.5.0 wait for this and the next 4 offers; later ones ignore them.
    SignVersion2,
    /// The worker may ask for tolerances until the session ends. Only for workers that announced
    /// [`crate::Ability::Tolerance`].
    OfferTolerances,
    /// Attempts may outlive the lease.
    Tolerate(Vec<(AttemptId, Tolerance)>),
    /// The worker may send samples and series until the session ends. Only for workers that announced
    /// [`crate::Ability::Samples`].
    OfferSamples,
    /// Stop an attempt whose task goes on, with this grace in milliseconds. Only for workers that announced
    /// [`crate::Ability::Interruption`] or the option `gang`.
    Interrupt(AttemptId, u64),
    /// The answer to [`FromWorker::Save`] of the state with this digest.
    Saved(AttemptId, Digest),
    /// The worker may ask for tolerances before a start, and report results that [return](crate::AttemptResult::is_return)
    /// their attempts. Only for workers that announced [`crate::Ability::Return`].
    OfferReturns,
    /// The worker may report results with [notes](crate::Note). Only for workers that announced
    /// [`crate::Ability::Notes`].
    OfferNotes,
    /// Stop a cancelled attempt as Ctrl-C does. Only for workers that announced [`crate::Ability::KeyboardInterrupt`].
    KeyboardInterrupt(AttemptId),
    /// The worker may send the use of GPUs until the session ends. Only for workers that announced
    /// [`crate::Ability::GpuSamples`], which wait for it.
    OfferGpuSamples,
}

/// The cluster's answer to a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportAnswer {
    /// The report is accepted, or was accepted before. The worker can delete it.
    Accepted,
    /// The worker does not hold these attempts. It sends the report again without them.
    NotHeld(Vec<AttemptId>),
    /// An earlier report is missing. The worker sends this one again after it.
    TooEarly,
    /// The worker is unknown, or has registered again since. It must register.
    Unregistered,
}
