//! The nodes of the cluster, and their certificates.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::model::{Tier, limits};
use crate::state::{ClusterKey, ClusterRow, FIRST, LAST, State, Transaction};
use crate::workers::Presence;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NodeRole {
    /// The node stores the log. It votes unless it is a spare.
    Server,
    /// The node runs tasks.
    Worker,
}

impl NodeRole {
    /// The name in certificates and listings.
    pub fn name(self) -> &'static str {
        match self {
            NodeRole::Server => "server",
            NodeRole::Worker => "worker",
        }
    }
}

/// The membership of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeStanding {
    /// The node belongs to the cluster.
    Admitted,
    /// An operator removes the node from the cluster.
    Leaving,
    /// The other nodes reject its connections.
    Blocked,
}

impl NodeStanding {
    /// The name in listings.
    pub fn name(self) -> &'static str {
        match self {
            NodeStanding::Admitted => "admitted",
            NodeStanding::Leaving => "leaving",
            NodeStanding::Blocked => "blocked",
        }
    }
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    /// The digest of its proof key.
    pub node: Digest,
    /// The proof key, Ed25519.
    pub public_key: [u8; 32],
    /// SHA-256 of its TLS key's SubjectPublicKeyInfo.
    pub tls_key: Digest,
    /// The host's name, for people.
    pub name: String,
    pub role: NodeRole,
    /// The number of a server. It is never reused.
    pub server: Option<u64>,
    /// Host and port at which other nodes reach a server. Empty for a worker.
    pub address: String,
    pub tier: Tier,
    /// Serial number of its certificates.
    pub serial: u64,
    /// Digest of the evidence for the tier.
    pub evidence: Digest,
    /// Digests of the certificates of its proof key, oldest first. Statements also name replaced certificates.
    pub certificates: Vec<Digest>,
    /// When it was admitted, milliseconds since 1970.
    pub admitted_wall_ms: u64,
    pub standing: NodeStanding,
    /// Whether an operator has stopped new tasks for the worker. Its running tasks go on. Always `false` for a server.
    pub cordoned: bool,
}

impl State {
    /// All nodes, ascending by their digests. A cluster of a single process has none.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRow> {
        let range = ClusterKey::Node(FIRST)..=ClusterKey::Node(LAST);
        self.cluster.range(range).filter_map(|(_, row)| match row {
            ClusterRow::Node(row) => Some(row),
            _ => None,
        })
    }

    pub fn node(&self, node: &Digest) -> Option<&NodeRow> {
        match self.cluster.get(&ClusterKey::Node(*node)) {
            Some(ClusterRow::Node(row)) => Some(row),
            _ => None,
        }
    }

    pub(crate) fn is_blocked(&self, node: &Digest) -> bool {
        self.node(node).is_some_and(|row| row.standing == NodeStanding::Blocked)
    }

    /// The identity of a lost worker whose node a recovery has removed.
    pub(crate) fn worker_without_node(&self) -> Option<Digest> {
        let lost =
            self.workers.values().filter(|worker| worker.presence == Presence::Lost && worker.held == 0);
        lost.map(|worker| worker.node).find(|node| self.node(node).is_none())
    }

    /// The node of the lost worker that has registered first, if the state has at least `crowded` workers, and none that
    /// a new one can replace.
    pub fn surplus_worker(&self, crowded: usize) -> Option<Digest> {
        if self.workers.len() < crowded
            || self.old_rules().keeps_lost_workers()
            || self.worker_without_node().is_some()
        {
            return None;
        }
        let lost =
            self.workers.values().filter(|worker| worker.presence == Presence::Lost && worker.held == 0);
        let mut nodes = lost.filter_map(|worker| self.node(&worker.node));
        nodes.find(|row| row.standing == NodeStanding::Admitted).map(|row| row.node)
    }

    /// The node with this TLS key, by the digest of its SubjectPublicKeyInfo.
    pub fn node_of_key(&self, tls_key: &Digest) -> Option<&NodeRow> {
        self.node(self.cluster.index.by_tls_key.get(tls_key)?)
    }

    pub fn node_of_server(&self, number: u64) -> Option<&NodeRow> {
        self.node(self.cluster.index.by_server.get(&number)?)
    }

    /// The certificate of a proof key by its digest: its node and its bytes.
    pub fn certificate(&self, id: &Digest) -> Option<(&Digest, &[u8])> {
        match self.cluster.get(&ClusterKey::Certificate(*id)) {
            Some(ClusterRow::Certificate(node, bytes)) => Some((node, bytes)),
            _ => None,
        }
    }

    pub(crate) fn certificates_kept(&self) -> usize {
        self.cluster.index.certificates
    }

    pub(crate) fn check_node(&self, row: &NodeRow) -> Result<(), String> {
        let node = row.node;
        if node != Digest::of(&row.public_key) {
            return Err(format!("node {node} is not its key's"));
        }
        if (row.role == NodeRole::Server) != row.server.is_some() {
            return Err(format!("node {node} lacks a number, or has a number that its role has not"));
        }
        if row.server.is_some_and(|number| number == 0 || number > self.meta.servers_numbered) {
            return Err(format!("node {node} has a number that was never given"));
        }
        if row.cordoned && row.role != NodeRole::Worker {
            return Err(format!("node {node} is a server and is cordoned"));
        }
        let kept = |id: &Digest| self.certificate(id).is_some_and(|(of, _)| *of == node);
        if row.certificates.len() > limits::NODE_CERTIFICATES || !row.certificates.iter().all(kept) {
            return Err(format!("node {node} has too many certificates, or one that is not kept for it"));
        }
        Ok(())
    }
}

impl Transaction<'_> {
    /// The name of a node in audit records.
    pub(crate) fn node_name(&self, node: &Digest) -> String {
        match self.rows.cluster.get(&ClusterKey::Node(*node)) {
            Some(ClusterRow::Node(row)) => format!("node {} ({node})", row.name),
            _ => format!("node {node}"),
        }
    }
}
