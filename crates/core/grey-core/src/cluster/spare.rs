//! Spare servers. They store the log and do not vote, until one of them replaces a lost server, or an operator makes
//! it a voter.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::node_rows::{NodeRole, NodeRow, NodeStanding};
use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection};
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};

/// Makes a server a spare, or a spare a voter. A new voter can replace another server, which then becomes a spare.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSpare {
    pub node: Digest,
    /// Whether the server is a spare afterwards.
    pub spare: bool,
    /// The server that the new voter replaces, if any.
    pub replaces: Option<Digest>,
}

impl Audited for SetSpare {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let action = if self.spare { "node.spare" } else { "node.promote" };
        let replaced = self.replaces.map(|node| transaction.node_name(&node));
        Description::new(action, transaction.node_name(&self.node)).with_some("replaces", replaced)
    }
}

impl State {
    pub fn is_spare(&self, node: &Digest) -> bool {
        self.cluster.contains_key(&ClusterKey::Spare(*node))
    }

    /// Servers that belong to the cluster and are not spares.
    pub fn meant_to_vote(&self) -> impl Iterator<Item = &NodeRow> {
        self.nodes().filter(|row| {
            row.role == NodeRole::Server
                && row.standing == NodeStanding::Admitted
                && !self.is_spare(&row.node)
        })
    }

    pub(crate) fn check_spare(&self, node: &Digest) -> Result<(), String> {
        let is_server = self.node(node).is_some_and(|row| row.role == NodeRole::Server);
        if is_server && !self.old_rules().lacks_spares() {
            return Ok(());
        }
        Err(format!("node {node} is a spare, and no server, or before that was in force"))
    }
}

fn not_taken<T>(why: &str) -> Result<T, Stop> {
    Err(Rejection::NotAdmitted(why.to_owned()).into())
}

impl Transaction<'_> {
    pub(crate) fn set_spare(&mut self, body: SetSpare) -> Result<Answer, Stop> {
        self.must_be_server(body.node)?;
        if let Some(replaced) = body.replaces {
            self.must_be_server(replaced)?;
            let state = self.rows.base;
            if body.spare || !state.is_spare(&body.node) || state.is_spare(&replaced) {
                return not_taken("only a spare can replace a voter");
            }
            self.rows.cluster.insert(ClusterKey::Spare(replaced), ClusterRow::Spare);
        }
        if !body.spare {
            self.rows.cluster.remove(&ClusterKey::Spare(body.node));
            return Ok(Answer::Identity);
        }
        if self.rows.base.meant_to_vote().all(|row| row.node == body.node) {
            return not_taken("the server is the last voter, so it cannot become a spare");
        }
        self.rows.cluster.insert(ClusterKey::Spare(body.node), ClusterRow::Spare);
        Ok(Answer::Identity)
    }

    fn must_be_server(&self, node: Digest) -> Result<(), Stop> {
        let row = self.rows.base.node(&node).ok_or(Rejection::UnknownNode(node))?;
        match (row.role, row.standing) {
            (NodeRole::Worker, _) => not_taken("the node is a worker, and workers never vote"),
            (NodeRole::Server, NodeStanding::Admitted) => Ok(()),
            (NodeRole::Server, _) => not_taken("the server is leaving the cluster, or is blocked"),
        }
    }
}
