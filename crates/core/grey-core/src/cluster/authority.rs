//! The current issuing key, which signs the cluster's certificates. Servers store the key itself. The state stores the
//! digest of its certificate, so that every server knows which key is current, and the certificates of all issuing
//! keys, because proofs rest on them.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, limits};
use crate::state::{ClusterKey, ClusterRow, FIRST, LAST, State, Stop, Transaction, check_expiry};

/// The current issuing key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurrentIssuer {
    /// The digest of its certificate for proofs.
    pub issuer: Digest,
    pub serial: u64,
    /// The expiry of the key, milliseconds since 1970.
    pub not_after_wall_ms: u64,
    /// The time at which the key became current, milliseconds since 1970.
    pub since_wall_ms: u64,
}

/// State of the issuing key. The row exists once a key was replaced or a server left.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityRow {
    /// The current key. Unset while the key from the founding or the restore is current.
    pub current: Option<CurrentIssuer>,
    /// Servers that left or were blocked since the key became current. Each of them knows the key.
    pub servers_left: u64,
}

/// Replaces the issuing key. The proposing server has checked that the root key certified the new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetIssuingAuthority {
    /// The key that is replaced, as [`CurrentIssuer::issuer`]. Unset while the state names none.
    pub follows: Option<Digest>,
    /// The certificate of the replaced key with its digest, if the proposing server has it. Proofs rest on it.
    pub previous: Option<(Digest, Vec<u8>)>,
    /// The new key's certificate for proofs, with its digest.
    pub issuer: (Digest, Vec<u8>),
    /// The serial number of that certificate. It is higher than that of the replaced key.
    pub serial: u64,
    /// The expiry of the new key, milliseconds since 1970.
    pub not_after_wall_ms: u64,
    /// Wall clock, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Audited for SetIssuingAuthority {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("cluster.issuing-key")
            .with("serial", self.serial)
            .with_expiry(self.not_after_wall_ms)
    }
}

impl State {
    pub fn issuing_authority(&self) -> Option<&AuthorityRow> {
        match self.cluster.get(&ClusterKey::Authority) {
            Some(ClusterRow::Authority(row)) => Some(row),
            _ => None,
        }
    }

    /// Certificates of issuing keys that the state has, lowest digest first: those of the current key, of earlier
    /// ones, and of those before a restore. The first key of a cluster is included once another one has replaced it.
    pub fn issuers(&self) -> impl Iterator<Item = &[u8]> {
        let cluster = self.meta().cluster;
        let range = ClusterKey::Certificate(FIRST)..=ClusterKey::Certificate(LAST);
        self.cluster.range(range).filter_map(move |(_, row)| match row {
            ClusterRow::Certificate(of, bytes) if Some(*of) == cluster => Some(bytes.as_slice()),
            _ => None,
        })
    }

    pub(crate) fn check_authority(&self, row: &AuthorityRow) -> Result<(), String> {
        if self.old_rules().lacks_authority() {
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
}

fn not_followed<T>(why: &str) -> Result<T, Stop> {
    Err(Rejection::NotAdmitted(format!("the issuing key is refused: {why}")).into())
}

impl Transaction<'_> {
    pub(crate) fn set_issuing_authority(&mut self, body: SetIssuingAuthority) -> Result<Answer, Stop> {
        if self.rows.base.nodes().next().is_none() {
            return not_followed("a local cluster has no issuing key");
        }
        let current = self.authority_row().current;
        if current.as_ref().map(|current| current.issuer) != body.follows {
            return not_followed("another issuing key took effect in the meantime");
        }
        if current.is_some_and(|current| body.serial <= current.serial) {
            return not_followed("its serial number is not higher than that of the current one");
        }
        check_expiry("not_after", body.not_after_wall_ms, body.wall_ms, limits::AUTHORITY_MS)?;
        let cluster = self.rows.meta.cluster.unwrap_or_default();
        if let Some((id, bytes)) = body.previous {
            self.keep_certificate(cluster, id, bytes)?;
        }
        let (issuer, bytes) = body.issuer;
        if self.rows.cluster.get(&ClusterKey::Certificate(issuer)).is_some() {
            return not_followed("its certificate is already known");
        }
        self.keep_certificate(cluster, issuer, bytes)?;
        let (serial, not_after_wall_ms, since_wall_ms) = (body.serial, body.not_after_wall_ms, body.wall_ms);
        let current = Some(CurrentIssuer { issuer, serial, not_after_wall_ms, since_wall_ms });
        self.keep_authority(AuthorityRow { current, servers_left: 0 });
        Ok(Answer::Identity)
    }

    /// Counts servers that leave or are blocked, because they know the current issuing key. The count starts with
    /// level 4, which introduced its row.
    pub(crate) fn servers_left(&mut self, servers: usize) {
        if servers == 0 || self.old_rules().lacks_authority() {
            return;
        }
        let mut row = self.authority_row();
        row.servers_left = row.servers_left.saturating_add(servers as u64);
        self.keep_authority(row);
    }

    fn authority_row(&self) -> AuthorityRow {
        match self.rows.cluster.get(&ClusterKey::Authority) {
            Some(ClusterRow::Authority(row)) => row.clone(),
            _ => AuthorityRow::default(),
        }
    }

    fn keep_authority(&mut self, row: AuthorityRow) {
        self.rows.cluster.insert(ClusterKey::Authority, ClusterRow::Authority(row));
    }
}
