//! Spare servers. A spare takes the place of a voter that stays lost. One entry decides it, and the membership follows
//! in one change, so that the cluster never depends on the spare before it votes.

use grey_core::{NodeRole, NodeRow, NodeStanding, SetSpare};

use crate::followers::FollowerState;
use crate::reconfigure::MemberChange;
use crate::server::Server;

/// Servers whose role in the membership differs from the one in the log.
#[derive(Debug, Default)]
pub(crate) struct Misplaced {
    /// Learners that should vote, and can.
    pub(crate) ready: Vec<u64>,
    /// Learners that should vote, but have to catch up or do not answer.
    pub(crate) late: Vec<u64>,
    /// Voters that should be spares.
    pub(crate) spares: Vec<u64>,
}

impl Misplaced {
    /// The changes to make now. A spare votes until its successor can.
    pub(crate) fn changes(&self) -> Vec<MemberChange> {
        let promoted = self.ready.first().map(|number| MemberChange::Promote(*number));
        let demoted = self.spares.first().filter(|_| promoted.is_some() || self.late.is_empty());
        promoted.into_iter().chain(demoted.map(|number| MemberChange::Demote(*number))).collect()
    }
}

impl Server {
    fn state_of(&self, row: &NodeRow) -> Option<(FollowerState, u64)> {
        let found = self.replica().followers().find(|found| Some(found.server) == row.server)?;
        Some((found.state, found.for_ms))
    }

    /// Puts a spare that is in step and has the files in the place of a voter that has been lost for too long; `None` if either is
    /// missing.
    pub(crate) fn replacement(&self) -> Option<SetSpare> {
        let (replica, state) = (self.replica(), self.state());
        let after_ms = self.replace_lost_after_ms?;
        let membership = replica.membership();
        let votes = |row: &NodeRow| row.server.is_some_and(|number| membership.voters.contains(&number));
        let spares = || {
            state.nodes().filter(|row| {
                row.role == NodeRole::Server
                    && row.standing == NodeStanding::Admitted
                    && state.is_spare(&row.node)
            })
        };
        // A successor that was lost before its promotion is replaced, too. A spare still votes in that case.
        let is_awaited = spares().any(votes);
        let lost = state.meant_to_vote().find(|row| {
            let lost =
                matches!(self.state_of(row), Some((FollowerState::Lost, for_ms)) if for_ms >= after_ms);
            lost && (votes(row) || is_awaited)
        })?;
        let has_files =
            |row: &&NodeRow| row.server.is_some_and(|number| !self.awaiting_files.contains(&number));
        let ready = spares().filter(has_files).find(|row| {
            row.server == Some(replica.id()) || matches!(self.state_of(row), Some((FollowerState::InStep, _)))
        })?;
        Some(SetSpare { node: ready.node, spare: false, replaces: Some(lost.node) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voting_spare_is_demoted_only_when_replacement_can_vote() {
        use MemberChange::{Demote, Promote};
        for (ready, late, spares, changes) in [
            (vec![], vec![], vec![], vec![]),
            (vec![4], vec![], vec![], vec![Promote(4)]),
            (vec![4], vec![5], vec![1], vec![Promote(4), Demote(1)]),
            (vec![], vec![4], vec![1], vec![]),
            (vec![], vec![], vec![1, 2], vec![Demote(1)]),
        ] {
            let misplaced = Misplaced { ready, late, spares };
            assert_eq!(misplaced.changes(), changes, "{misplaced:?}");
        }
    }
}
