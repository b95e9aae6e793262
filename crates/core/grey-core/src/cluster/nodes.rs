//! Nodes join, renew their certificates, and leave.
//!
//! Times are the wall clock that the proposing server wrote into the entry, because applying an entry reads no clock.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::node_rows::{NodeRole, NodeRow, NodeStanding};
use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, Tier, limits};
use crate::state::{ClusterKey, ClusterRow, Stop, Transaction, check_name, not_admitted, refuse, too_many};
use crate::tokens::TokenRow;
use crate::workers::Worker;

/// Enrols the first server and creates the first token. It follows the bootstrap, and is refused once a node exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolFounder {
    /// The node, as a server.
    pub node: NewNode,
    /// A token for the operator.
    pub token: TokenRow,
    /// Wall clock, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Audited for EnrolFounder {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        self.node.describe_admission()
    }
}

/// A node that joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewNode {
    /// The digest of its proof key.
    pub node: Digest,
    /// The proof key.
    pub public_key: [u8; 32],
    /// SHA-256 of its TLS key's SubjectPublicKeyInfo.
    pub tls_key: Digest,
    /// The host's name.
    pub name: String,
    pub role: NodeRole,
    /// Host and port, if the node is a server.
    pub address: String,
    pub tier: Tier,
    /// Digest of the evidence for the tier.
    pub evidence: Digest,
    /// Serial number of its certificates. No other node has it.
    pub serial: u64,
    /// The certificate of its proof key, and its digest.
    pub certificate: (Digest, Vec<u8>),
}

impl NewNode {
    fn describe_admission(&self) -> Description {
        Description::new("node.admit", format!("node {} ({})", self.name, self.node))
    }
}

/// Admits a node. Uses up the token and the nonce before a certificate leaves the server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitNode {
    /// Digest of the join token's secret.
    pub token: Digest,
    /// The challenge that the node's evidence answered.
    pub nonce: [u8; 32],
    pub node: NewNode,
    /// Wall clock, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Audited for AdmitNode {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        let node = &self.node;
        node.describe_admission()
            .with("role", node.role.name())
            .with("tier", node.tier.name())
            .with_some("address", Some(&node.address).filter(|address| !address.is_empty()))
    }
}

/// Replaces a node's certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewNode {
    pub node: Digest,
    /// The challenge that the node's evidence answered.
    pub nonce: [u8; 32],
    /// SHA-256 of the new TLS key's SubjectPublicKeyInfo.
    pub tls_key: Digest,
    /// The new tier.
    pub tier: Tier,
    /// Digest of the evidence for the tier.
    pub evidence: Digest,
    /// Serial number of the new certificates.
    pub serial: u64,
    /// The next certificate of its proof key, if it gets one.
    pub certificate: Option<(Digest, Vec<u8>)>,
    /// Wall clock, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Audited for RenewNode {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("node.renew", transaction.node_name(&self.node))
            .with("tier", self.tier.name())
            .with("serial", self.serial)
    }
}

/// Changes the membership of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNodeStanding {
    pub node: Digest,
    pub standing: NodeStanding,
}

impl Audited for SetNodeStanding {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let action = match self.standing {
            NodeStanding::Admitted => "node.readmit",
            NodeStanding::Leaving => "node.remove",
            NodeStanding::Blocked => "node.block",
        };
        Description::new(action, transaction.node_name(&self.node))
    }
}

/// Stops or resumes new tasks for a worker. Its running tasks go on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CordonNode {
    pub node: Digest,
    /// Whether the worker is cordoned afterwards.
    pub cordoned: bool,
}

impl Audited for CordonNode {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let action = if self.cordoned { "node.cordon" } else { "node.uncordon" };
        Description::new(action, transaction.node_name(&self.node))
    }
}

/// Removes a node. Proofs of its results stay valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetNode {
    pub node: Digest,
}

impl Audited for ForgetNode {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("node.forget", transaction.node_name(&self.node))
    }
}

impl Transaction<'_> {
    pub(crate) fn enrol_founder(&mut self, body: EnrolFounder) -> Result<Answer, Stop> {
        if self.rows.base.nodes().next().is_some() || self.rows.meta.jobs_submitted > 0 {
            return not_admitted("the cluster already has a server or jobs");
        }
        if body.node.role != NodeRole::Server {
            return not_admitted("the first node must be a server");
        }
        self.check_token(&body.token)?;
        self.rows.cluster.insert(ClusterKey::Token(body.token.id), ClusterRow::Token(body.token));
        let server = self.add_node(body.node, body.wall_ms)?;
        Ok(Answer::Admitted { server })
    }

    pub(crate) fn admit_node(&mut self, body: AdmitNode) -> Result<Answer, Stop> {
        if self.rows.base.nodes().next().is_none() {
            return not_admitted("the cluster is one process; it has no nodes");
        }
        self.sweep(body.wall_ms);
        let key = ClusterKey::JoinToken(body.token);
        let Some(token) = self.rows.cluster.get(&key).and_then(ClusterRow::join_token) else {
            return not_admitted("the join token is unknown, used up or expired");
        };
        if token.expires_wall_ms < body.wall_ms {
            return not_admitted("the join token has expired");
        }
        if token.role != body.node.role {
            return not_admitted("the join token is for another role");
        }
        self.use_nonce(body.nonce, body.wall_ms)?;
        self.use_join_token(body.token, body.node.node);
        let server = self.add_node(body.node, body.wall_ms)?;
        Ok(Answer::Admitted { server })
    }

    pub(crate) fn add_node(&mut self, new: NewNode, wall_ms: u64) -> Result<Option<u64>, Stop> {
        check_name("name", &new.name)?;
        let state = self.rows.base;
        if new.node != Digest::of(&new.public_key) {
            return not_admitted("the node's identity does not match its key");
        }
        let taken = |row: &NodeRow| row.serial == new.serial;
        if state.node(&new.node).is_some() || state.node_of_key(&new.tls_key).is_some() {
            return not_admitted("the node already belongs to the cluster");
        }
        if state.nodes().any(taken) {
            return not_admitted("the serial number is taken");
        }
        if new.tier <= Tier::None {
            return not_admitted("the node has no trust tier");
        }
        let alike = state.nodes().filter(|row| row.role == new.role).count();
        let server = match new.role {
            NodeRole::Worker => {
                if alike >= limits::WORKERS {
                    return Err(too_many("workers", limits::WORKERS as u64));
                }
                if !new.address.is_empty() {
                    return refuse("address", "is only for servers", 0);
                }
                None
            }
            NodeRole::Server => {
                if alike >= limits::SERVERS {
                    return Err(too_many("servers", limits::SERVERS as u64));
                }
                check_address(&new.address)?;
                let number = self.rows.meta.servers_numbered.checked_add(1);
                let number = number.ok_or_else(|| Rejection::Exhausted("server".to_owned()))?;
                self.rows.meta.servers_numbered = number;
                Some(number)
            }
        };
        let (certificate, bytes) = new.certificate;
        self.keep_node_certificate(new.node, certificate, bytes)?;
        let row = NodeRow {
            node: new.node,
            public_key: new.public_key,
            tls_key: new.tls_key,
            name: new.name,
            role: new.role,
            server,
            address: new.address,
            tier: new.tier,
            serial: new.serial,
            evidence: new.evidence,
            certificates: vec![certificate],
            admitted_wall_ms: wall_ms,
            standing: NodeStanding::Admitted,
            cordoned: false,
        };
        self.rows.cluster.insert(ClusterKey::Node(row.node), ClusterRow::Node(row));
        Ok(server)
    }

    fn keep_node_certificate(&mut self, node: Digest, id: Digest, bytes: Vec<u8>) -> Result<(), Stop> {
        let archived = self.archive_certificates();
        self.store_certificate(node, (id, bytes), archived)
    }

    /// Stores the certificate of an issuing key.
    pub(crate) fn keep_certificate(
        &mut self,
        cluster: Digest,
        id: Digest,
        bytes: Vec<u8>,
    ) -> Result<(), Stop> {
        self.store_certificate(cluster, (id, bytes), 0)
    }

    /// This entry has removed `archived` others.
    fn store_certificate(
        &mut self,
        node: Digest,
        (id, bytes): (Digest, Vec<u8>),
        archived: usize,
    ) -> Result<(), Stop> {
        check_certificate(&bytes)?;
        let key = ClusterKey::Certificate(id);
        match self.rows.cluster.get(&key) {
            Some(ClusterRow::Certificate(of, _)) if *of == node => return Ok(()),
            Some(_) => return not_admitted("the certificate belongs to another node"),
            None => {}
        }
        if self.rows.base.certificates_kept() >= limits::CERTIFICATES + archived {
            return Err(too_many("certificates", limits::CERTIFICATES as u64));
        }
        self.rows.cluster.insert(key, ClusterRow::Certificate(node, bytes));
        Ok(())
    }

    /// The worker of a node, if it has registered.
    fn worker_of(&mut self, node: &Digest) -> Option<&mut Worker> {
        let mut workers = self.rows.base.workers.iter();
        let (worker, _) = workers.find(|(_, worker)| worker.node == *node)?;
        self.rows.workers.get_mut(worker)
    }

    pub(crate) fn node_row(&mut self, node: Digest) -> Result<&mut NodeRow, Stop> {
        match self.rows.cluster.get_mut(&ClusterKey::Node(node)) {
            Some(ClusterRow::Node(row)) => Ok(row),
            _ => Err(Rejection::UnknownNode(node).into()),
        }
    }

    pub(crate) fn renew_node(&mut self, body: RenewNode) -> Result<Answer, Stop> {
        self.sweep(body.wall_ms);
        let other = self.rows.base.node_of_key(&body.tls_key).is_some_and(|row| row.node != body.node);
        let taken = self.rows.base.nodes().any(|row| row.serial == body.serial);
        self.use_nonce(body.nonce, body.wall_ms)?;
        let row = self.node_row(body.node)?;
        if row.standing == NodeStanding::Blocked {
            return not_admitted("the node is blocked");
        }
        if other || taken {
            return not_admitted("the key or the serial number belongs to another node");
        }
        if body.tier <= Tier::None {
            return not_admitted("the node has no trust tier");
        }
        (row.tls_key, row.serial, row.evidence, row.tier) =
            (body.tls_key, body.serial, body.evidence, body.tier);
        let (server, standing) = (row.server, row.standing);
        if standing == NodeStanding::Admitted {
            self.set_worker_tier(&body.node, body.tier)?;
        }
        if let Some((certificate, bytes)) = body.certificate {
            self.keep_node_certificate(body.node, certificate, bytes)?;
            let row = self.node_row(body.node)?;
            if !row.certificates.contains(&certificate) {
                row.certificates.push(certificate);
            }
            let excess = row.certificates.len().saturating_sub(limits::NODE_CERTIFICATES);
            let replaced: Vec<Digest> = row.certificates.drain(..excess).collect();
            // The other half of the limit is for the latest certificates of all nodes.
            let has_room = self.rows.base.certificates_kept() < limits::CERTIFICATES / 2
                || !self.old_rules().keeps_certificates_in_state();
            if !has_room || self.old_rules().drops_replaced_certificates() {
                for old in replaced {
                    self.rows.cluster.remove(&ClusterKey::Certificate(old));
                }
            }
        }
        Ok(Answer::Admitted { server })
    }

    pub(crate) fn set_node_standing(&mut self, body: SetNodeStanding) -> Result<Answer, Stop> {
        let last = self.rows.base.meant_to_vote().all(|row| row.node == body.node);
        let row = self.node_row(body.node)?;
        if last && row.role == NodeRole::Server && body.standing != NodeStanding::Admitted {
            return not_admitted("the node is the last voter of the cluster");
        }
        let leaves = row.role == NodeRole::Server
            && row.standing == NodeStanding::Admitted
            && body.standing != NodeStanding::Admitted;
        row.standing = body.standing;
        let tier = if body.standing == NodeStanding::Admitted { row.tier } else { Tier::Blocked };
        // A worker that leaves or is blocked gets no new tasks. Its running attempts end by themselves or with their
        // tolerance.
        if let Some(worker) = self.worker_of(&body.node) {
            worker.tier = tier;
        }
        self.servers_left(usize::from(leaves));
        Ok(Answer::Identity)
    }

    /// Removes a worker at its own request. A blocked one cannot register, so this lifts no block.
    pub(crate) fn deregister(&mut self, node: Digest) -> Result<Answer, Stop> {
        self.set_node_standing(SetNodeStanding { node, standing: NodeStanding::Leaving })
    }

    pub(crate) fn cordon_node(&mut self, body: CordonNode) -> Result<Answer, Stop> {
        let row = self.node_row(body.node)?;
        if row.role != NodeRole::Worker {
            return not_admitted("the node is a server, and servers run no tasks");
        }
        row.cordoned = body.cordoned;
        if let Some(worker) = self.worker_of(&body.node) {
            worker.cordoned = body.cordoned;
        }
        Ok(Answer::Identity)
    }

    pub(crate) fn forget_node(&mut self, body: ForgetNode) -> Result<Answer, Stop> {
        let row = self.node_row(body.node)?;
        if row.standing == NodeStanding::Admitted {
            return not_admitted("the node belongs to the cluster; remove it first");
        }
        if !self.old_rules().keeps_removed_workers() {
            self.forget_worker(&body.node)?;
        } else if let Some(worker) = self.worker_of(&body.node) {
            // A worker that joins again starts without a cordon.
            worker.cordoned = false;
        }
        self.remove_node_rows(body.node);
        Ok(Answer::Identity)
    }

    pub(crate) fn remove_node_rows(&mut self, node: Digest) {
        for key in [
            ClusterKey::Node,
            ClusterKey::Version,
            ClusterKey::Spare,
            ClusterKey::Appraisal,
            ClusterKey::Origin,
        ] {
            self.rows.cluster.remove(&key(node));
        }
    }

    /// Removes a worker's rows. Its certificates move to history later, for the proofs of its results. A worker that joins
    /// again gets a new number.
    pub(crate) fn forget_worker(&mut self, node: &Digest) -> Result<(), Stop> {
        let mut workers = self.rows.base.workers.iter();
        let Some((worker, row)) = workers.find(|(_, row)| row.node == *node) else { return Ok(()) };
        if row.held > 0 {
            return not_admitted("the worker's attempts have not finished yet");
        }
        self.rows.workers.remove(worker);
        self.rows.breakers.remove(worker);
        self.rows.restrictions.remove(worker);
        self.forget_reputation(*node);
        Ok(())
    }

    /// A server rejects messages of a node once its own state has the node as blocked. This check covers reports that
    /// were proposed before that.
    pub(crate) fn check_not_blocked(&self, node: &Digest) -> Result<(), Stop> {
        let standing = match self.rows.cluster.get(&ClusterKey::Node(*node)) {
            Some(ClusterRow::Node(row)) => row.standing,
            _ => return Ok(()),
        };
        if standing == NodeStanding::Blocked && !self.old_rules().accepts_blocked_reports() {
            return Err(Rejection::NotAdmitted("the node is blocked".to_owned()).into());
        }
        Ok(())
    }

    /// The tier of a worker that may register. A cluster without any enrolled node is a single process.
    pub(crate) fn admitted_tier(&self, node: &Digest, certificate: &Digest) -> Result<Tier, Stop> {
        let mut nodes = self.rows.base.nodes().peekable();
        if nodes.peek().is_none() {
            return Ok(Tier::Software);
        }
        let finishes_attempts = |row: &NodeRow| {
            row.standing == NodeStanding::Leaving
                && !self.old_rules().refuses_leaving_workers()
                && self.rows.base.workers.values().any(|worker| worker.node == *node && worker.held > 0)
        };
        match self.rows.base.node(node) {
            Some(row) if row.role != NodeRole::Worker => not_admitted("the node is not a worker"),
            Some(row) if row.standing != NodeStanding::Admitted && !finishes_attempts(row) => {
                not_admitted("the node is blocked or leaving")
            }
            Some(row) if !row.certificates.contains(certificate) => {
                not_admitted("the certificate does not belong to the node")
            }
            // It gets no new tasks.
            Some(row) if row.standing == NodeStanding::Leaving => Ok(Tier::Blocked),
            Some(row) => Ok(row.tier),
            None => not_admitted("the node does not belong to the cluster"),
        }
    }
}

fn check_certificate(bytes: &[u8]) -> Result<(), Stop> {
    if bytes.is_empty() || bytes.len() > limits::CERTIFICATE_BYTES {
        return refuse("certificate", "is missing or too long", limits::CERTIFICATE_BYTES as u64);
    }
    Ok(())
}

pub(crate) fn check_address(address: &str) -> Result<(), Stop> {
    let port = address.rsplit_once(':').and_then(|(host, port)| {
        let port = port.parse::<u16>().ok()?;
        (!host.is_empty() && port > 0).then_some(port)
    });
    let plain = address.chars().all(|letter| letter.is_ascii_graphic());
    if port.is_none() || !plain || address.len() > limits::ADDRESS_BYTES {
        return refuse("address", "is not a host and port", limits::ADDRESS_BYTES as u64);
    }
    Ok(())
}
