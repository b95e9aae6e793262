//! The record of each worker in verifications, and the evidence against those that others have outvoted.

use std::collections::BTreeSet;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::party::Party;
use crate::audit::{Audited, Description};
use crate::model::{Answer, JobId, Rejection, TaskId, TenantId, limits};
use crate::state::{State, Stop, Transaction};

/// Suspected workers keep their rows after they have left.
const MAX_REPUTATIONS: usize = 2 * limits::WORKERS;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reputation {
    pub owner: Option<String>,
    /// Its results that other owners have reproduced.
    pub reproduced: u64,
    /// Its results against which the others agreed.
    pub outvoted: u64,
    /// The groups of tasks in which it was outvoted, the latest one last.
    pub evidence: Vec<Evidence>,
}

impl Reputation {
    /// Whether all its results are checked.
    pub fn is_suspected(&self) -> bool {
        self.outvoted > 0
    }

    /// Removes the evidence of a group, and returns its count.
    fn take_evidence(&mut self, group: TaskId) -> u64 {
        let place = self.evidence.iter().position(|evidence| evidence.group == group);
        place.map_or(0, |place| self.evidence.remove(place).count)
    }
}

/// The results of a worker that were outvoted in 1 group of tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    pub tenant: TenantId,
    pub job: JobId,
    pub group: TaskId,
    /// The latest task. Its verification has the results.
    pub task: TaskId,
    pub count: u64,
}

/// Drops the evidence against a worker, which is then checked like a new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClearSuspicion {
    pub node: Digest,
}

impl Audited for ClearSuspicion {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let outvoted = transaction.rows.reputations.get(&self.node).map_or(0, |row| row.outvoted);
        Description::new("node.clear", format!("node {}", self.node)).with("outvoted", outvoted)
    }
}

impl State {
    pub fn reputation(&self, node: &Digest) -> Option<&Reputation> {
        self.reputations.get(node)
    }

    /// Such a worker counts as blocked for the cache, because nobody can block it any more.
    pub(crate) fn has_left_under_suspicion(&self, node: &Digest) -> bool {
        self.reputation(node).is_some_and(Reputation::is_suspected) && self.node(node).is_none()
    }

    pub fn reputations(&self) -> impl Iterator<Item = (&Digest, &Reputation)> {
        self.reputations.iter()
    }
}

impl Transaction<'_> {
    pub(crate) fn clear_suspicion(
        &mut self,
        ClearSuspicion { node }: ClearSuspicion,
    ) -> Result<Answer, Stop> {
        if !self.rows.reputations.contains(&node) && self.rows.base.node(&node).is_none() {
            return Err(Rejection::UnknownNode(node).into());
        }
        self.rows.reputations.remove(&node);
        Ok(Answer::Identity)
    }

    pub(super) fn keep_reputation(&mut self, node: Digest, owner: Option<&str>) {
        if !self.rows.reputations.contains(&node) && self.rows.base.reputations.len() < MAX_REPUTATIONS {
            let row = Reputation { owner: owner.map(str::to_owned), ..Reputation::default() };
            self.rows.reputations.insert(node, row);
        }
    }

    /// Forgets a worker that is removed. Evidence stays until the operator clears it.
    pub(crate) fn forget_reputation(&mut self, node: Digest) {
        if self.rows.reputations.get(&node).is_some_and(|row| !row.is_suspected()) {
            self.rows.reputations.remove(&node);
        }
    }

    /// Notes that the others agree against a worker.
    pub(super) fn accuse(&mut self, node: Digest, owner: Option<&str>, new: Evidence) {
        self.keep_reputation(node, owner);
        if let Some(row) = self.rows.reputations.get_mut(&node) {
            let count = row.take_evidence(new.group).saturating_add(1);
            row.evidence.drain(..(row.evidence.len() + 1).saturating_sub(limits::EVIDENCE));
            row.evidence.push(Evidence { count, ..new });
            row.outvoted = row.outvoted.saturating_add(1);
        }
    }

    /// Withdraws the evidence of a group if it accuses most of its `parties`, together with the `doubted` ones of the
    /// latest vote: its program then varies by itself. Returns whether that is so.
    pub(super) fn withdraw_if_varying(
        &mut self,
        group: TaskId,
        doubted: &[Party<'_>],
        parties: usize,
    ) -> bool {
        let rows = self.rows.base.reputations.keys();
        let (nodes, mut accused): (Vec<Digest>, BTreeSet<Party<'_>>) = rows
            .filter_map(|node| Some((*node, self.rows.reputations.get(node)?)))
            .filter(|(_, row)| row.evidence.iter().any(|evidence| evidence.group == group))
            .map(|(node, row)| (node, Party::of(node, row.owner.as_deref())))
            .unzip();
        accused.extend(doubted);
        if 2 * accused.len() <= parties {
            return false;
        }
        for node in nodes {
            if let Some(row) = self.rows.reputations.get_mut(&node) {
                let withdrawn = row.take_evidence(group);
                row.outvoted = row.outvoted.saturating_sub(withdrawn);
            }
        }
        true
    }
}
