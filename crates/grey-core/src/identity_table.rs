//! The rows about nodes, tokens and cluster settings, with their indexes.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;

use crate::audit::AuditRow;
use crate::authority::AuthorityRow;
use crate::identity::{IdentityKey, IdentityRow, JoinTokenRow, NodeRole, NodeRow, NodeStanding, TokenRow};
use crate::level::{AUDIT_LEVEL, AUTHORITY_LEVEL, NodeVersion, REPLACED_WORKERS_LEVEL};
use crate::limits;
use crate::rows::Presence;
use crate::state::State;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct IdentityTable {
    pub(crate) rows: BTreeMap<IdentityKey, IdentityRow>,
    by_tls_key: BTreeMap<Digest, Digest>,
    by_server: BTreeMap<u64, Digest>,
    expiring: BTreeSet<(u64, IdentityKey)>,
    nonces: usize,
    certificates: usize,
}

const FIRST: Digest = Digest([0; 32]);
const LAST: Digest = Digest([0xff; 32]);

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
    /// All nodes, ascending by their digests. A cluster of a single process has none.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRow> {
        let range = IdentityKey::Node(FIRST)..=IdentityKey::Node(LAST);
        self.identity.rows.range(range).filter_map(|(_, row)| match row {
            IdentityRow::Node(row) => Some(row),
            _ => None,
        })
    }

    pub fn node(&self, node: &Digest) -> Option<&NodeRow> {
        match self.identity.rows.get(&IdentityKey::Node(*node)) {
            Some(IdentityRow::Node(row)) => Some(row),
            _ => None,
        }
    }

    /// The identity of a lost worker whose node a recovery has removed.
    pub(crate) fn worker_without_node(&self) -> Option<Digest> {
        let lost = self.workers.values().filter(|worker| worker.presence == Presence::Lost);
        lost.map(|worker| worker.node).find(|node| self.node(node).is_none())
    }

    /// The node of the lost worker that has registered first, if the state has at least `crowded` workers, and none that
    /// a new one can replace.
    pub fn surplus_worker(&self, crowded: usize) -> Option<Digest> {
        if self.workers.len() < crowded
            || self.feature_level() < REPLACED_WORKERS_LEVEL
            || self.worker_without_node().is_some()
        {
            return None;
        }
        let lost = self.workers.values().filter(|worker| worker.presence == Presence::Lost);
        let mut nodes = lost.filter_map(|worker| self.node(&worker.node));
        nodes.find(|row| row.standing == NodeStanding::Admitted).map(|row| row.node)
    }

    /// The node with this TLS key, by the digest of its SubjectPublicKeyInfo.
    pub fn node_of_key(&self, tls_key: &Digest) -> Option<&NodeRow> {
        self.node(self.identity.by_tls_key.get(tls_key)?)
    }

    pub fn node_of_server(&self, number: u64) -> Option<&NodeRow> {
        self.node(self.identity.by_server.get(&number)?)
    }

    /// The certificate of a proof key by its digest: its node and its bytes.
    pub fn certificate(&self, id: &Digest) -> Option<(&Digest, &[u8])> {
        match self.identity.rows.get(&IdentityKey::Certificate(*id)) {
            Some(IdentityRow::Certificate(node, bytes)) => Some((node, bytes)),
            _ => None,
        }
    }

    /// Certificates of issuing keys that the state has, lowest digest first: those of the current key, of earlier
    /// ones, and of those before a restore. The first key of a cluster is included once another one has replaced it.
    pub fn issuers(&self) -> impl Iterator<Item = &[u8]> {
        let cluster = self.meta().cluster;
        let range = IdentityKey::Certificate(FIRST)..=IdentityKey::Certificate(LAST);
        self.identity.rows.range(range).filter_map(move |(_, row)| match row {
            IdentityRow::Certificate(of, bytes) if Some(*of) == cluster => Some(bytes.as_slice()),
            _ => None,
        })
    }

    /// Unused join tokens. Some may have expired.
    pub fn join_tokens(&self) -> impl Iterator<Item = &JoinTokenRow> {
        let range = IdentityKey::JoinToken(FIRST)..=IdentityKey::JoinToken(LAST);
        self.identity.rows.range(range).filter_map(|(_, row)| match row {
            IdentityRow::JoinToken(row) => Some(row),
            _ => None,
        })
    }

    /// Tokens of the client API. Some may have expired.
    pub fn tokens(&self) -> impl Iterator<Item = &TokenRow> {
        let range = IdentityKey::Token(FIRST)..=IdentityKey::Token(LAST);
        self.identity.rows.range(range).filter_map(|(_, row)| match row {
            IdentityRow::Token(row) => Some(row),
            _ => None,
        })
    }

    /// The version of a server, if the server has reported it.
    pub fn version_of(&self, node: &Digest) -> Option<&NodeVersion> {
        match self.identity.rows.get(&IdentityKey::Version(*node)) {
            Some(IdentityRow::Version(version)) => Some(version),
            _ => None,
        }
    }

    /// The number of audit records so far.
    pub fn audit_records(&self) -> u64 {
        match self.identity.rows.get(&IdentityKey::Audit) {
            Some(IdentityRow::Audit(row)) => row.records,
            _ => 0,
        }
    }

    pub(crate) fn used_nonces(&self) -> usize {
        self.identity.nonces
    }

    pub(crate) fn certificates_kept(&self) -> usize {
        self.identity.certificates
    }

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

    fn check_authority(&self, row: &AuthorityRow) -> Result<(), String> {
        if self.meta.feature_level < AUTHORITY_LEVEL {
            return Err("the state says of the issuing key what came with a later feature level".to_owned());
        }
        let Some(current) = &row.current else { return Ok(()) };
        let of_cluster = self.certificate(&current.issuer).map(|(of, _)| Some(*of) == self.meta.cluster);
        if of_cluster == Some(true) {
            Ok(())
        } else {
            Err("the current issuing key's certificate is not kept".to_owned())
        }
    }

    fn check_audit(&self, row: &AuditRow) -> Result<(), String> {
        if self.meta.feature_level < AUDIT_LEVEL || row.records > self.meta.log.size() {
            return Err(format!("the state counts {} audit records, which the log cannot have", row.records));
        }
        Ok(())
    }

    fn check_node(&self, row: &NodeRow) -> Result<(), String> {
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

    /// Tokens and nonces that have expired at this time, at most `most`.
    pub(crate) fn expired_identities(&self, wall_ms: u64, most: usize) -> Vec<IdentityKey> {
        let expired = self.identity.expiring.iter().take_while(|(expires, _)| *expires < wall_ms);
        expired.take(most).map(|(_, key)| key.clone()).collect()
    }
}
