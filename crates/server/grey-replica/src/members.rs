//! Reconciliation of the membership. The log defines which servers belong to the cluster, and the leader changes the
//! engine's membership until it matches. A server joins as a learner, and votes once it has caught up. A server that
//! leaves or was blocked is removed; if it leads, it transfers its leadership first. A spare stays a learner. Nodes
//! that have left are deleted from the state: a server when it is removed, a worker when it holds no attempts, because
//! they have ended or its lease has.

use std::collections::BTreeSet;

use grey_core::{
    Command, ExpireWorker, ForgetNode, NodeRole, NodeRow, NodeStanding, SetNodeStanding, SetNodeVersion,
    SetSpare, limits,
};
use grey_proof::Digest;

use crate::error::{NoSuccessor, ReplicaError};
use crate::reconfigure::MemberChange;
use crate::replica::Ticket;
use crate::server::{Pending, Server};
use crate::spares::Misplaced;

/// The reconciliation interval in milliseconds. A change takes a commit, and the next one starts only after it.
pub(crate) const RECONCILE_INTERVAL_MS: u64 = 100;

/// From this number of workers on, lost ones are removed, so that new ones can join a fleet that scales.
const CROWDED_WORKERS: usize = limits::WORKERS - 100;

/// The next step of the reconciliation.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// Make all changes as one step.
    Change(Vec<MemberChange>),
    HandOver,
    Forget(Digest),
    /// Begin the removal of a worker.
    Remove(Digest),
    /// Store the version of a server in the state.
    Version(SetNodeVersion),
    /// Put a spare in the place of a lost server.
    Replace(SetSpare),
}

impl Server {
    /// Transfers leadership to a voter that answers and has all committed entries: to `to`, or else to any. Returns the
    /// chosen one. The transfer takes place later, and can fail.
    ///
    /// # Errors
    /// [`ReplicaError::NotLeader`], and [`ReplicaError::NoSuccessor`] if `to`, or every other voter, cannot lead.
    pub fn hand_over(&mut self, to: Option<u64>) -> Result<u64, ReplicaError> {
        if !self.replica().leads() {
            return Err(ReplicaError::NotLeader { leader: self.replica().leader() });
        }
        let own = self.replica().id();
        let successor = match to {
            Some(named) => self.can_lead(named).map(|()| named)?,
            None => {
                let voters = self.replica().membership().voters;
                let mut others = voters.into_iter().filter(|voter| *voter != own);
                others.find(|voter| self.can_lead(*voter).is_ok()).ok_or(NoSuccessor::Nobody)?
            }
        };
        // Naming the current leader changes nothing.
        if successor != own {
            self.replica_mut().transfer_leadership(successor)?;
        }
        Ok(successor)
    }

    fn can_lead(&self, number: u64) -> Result<(), NoSuccessor> {
        let replica = self.replica();
        match number {
            _ if !replica.membership().voters.contains(&number) => Err(NoSuccessor::DoesNotVote(number)),
            _ if number == replica.id() => Ok(()),
            _ if !replica.is_in_touch(number) => Err(NoSuccessor::OutOfTouch(number)),
            _ if !replica.has_caught_up(number) => Err(NoSuccessor::Behind(number)),
            _ => Ok(()),
        }
    }

    /// Takes the next step from the current membership towards the one in the log.
    pub(crate) fn reconcile_membership(&mut self, now_ms: u64) -> Result<(), ReplicaError> {
        if !self.replica().leads() {
            self.committed_before = u64::MAX;
            self.expiry.reset();
            return Ok(());
        }
        if self.state().is_served()
            && let Some(node) = self.expiry.next_due(self.replica.state(), now_ms)
        {
            self.propose_own(Pending::Member, Command::ExpireWorker(ExpireWorker { node }));
        }
        let step = self.next_step();
        self.committed_before = self.replica().commit_index();
        match step {
            None => Ok(()),
            Some(Step::HandOver) => match self.hand_over(None) {
                // It leads until there is a successor.
                Ok(_) | Err(ReplicaError::NoSuccessor(_)) => Ok(()),
                Err(error) => Err(error),
            },
            Some(Step::Remove(node)) => {
                let leaves = SetNodeStanding { node, standing: NodeStanding::Leaving };
                self.propose_own(Pending::Member, Command::SetNodeStanding(leaves));
                Ok(())
            }
            Some(Step::Forget(node)) => {
                self.propose_own(Pending::Member, Command::ForgetNode(ForgetNode { node }));
                Ok(())
            }
            Some(Step::Version(version)) => {
                self.propose_own(Pending::Member, Command::SetNodeVersion(version));
                Ok(())
            }
            Some(Step::Replace(replacement)) => {
                self.propose_own(Pending::Member, Command::SetSpare(replacement));
                Ok(())
            }
            Some(Step::Change(changes)) => {
                let ticket: Ticket = self.ticket(Pending::Member);
                match self.replica_mut().reconfigure(ticket, &changes) {
                    Ok(()) => Ok(()),
                    Err(
                        ReplicaError::NotLeader { .. }
                        | ReplicaError::Overloaded
                        | ReplicaError::BadReconfiguration,
                    ) => {
                        self.forget(ticket);
                        Ok(())
                    }
                    Err(error) => Err(error),
                }
            }
        }
    }

    /// Whether a majority of the other voters answers.
    fn can_spare(&self, number: u64) -> bool {
        let replica = self.replica();
        let others: Vec<u64> =
            replica.membership().voters.into_iter().filter(|voter| *voter != number).collect();
        let in_touch = |voter: &&u64| **voter == replica.id() || replica.is_in_touch(**voter);
        2 * others.iter().filter(in_touch).count() > others.len()
    }

    fn next_step(&self) -> Option<Step> {
        let (replica, state) = (self.replica(), self.state());
        let membership = replica.membership();
        if !membership.voters_outgoing.is_empty() {
            return None;
        }
        let mut servers = state.nodes().filter(|row| row.role == NodeRole::Server).peekable();
        // The state of a cluster that was founded without nodes does not define its membership.
        servers.peek()?;
        let (mut agreed, mut misplaced) = (Vec::new(), Misplaced::default());
        for row in servers {
            let Some(number) = row.server else { continue };
            let (votes, learns) =
                (membership.voters.contains(&number), membership.learners.contains(&number));
            if row.standing == NodeStanding::Admitted {
                agreed.push(number);
                if !votes && !learns {
                    return Some(Step::Change(vec![MemberChange::AddLearner(number)]));
                }
                match (learns, state.is_spare(&row.node)) {
                    (true, false)
                        if replica.has(number, self.committed_before) && replica.is_in_touch(number) =>
                    {
                        misplaced.ready.push(number);
                    }
                    (true, false) => misplaced.late.push(number),
                    (false, true) => misplaced.spares.push(number),
                    _ => {}
                }
            } else if number == replica.id() {
                return Some(Step::HandOver);
            } else if (votes && self.can_spare(number)) || learns {
                return Some(Step::Change(vec![MemberChange::Remove(number)]));
            } else if votes {
                // Without this voter, the answering ones would be no majority. It stays until they are.
                agreed.push(number);
            } else if row.standing == NodeStanding::Leaving {
                return Some(Step::Forget(row.node));
            }
        }
        let changes = misplaced.changes();
        let demoted = changes.iter().find_map(|change| match change {
            MemberChange::Demote(number) => Some(*number),
            _ => None,
        });
        match demoted {
            Some(number) if number == replica.id() => return Some(Step::HandOver),
            // Without a successor in the same step, the other voters must be able to go on.
            Some(number) if changes.len() == 1 && !self.can_spare(number) => {}
            _ if !changes.is_empty() => return Some(Step::Change(changes)),
            _ => {}
        }
        let mut members = membership.voters.iter().chain(&membership.learners).copied();
        if let Some(stray) = members.find(|number| !agreed.contains(number) && *number != replica.id()) {
            return Some(Step::Change(vec![MemberChange::Remove(stray)]));
        }
        // The raise needs the versions of the servers. The other steps can wait for it.
        if !state.is_served() {
            return self.unkept_version().map(Step::Version);
        }
        self.replacement()
            .map(Step::Replace)
            .or_else(|| self.unkept_version().map(Step::Version))
            .or_else(|| self.removable_worker().map(Step::Forget))
            .or_else(|| self.state().surplus_worker(CROWDED_WORKERS).map(Step::Remove))
    }

    /// A worker that has left and holds no attempts.
    fn removable_worker(&self) -> Option<Digest> {
        let state = self.state();
        let leaves = |row: &&NodeRow| row.role == NodeRole::Worker && row.standing == NodeStanding::Leaving;
        let mut leaving = state.nodes().filter(leaves).peekable();
        leaving.peek()?;
        let holding = state.workers().values().filter(|worker| worker.held > 0);
        let busy: BTreeSet<Digest> = holding.map(|worker| worker.node).collect();
        leaving.find(|row| !busy.contains(&row.node)).map(|row| row.node)
    }

    /// The version of a server, if the state has another one.
    fn unkept_version(&self) -> Option<SetNodeVersion> {
        let (replica, state) = (self.replica(), self.state());
        let mut servers = state.nodes().filter_map(|row| Some((row.server?, row.node)));
        servers.find_map(|(number, node)| {
            let own = (number == replica.id()).then_some(&replica.version);
            let said = own.or_else(|| self.versions.get(&number))?;
            let is_kept = state.version_of(&node) == Some(said);
            (!is_kept).then(|| SetNodeVersion { node, version: said.clone() })
        })
    }
}
