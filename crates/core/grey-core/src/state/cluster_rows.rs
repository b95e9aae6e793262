//! The table that nodes, tokens and the settings of the cluster share, with its indexes.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::State;
use crate::audit::AuditRow;
use crate::cluster::{
    AuthorityRow, JoinTokenRow, NodeAppraisal, NodeRow, NodeVersion, TrustPolicyRow, WorkerOrigin,
    WorkerTokenRow,
};
use crate::content::{DeletedBlock, PlanRetention, RetentionRow};
use crate::model::{SandboxLevel, TaskNetwork, limits};
use crate::table::{RowIndex, RowKey};
use crate::tokens::TokenRow;

/// Key of a row about nodes, tokens or cluster settings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ClusterKey {
    Node(Digest),
    Certificate(Digest),
    JoinToken(Digest),
    Token(Digest),
    /// A used nonce, or the digest of one.
    Nonce(Digest),
    /// The version of a server.
    Version(Digest),
    /// The current issuing key.
    Authority,
    /// The half-life of tenants' service.
    ServiceHalfLife,
    /// The mark of a spare server.
    Spare(Digest),
    /// The number of audit records.
    Audit,
    /// The least isolation of a tenant's tasks, or of all.
    Isolation(Digest),
    /// The retention times.
    Retention,
    TrustPolicy,
    /// The verdict on a node's evidence.
    Appraisal(Digest),
    /// The widest network of a tenant's tasks, or of all.
    Network(Digest),
    /// The mark of a cluster whose quotas cap tasks.
    QuotaCaps,
    /// The last measurement of stored content.
    StorageMeter,
    /// The token with which a worker has joined, if that was one for many.
    Origin(Digest),
    /// The shorter retention times that are not in force yet.
    RetentionPlan,
    /// The number of a block of jobs, in the first 8 bytes.
    DeletedBlock(Digest),
}

/// Value of such a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ClusterRow {
    Node(NodeRow),
    /// The node that owns the certificate, and the certificate's bytes as a verifier reads them.
    Certificate(Digest, Vec<u8>),
    JoinToken(JoinTokenRow),
    Token(TokenRow),
    /// The time until which the nonce is remembered, milliseconds since 1970.
    Nonce(u64),
    Version(NodeVersion),
    Authority(AuthorityRow),
    /// In milliseconds of cluster time.
    ServiceHalfLife(u64),
    /// The row has no content; its presence counts.
    Spare,
    Audit(AuditRow),
    Isolation(SandboxLevel),
    Retention(RetentionRow),
    TrustPolicy(TrustPolicyRow),
    Appraisal(Box<NodeAppraisal>),
    Network(TaskNetwork),
    QuotaCaps,
    /// Wall clock, milliseconds since 1970.
    StorageMeter(u64),
    /// It has the key of a join token.
    WorkerToken(Box<WorkerTokenRow>),
    Origin(Box<WorkerOrigin>),
    RetentionPlan(PlanRetention),
    DeletedBlock(DeletedBlock),
}

impl ClusterRow {
    pub(crate) fn join_token(&self) -> Option<&JoinTokenRow> {
        match self {
            ClusterRow::JoinToken(token) => Some(token),
            ClusterRow::WorkerToken(row) => Some(&row.token),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterIndex {
    pub(crate) by_tls_key: BTreeMap<Digest, Digest>,
    pub(crate) by_server: BTreeMap<u64, Digest>,
    pub(crate) expiring: BTreeSet<(u64, ClusterKey)>,
    pub(crate) nonces: usize,
    pub(crate) certificates: usize,
    /// The certificates that no node's row lists.
    pub(crate) unlisted_certificates: BTreeSet<Digest>,
}

pub(crate) const FIRST: Digest = Digest([0; 32]);

pub(crate) const LAST: Digest = Digest([0xff; 32]);

fn expires_wall_ms(row: &ClusterRow) -> Option<u64> {
    match row {
        ClusterRow::JoinToken(row) => Some(row.expires_wall_ms),
        ClusterRow::WorkerToken(row) => Some(row.token.expires_wall_ms),
        ClusterRow::Token(row) => Some(row.expires_wall_ms),
        ClusterRow::Nonce(until) => Some(*until),
        ClusterRow::Node(_)
        | ClusterRow::Certificate(..)
        | ClusterRow::Version(_)
        | ClusterRow::Authority(_)
        | ClusterRow::ServiceHalfLife(_)
        | ClusterRow::Spare
        | ClusterRow::Audit(_)
        | ClusterRow::Isolation(_)
        | ClusterRow::Retention(_)
        | ClusterRow::RetentionPlan(_)
        | ClusterRow::DeletedBlock(_)
        | ClusterRow::TrustPolicy(_)
        | ClusterRow::Appraisal(_)
        | ClusterRow::QuotaCaps
        | ClusterRow::StorageMeter(_)
        | ClusterRow::Origin(_)
        | ClusterRow::Network(_) => None,
    }
}

impl RowIndex<ClusterKey, ClusterRow> for ClusterIndex {
    fn set(&mut self, key: &ClusterKey, row: &ClusterRow, present: bool) {
        let named = match (key, row) {
            (ClusterKey::Certificate(id), _) => core::slice::from_ref(id),
            (_, ClusterRow::Node(row)) => row.certificates.as_slice(),
            _ => &[],
        };
        // A listed certificate is in 2 rows and an unlisted one in 1, so toggling works in any order of the rows.
        for id in named {
            if !self.unlisted_certificates.remove(id) {
                self.unlisted_certificates.insert(*id);
            }
        }
        if let ClusterRow::Node(row) = row {
            if present {
                self.by_tls_key.insert(row.tls_key, row.node);
                self.by_server.extend(row.server.map(|number| (number, row.node)));
            } else {
                self.by_tls_key.remove(&row.tls_key);
                row.server.map(|number| self.by_server.remove(&number));
            }
        }
        if let Some(expires) = expires_wall_ms(row) {
            if present {
                self.expiring.insert((expires, key.clone()));
            } else {
                self.expiring.remove(&(expires, key.clone()));
            }
        }
        let counted = match row {
            ClusterRow::Nonce(_) => &mut self.nonces,
            ClusterRow::Certificate(..) => &mut self.certificates,
            ClusterRow::Node(_)
            | ClusterRow::JoinToken(_)
            | ClusterRow::Token(_)
            | ClusterRow::Version(_)
            | ClusterRow::Authority(_)
            | ClusterRow::ServiceHalfLife(_)
            | ClusterRow::Spare
            | ClusterRow::Audit(_)
            | ClusterRow::Isolation(_)
            | ClusterRow::Retention(_)
            | ClusterRow::RetentionPlan(_)
            | ClusterRow::DeletedBlock(_)
            | ClusterRow::TrustPolicy(_)
            | ClusterRow::Appraisal(_)
            | ClusterRow::QuotaCaps
            | ClusterRow::StorageMeter(_)
            | ClusterRow::WorkerToken(_)
            | ClusterRow::Origin(_)
            | ClusterRow::Network(_) => return,
        };
        *counted = if present { counted.saturating_add(1) } else { counted.saturating_sub(1) };
    }
}

fn belongs_under(key: &ClusterKey, row: &ClusterRow) -> bool {
    let id = match row {
        ClusterRow::Node(row) => ClusterKey::Node(row.node),
        ClusterRow::JoinToken(row) => ClusterKey::JoinToken(row.id),
        ClusterRow::WorkerToken(row) => ClusterKey::JoinToken(row.token.id),
        ClusterRow::Token(row) => ClusterKey::Token(row.id),
        // These rows do not repeat their key.
        ClusterRow::Certificate(..)
        | ClusterRow::Nonce(_)
        | ClusterRow::Version(_)
        | ClusterRow::Authority(_)
        | ClusterRow::ServiceHalfLife(_)
        | ClusterRow::Spare
        | ClusterRow::Audit(_)
        | ClusterRow::Isolation(_)
        | ClusterRow::Retention(_)
        | ClusterRow::RetentionPlan(_)
        | ClusterRow::DeletedBlock(_)
        | ClusterRow::TrustPolicy(_)
        | ClusterRow::Appraisal(_)
        | ClusterRow::QuotaCaps
        | ClusterRow::StorageMeter(_)
        | ClusterRow::Origin(_)
        | ClusterRow::Network(_) => key.clone(),
    };
    let alike = matches!(
        (key, row),
        (ClusterKey::Node(_), ClusterRow::Node(_))
            | (ClusterKey::Certificate(_), ClusterRow::Certificate(..))
            | (ClusterKey::JoinToken(_), ClusterRow::JoinToken(_) | ClusterRow::WorkerToken(_))
            | (ClusterKey::Origin(_), ClusterRow::Origin(_))
            | (ClusterKey::Token(_), ClusterRow::Token(_))
            | (ClusterKey::Nonce(_), ClusterRow::Nonce(_))
            | (ClusterKey::Version(_), ClusterRow::Version(_))
            | (ClusterKey::Authority, ClusterRow::Authority(_))
            | (ClusterKey::ServiceHalfLife, ClusterRow::ServiceHalfLife(_))
            | (ClusterKey::Spare(_), ClusterRow::Spare)
            | (ClusterKey::Audit, ClusterRow::Audit(_))
            | (ClusterKey::Isolation(_), ClusterRow::Isolation(_))
            | (ClusterKey::Retention, ClusterRow::Retention(_))
            | (ClusterKey::RetentionPlan, ClusterRow::RetentionPlan(_))
            | (ClusterKey::DeletedBlock(_), ClusterRow::DeletedBlock(_))
            | (ClusterKey::TrustPolicy, ClusterRow::TrustPolicy(_))
            | (ClusterKey::Appraisal(_), ClusterRow::Appraisal(_))
            | (ClusterKey::Network(_), ClusterRow::Network(_))
            | (ClusterKey::QuotaCaps, ClusterRow::QuotaCaps)
            | (ClusterKey::StorageMeter, ClusterRow::StorageMeter(_))
    );
    *key == id && alike
}

impl State {
    /// Checks the invariants of these rows.
    pub(crate) fn check_cluster_rows(&self) -> Result<(), String> {
        let (mut nodes, mut servers, mut join_tokens, mut tokens) = (0, 0, 0, 0);
        for (key, row) in self.cluster.iter() {
            if !belongs_under(key, row) {
                return Err(format!("a row of identities stands under another key: {key:?}"));
            }
            match row {
                ClusterRow::Node(row) => {
                    self.check_node(row)?;
                    nodes += 1;
                    servers += usize::from(row.server.is_some());
                }
                ClusterRow::JoinToken(_) | ClusterRow::WorkerToken(_) => join_tokens += 1,
                ClusterRow::Token(row) => {
                    tokens += 1;
                    let known = row.tenant.is_none_or(|tenant| self.tenants.contains_key(&tenant));
                    if !known || row.role.is_of_tenant() != row.tenant.is_some() {
                        return Err(format!("token {} is of no tenant, or should be of none", row.id));
                    }
                }
                ClusterRow::Version(_) => {
                    let ClusterKey::Version(node) = key else { continue };
                    if self.node(node).is_none_or(|row| row.server.is_none()) {
                        return Err(format!("what {node} runs is kept, and it is no server"));
                    }
                }
                ClusterRow::Spare => {
                    let ClusterKey::Spare(node) = key else { continue };
                    self.check_spare(node)?;
                }
                ClusterRow::Authority(row) => self.check_authority(row)?,
                ClusterRow::ServiceHalfLife(half_life_ms) => self.check_half_life(*half_life_ms)?,
                ClusterRow::Audit(row) => self.check_audit(row)?,
                ClusterRow::Isolation(_) => self.check_isolation()?,
                ClusterRow::Network(_) => self.check_network_setting()?,
                ClusterRow::Appraisal(_) | ClusterRow::Origin(_) => {
                    let (ClusterKey::Appraisal(node) | ClusterKey::Origin(node)) = key else { continue };
                    if self.node(node).is_none() {
                        return Err(format!(
                            "there is an appraisal or an origin of {node}, which is no node"
                        ));
                    }
                }
                ClusterRow::Certificate(..)
                | ClusterRow::Nonce(_)
                | ClusterRow::Retention(_)
                | ClusterRow::RetentionPlan(_)
                | ClusterRow::DeletedBlock(_)
                | ClusterRow::QuotaCaps
                | ClusterRow::StorageMeter(_)
                | ClusterRow::TrustPolicy(_) => {}
            }
        }
        if self.cluster.index.by_tls_key.len() != nodes || self.cluster.index.by_server.len() != servers {
            return Err("two nodes share a key or a number".to_owned());
        }
        let bounded = servers <= limits::SERVERS
            && nodes - servers <= limits::WORKERS
            && join_tokens <= limits::JOIN_TOKENS
            && tokens <= limits::TOKENS
            && self.cluster.index.nonces <= limits::USED_NONCES
            && self.cluster.index.certificates <= limits::CERTIFICATES;
        if bounded { Ok(()) } else { Err("there are more identities than there may be".to_owned()) }
    }
}

impl RowKey for ClusterKey {
    fn write(&self, out: &mut Vec<u8>) {
        let (kind, digest) = match self {
            ClusterKey::Node(digest) => (1, digest),
            ClusterKey::Certificate(digest) => (2, digest),
            ClusterKey::JoinToken(digest) => (3, digest),
            ClusterKey::Token(digest) => (4, digest),
            ClusterKey::Nonce(digest) => (5, digest),
            ClusterKey::Version(digest) => (6, digest),
            // There is a single row of this kind. Its key is as long as the others.
            ClusterKey::Authority => (7, &Digest::ZERO),
            ClusterKey::ServiceHalfLife => (8, &Digest::ZERO),
            ClusterKey::Spare(digest) => (9, digest),
            ClusterKey::Audit => (10, &Digest::ZERO),
            ClusterKey::Isolation(digest) => (11, digest),
            ClusterKey::Retention => (12, &Digest::ZERO),
            ClusterKey::TrustPolicy => (13, &Digest::ZERO),
            ClusterKey::Appraisal(digest) => (14, digest),
            ClusterKey::Network(digest) => (15, digest),
            ClusterKey::QuotaCaps => (16, &Digest::ZERO),
            ClusterKey::StorageMeter => (17, &Digest::ZERO),
            ClusterKey::Origin(digest) => (18, digest),
            ClusterKey::RetentionPlan => (19, &Digest::ZERO),
            ClusterKey::DeletedBlock(number) => (20, number),
        };
        out.push(kind);
        out.extend_from_slice(&digest.0);
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        let (kind, digest) = bytes.split_first()?;
        let digest = Digest(digest.try_into().ok()?);
        match kind {
            1 => Some(ClusterKey::Node(digest)),
            2 => Some(ClusterKey::Certificate(digest)),
            3 => Some(ClusterKey::JoinToken(digest)),
            4 => Some(ClusterKey::Token(digest)),
            5 => Some(ClusterKey::Nonce(digest)),
            6 => Some(ClusterKey::Version(digest)),
            7 if digest == Digest::ZERO => Some(ClusterKey::Authority),
            8 if digest == Digest::ZERO => Some(ClusterKey::ServiceHalfLife),
            9 => Some(ClusterKey::Spare(digest)),
            10 if digest == Digest::ZERO => Some(ClusterKey::Audit),
            11 => Some(ClusterKey::Isolation(digest)),
            12 if digest == Digest::ZERO => Some(ClusterKey::Retention),
            13 if digest == Digest::ZERO => Some(ClusterKey::TrustPolicy),
            14 => Some(ClusterKey::Appraisal(digest)),
            15 => Some(ClusterKey::Network(digest)),
            16 if digest == Digest::ZERO => Some(ClusterKey::QuotaCaps),
            17 if digest == Digest::ZERO => Some(ClusterKey::StorageMeter),
            18 => Some(ClusterKey::Origin(digest)),
            19 if digest == Digest::ZERO => Some(ClusterKey::RetentionPlan),
            20 => Some(ClusterKey::DeletedBlock(digest)),
            _ => None,
        }
    }
}
