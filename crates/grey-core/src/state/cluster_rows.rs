//! The table that nodes, tokens and the settings of the cluster share, with its indexes.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::{RowKey, State};
use crate::audit::AuditRow;
use crate::cluster::{AuthorityRow, JoinTokenRow, NodeAppraisal, NodeRow, NodeVersion, TrustPolicyRow};
use crate::content::RetentionRow;
use crate::model::{SandboxLevel, TaskNetwork, limits};
use crate::tokens::TokenRow;

/// Key of a row about nodes, tokens or cluster settings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum IdentityKey {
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
}

/// Value of such a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum IdentityRow {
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
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct IdentityTable {
    pub(crate) rows: BTreeMap<IdentityKey, IdentityRow>,
    pub(crate) by_tls_key: BTreeMap<Digest, Digest>,
    pub(crate) by_server: BTreeMap<u64, Digest>,
    pub(crate) expiring: BTreeSet<(u64, IdentityKey)>,
    pub(crate) nonces: usize,
    pub(crate) certificates: usize,
}

pub(crate) const FIRST: Digest = Digest([0; 32]);

pub(crate) const LAST: Digest = Digest([0xff; 32]);

fn expires_wall_ms(row: &IdentityRow) -> Option<u64> {
    match row {
        IdentityRow::JoinToken(row) => Some(row.expires_wall_ms),
        IdentityRow::Token(row) => Some(row.expires_wall_ms),
        IdentityRow::Nonce(until) => Some(*until),
        IdentityRow::Node(_)
        | IdentityRow::Certificate(..)
        | IdentityRow::Version(_)
        | IdentityRow::Authority(_)
        | IdentityRow::ServiceHalfLife(_)
        | IdentityRow::Spare
        | IdentityRow::Audit(_)
        | IdentityRow::Isolation(_)
        | IdentityRow::Retention(_)
        | IdentityRow::TrustPolicy(_)
        | IdentityRow::Appraisal(_)
        | IdentityRow::Network(_) => None,
    }
}

impl IdentityTable {
    /// Writes or removes a row, and returns the previous one.
    pub(crate) fn set(&mut self, key: IdentityKey, row: Option<IdentityRow>) -> Option<IdentityRow> {
        let before = self.rows.remove(&key);
        if let Some(before) = &before {
            self.index(&key, before, false);
        }
        if let Some(row) = row {
            self.index(&key, &row, true);
            self.rows.insert(key, row);
        }
        before
    }

    fn index(&mut self, key: &IdentityKey, row: &IdentityRow, present: bool) {
        if let IdentityRow::Node(row) = row {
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
            IdentityRow::Nonce(_) => &mut self.nonces,
            IdentityRow::Certificate(..) => &mut self.certificates,
            IdentityRow::Node(_)
            | IdentityRow::JoinToken(_)
            | IdentityRow::Token(_)
            | IdentityRow::Version(_)
            | IdentityRow::Authority(_)
            | IdentityRow::ServiceHalfLife(_)
            | IdentityRow::Spare
            | IdentityRow::Audit(_)
            | IdentityRow::Isolation(_)
            | IdentityRow::Retention(_)
            | IdentityRow::TrustPolicy(_)
            | IdentityRow::Appraisal(_)
            | IdentityRow::Network(_) => return,
        };
        *counted = if present { counted.saturating_add(1) } else { counted.saturating_sub(1) };
    }
}

impl State {
    /// Checks the invariants of these rows.
    pub(crate) fn check_identity(&self) -> Result<(), String> {
        let (mut nodes, mut servers, mut join_tokens, mut tokens) = (0, 0, 0, 0);
        for (key, row) in &self.identity.rows {
            let id = match row {
                IdentityRow::Node(row) => IdentityKey::Node(row.node),
                IdentityRow::JoinToken(row) => IdentityKey::JoinToken(row.id),
                IdentityRow::Token(row) => IdentityKey::Token(row.id),
                // These rows do not repeat their key.
                IdentityRow::Certificate(..)
                | IdentityRow::Nonce(_)
                | IdentityRow::Version(_)
                | IdentityRow::Authority(_)
                | IdentityRow::ServiceHalfLife(_)
                | IdentityRow::Spare
                | IdentityRow::Audit(_)
                | IdentityRow::Isolation(_)
                | IdentityRow::Retention(_)
                | IdentityRow::TrustPolicy(_)
                | IdentityRow::Appraisal(_)
                | IdentityRow::Network(_) => key.clone(),
            };
            let alike = matches!(
                (key, row),
                (IdentityKey::Node(_), IdentityRow::Node(_))
                    | (IdentityKey::Certificate(_), IdentityRow::Certificate(..))
                    | (IdentityKey::JoinToken(_), IdentityRow::JoinToken(_))
                    | (IdentityKey::Token(_), IdentityRow::Token(_))
                    | (IdentityKey::Nonce(_), IdentityRow::Nonce(_))
                    | (IdentityKey::Version(_), IdentityRow::Version(_))
                    | (IdentityKey::Authority, IdentityRow::Authority(_))
                    | (IdentityKey::ServiceHalfLife, IdentityRow::ServiceHalfLife(_))
                    | (IdentityKey::Spare(_), IdentityRow::Spare)
                    | (IdentityKey::Audit, IdentityRow::Audit(_))
                    | (IdentityKey::Isolation(_), IdentityRow::Isolation(_))
                    | (IdentityKey::Retention, IdentityRow::Retention(_))
                    | (IdentityKey::TrustPolicy, IdentityRow::TrustPolicy(_))
                    | (IdentityKey::Appraisal(_), IdentityRow::Appraisal(_))
                    | (IdentityKey::Network(_), IdentityRow::Network(_))
            );
            if *key != id || !alike {
                return Err(format!("a row of identities stands under another key: {key:?}"));
            }
            match row {
                IdentityRow::Node(row) => {
                    self.check_node(row)?;
                    nodes += 1;
                    servers += usize::from(row.server.is_some());
                }
                IdentityRow::JoinToken(_) => join_tokens += 1,
                IdentityRow::Token(row) => {
                    tokens += 1;
                    let known = row.tenant.is_none_or(|tenant| self.tenants.contains_key(&tenant));
                    if !known || row.role.is_of_tenant() != row.tenant.is_some() {
                        return Err(format!("token {} is of no tenant, or should be of none", row.id));
                    }
                }
                IdentityRow::Version(_) => {
                    let IdentityKey::Version(node) = key else { continue };
                    if self.node(node).is_none_or(|row| row.server.is_none()) {
                        return Err(format!("what {node} runs is kept, and it is no server"));
                    }
                }
                IdentityRow::Spare => {
                    let IdentityKey::Spare(node) = key else { continue };
                    self.check_spare(node)?;
                }
                IdentityRow::Authority(row) => self.check_authority(row)?,
                IdentityRow::ServiceHalfLife(half_life_ms) => self.check_half_life(*half_life_ms)?,
                IdentityRow::Audit(row) => self.check_audit(row)?,
                IdentityRow::Isolation(_) => self.check_isolation()?,
                IdentityRow::Network(_) => self.check_network_setting()?,
                IdentityRow::Appraisal(_) => {
                    let IdentityKey::Appraisal(node) = key else { continue };
                    if self.node(node).is_none() {
                        return Err(format!("there is an appraisal of {node}, which is no node"));
                    }
                }
                IdentityRow::Certificate(..)
                | IdentityRow::Nonce(_)
                | IdentityRow::Retention(_)
                | IdentityRow::TrustPolicy(_) => {}
            }
        }
        if self.identity.by_tls_key.len() != nodes || self.identity.by_server.len() != servers {
            return Err("two nodes share a key or a number".to_owned());
        }
        let bounded = servers <= limits::SERVERS
            && nodes - servers <= limits::WORKERS
            && join_tokens <= limits::JOIN_TOKENS
            && tokens <= limits::TOKENS
            && self.identity.nonces <= limits::USED_NONCES
            && self.identity.certificates <= limits::CERTIFICATES;
        if bounded { Ok(()) } else { Err("there are more identities than there may be".to_owned()) }
    }
}

impl RowKey for IdentityKey {
    fn write(&self, out: &mut Vec<u8>) {
        let (kind, digest) = match self {
            IdentityKey::Node(digest) => (1, digest),
            IdentityKey::Certificate(digest) => (2, digest),
            IdentityKey::JoinToken(digest) => (3, digest),
            IdentityKey::Token(digest) => (4, digest),
            IdentityKey::Nonce(digest) => (5, digest),
            IdentityKey::Version(digest) => (6, digest),
            // There is a single row of this kind. Its key is as long as the others.
            IdentityKey::Authority => (7, &Digest::ZERO),
            IdentityKey::ServiceHalfLife => (8, &Digest::ZERO),
            IdentityKey::Spare(digest) => (9, digest),
            IdentityKey::Audit => (10, &Digest::ZERO),
            IdentityKey::Isolation(digest) => (11, digest),
            IdentityKey::Retention => (12, &Digest::ZERO),
            IdentityKey::TrustPolicy => (13, &Digest::ZERO),
            IdentityKey::Appraisal(digest) => (14, digest),
            IdentityKey::Network(digest) => (15, digest),
        };
        out.push(kind);
        out.extend_from_slice(&digest.0);
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        let (kind, digest) = bytes.split_first()?;
        let digest = Digest(digest.try_into().ok()?);
        match kind {
            1 => Some(IdentityKey::Node(digest)),
            2 => Some(IdentityKey::Certificate(digest)),
            3 => Some(IdentityKey::JoinToken(digest)),
            4 => Some(IdentityKey::Token(digest)),
            5 => Some(IdentityKey::Nonce(digest)),
            6 => Some(IdentityKey::Version(digest)),
            7 if digest == Digest::ZERO => Some(IdentityKey::Authority),
            8 if digest == Digest::ZERO => Some(IdentityKey::ServiceHalfLife),
            9 => Some(IdentityKey::Spare(digest)),
            10 if digest == Digest::ZERO => Some(IdentityKey::Audit),
            11 => Some(IdentityKey::Isolation(digest)),
            12 if digest == Digest::ZERO => Some(IdentityKey::Retention),
            13 if digest == Digest::ZERO => Some(IdentityKey::TrustPolicy),
            14 => Some(IdentityKey::Appraisal(digest)),
            15 => Some(IdentityKey::Network(digest)),
            _ => None,
        }
    }
}
