//! Lost workers that leave the cluster without an operator.

use std::collections::BTreeSet;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::node_rows::{NodeRole, NodeRow, NodeStanding};
use crate::audit::{Audited, Description};
use crate::model::Answer;
use crate::state::{State, Stop, Transaction, not_admitted};
use crate::workers::{Presence, Worker};

/// Removes a worker that has been lost for long. The proofs of its results stay valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireWorker {
    pub node: Digest,
}

impl Audited for ExpireWorker {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("node.expire", transaction.node_name(&self.node))
    }
}

fn is_in_use(worker: &Worker) -> bool {
    worker.presence == Presence::Present || worker.held > 0
}

/// A blocked node stays, so that its key is still refused.
fn may_expire(row: &NodeRow) -> bool {
    row.role == NodeRole::Worker && row.standing == NodeStanding::Admitted
}

impl State {
    /// The admitted workers that are lost and hold nothing, or have never registered.
    pub fn absent_workers(&self) -> impl Iterator<Item = Digest> {
        let in_use: BTreeSet<Digest> =
            self.workers.values().filter(|row| is_in_use(row)).map(|row| row.node).collect();
        self.nodes()
            .filter(|row| may_expire(row))
            .map(|row| row.node)
            .filter(move |node| !in_use.contains(node))
    }
}

impl Transaction<'_> {
    pub(crate) fn expire_worker(&mut self, ExpireWorker { node }: ExpireWorker) -> Result<Answer, Stop> {
        let has_returned =
            self.rows.base.workers.values().any(|worker| worker.node == node && is_in_use(worker));
        if has_returned || !may_expire(self.node_row(node)?) {
            return not_admitted("the node is not a lost worker, or it is blocked");
        }
        self.forget_worker(&node)?;
        self.remove_node_rows(node);
        Ok(Answer::Identity)
    }
}
