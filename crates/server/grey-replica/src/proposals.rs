//! Proposals: commands become entries of the log, and their tickets wait for the outcome.

use grey_core::{Command, Entry, plan, preempt};
use raft::StateRole;

use crate::error::ReplicaError;
use crate::replica::{Replica, Ticket};

/// The interval at which the leader looks for attempts to preempt, in milliseconds.
const PREEMPTION_INTERVAL_MS: u64 = 500;

impl Replica {
    /// Proposes a command. Its outcome arrives as [`Output::Applied`](crate::Output::Applied) or
    /// [`Output::Unknown`](crate::Output::Unknown) with the same ticket.
    pub fn propose(&mut self, ticket: Ticket, command: Command) -> Result<(), ReplicaError> {
        self.append(command, Some(ticket))?;
        self.settle()
    }

    /// Encodes a command as an entry, so that its size is known before its admission.
    pub(crate) fn encode(&self, command: Command) -> Result<Vec<u8>, ReplicaError> {
        self.must_take_proposals()?;
        let command = match command {
            // The raise passes through levels whose entries have no requester.
            Command::Requested(requested) if self.state.feature_level() < requested.feature_level() => {
                requested.command
            }
            command => command,
        };
        self.must_be_in_force(&command)?;
        if let Command::Submit(body) = &command {
            // A repeated submission with a known key adds no tasks.
            let is_known = body.key.as_ref().is_some_and(|key| self.state.knows_key(body.tenant, &key.key));
            if !is_known {
                self.state.check_quota(body)?;
            }
        }
        Ok(Entry { time_ms: self.clock_ms, command }.encode()?)
    }

    /// Proposes entries of [`Replica::encode`], which share 1 sync of the disk. Each gets its own answer, in order.
    pub(crate) fn propose_encoded(
        &mut self,
        entries: impl IntoIterator<Item = (Ticket, Vec<u8>)>,
    ) -> Result<Vec<(Ticket, ReplicaError)>, ReplicaError> {
        let mut refused = Vec::new();
        for (ticket, bytes) in entries {
            if let Err(error) = self.append_bytes(bytes, Some(ticket)) {
                refused.push((ticket, error));
            }
        }
        self.settle()?;
        Ok(refused)
    }

    /// Fails unless this server leads. It may not have applied all entries of earlier terms yet.
    pub(crate) fn must_take_proposals(&self) -> Result<(), ReplicaError> {
        if self.engine.raft.state == StateRole::Leader {
            Ok(())
        } else {
            Err(ReplicaError::NotLeader { leader: self.leader() })
        }
    }

    fn append(&mut self, command: Command, ticket: Option<Ticket>) -> Result<u64, ReplicaError> {
        let bytes = self.encode(command)?;
        self.append_bytes(bytes, ticket)
    }

    fn append_bytes(&mut self, bytes: Vec<u8>, ticket: Option<Ticket>) -> Result<u64, ReplicaError> {
        self.must_take_proposals()?;
        match self.engine.propose(Vec::new(), bytes) {
            Ok(()) => {}
            Err(raft::Error::ProposalDropped) => return Err(ReplicaError::Overloaded),
            Err(error) => return Err(error.into()),
        }
        let index = self.engine.raft.raft_log.last_index();
        if let Some(ticket) = ticket {
            self.proposals.insert(index, (self.engine.raft.term, ticket));
        }
        Ok(index)
    }

    /// Makes the leader's own proposals. Returns whether there was one.
    pub(crate) fn act_as_leader(&mut self) -> Result<bool, ReplicaError> {
        if !self.leads() || self.state.meta().cluster.is_none() {
            return Ok(false);
        }
        let mut acted = self.leave_joint()?;
        if !self.state.is_served() {
            return Ok(acted);
        }
        if self.state.needs_tick(self.clock_ms) && self.tick_in_flight.is_none() {
            self.tick_in_flight = self.append_own(Command::Tick)?;
            acted |= self.tick_in_flight.is_some();
        }
        if self.plan_in_flight.is_none()
            && self.state.has_waiting_tasks()
            && let Some(command) = self.next_plan()
        {
            self.plan_in_flight = self.append_own(command)?;
            acted |= self.plan_in_flight.is_some();
        }
        Ok(acted)
    }

    /// Claims or placements. Only one of them is in flight, because each must know the room that the other has taken.
    fn next_plan(&mut self) -> Option<Command> {
        if self.clock_ms >= self.next_preemption_ms {
            self.next_preemption_ms = self.clock_ms.saturating_add(PREEMPTION_INTERVAL_MS);
            let preemption = preempt(&self.state, self.clock_ms);
            if !preemption.claims.is_empty() {
                return Some(Command::Preempt(preemption));
            }
        }
        let planned = (!self.nothing_to_place).then(|| plan(&self.state, self.limits.planned_tasks))?;
        self.nothing_to_place = planned.placements.is_empty();
        (!self.nothing_to_place).then_some(Command::Plan(planned))
    }

    /// Proposes a command of the leader's own; `None` if the engine has no room, and the caller retries later.
    pub(crate) fn append_own(&mut self, command: Command) -> Result<Option<u64>, ReplicaError> {
        match self.append(command, None) {
            Ok(index) => Ok(Some(index)),
            Err(ReplicaError::Overloaded) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
