//! The options that the agent gets from its shell, and the requests that it makes to it.

use std::sync::Arc;

use grey_core::{
    Abilities, AttemptId, Devices, FromWorker, Resources, SandboxLevel, Signer, Stage, TaskSpec, Tolerance,
};

#[cfg(doc)]
use super::Agent;
use crate::executor::StopReason;
use crate::lease::WorkerLeaseOptions;

/// Identity and capacity of a worker.
#[derive(Debug, Clone)]
pub struct AgentOptions {
    /// Cluster, node and certificate.
    pub signer: Signer,
    /// The host's name.
    pub name: String,
    /// Increases by 1 at every start of the worker.
    pub incarnation: u64,
    /// Its resources for tasks.
    pub capacity: Resources,
    /// The isolation that it can enforce.
    pub sandbox: SandboxLevel,
    /// The abilities of its executors.
    pub abilities: Abilities,
    /// Its labels, sorted by key.
    pub labels: Vec<(String, String)>,
    /// Its devices, sorted by name.
    pub devices: Vec<Devices>,
    /// The maximum of running attempts; at least 1.
    pub parallel: u32,
    /// Options of its lease; `None` if the leader runs in the same process, and so ends with the worker.
    pub lease: Option<WorkerLeaseOptions>,
    /// Whether it runs on the machine and in the directory of the last incarnation that has registered.
    pub is_successor: bool,
    /// 32 random bytes, from which the salts of this incarnation's reports are derived.
    pub salt_seed: [u8; 32],
    /// A deliberate bug, for tests of the simulator.
    #[cfg(feature = "mutants")]
    pub mutant: Option<grey_core::Mutant>,
}

/// An attempt to be started.
#[derive(Debug, Clone)]
pub struct Start {
    pub attempt: AttemptId,
    /// Name of the tenant whose task it is.
    pub tenant: Arc<str>,
    /// The job's id as users write it.
    pub job: String,
    /// Position of the task within its group, from zero.
    pub index: u32,
    pub spec: Arc<TaskSpec>,
    /// Its data from other tasks, if its job has stages.
    pub stage: Option<Arc<Stage>>,
    pub timeout_ms: u64,
    /// Its exclusive devices: the numbers of each kind, ascending.
    pub devices: Vec<(String, Vec<u32>)>,
    /// Index of the entry that assigned it. Its data from other tasks was committed before.
    pub assigned_index: u64,
    /// The record for the next worker, in case the attempt outlives this one; empty if it cannot.
    pub record: Vec<u8>,
}

/// A request of the agent. The shell handles them in order.
#[derive(Debug)]
pub enum Output {
    /// Send to the leader. The shell passes the answer to [`Agent::receive`], or calls [`Agent::unavailable`].
    Send(FromWorker),
    /// Run an attempt; answered by [`Agent::started`] and [`Agent::finished`].
    Execute(Start),
    /// Resume an attempt that was found; answered as [`Output::Execute`] is.
    Adopt(Start),
    /// The executor may forget these attempts of processes: their results are durable, or not wanted.
    Release(Vec<AttemptId>),
    /// Stop a running attempt; [`Agent::finished`] follows.
    Stop(AttemptId, StopReason),
    /// Change the timeout of a running attempt, in milliseconds from its start.
    ChangeTimeout(AttemptId, u64),
    /// Let a running attempt outlive the lease.
    Tolerate(AttemptId, Tolerance),
    /// Make changes of the outbox durable, then call [`Agent::persisted`].
    Persist(Vec<(u64, Option<Vec<u8>>)>),
}
