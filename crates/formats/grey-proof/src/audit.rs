//! Audit records: changes of the cluster and refused requests, as leaves of the cluster's log.

use serde::{Deserialize, Serialize};

use crate::canonical::{CanonicalWriter, parse_rfc3339, rfc3339};
use crate::error::ProofError;
use crate::{Digest, leaf_hash};

const AUDIT_TYPE: &str = "urn:grey:log:audit:v1";

/// A change that took effect, or refused requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AuditOutcome {
    /// The change took effect.
    Applied,
    /// The cluster refused the requests.
    Refused,
}

impl AuditOutcome {
    /// The name in records and listings.
    pub fn name(&self) -> &'static str {
        match self {
            AuditOutcome::Applied => "applied",
            AuditOutcome::Refused => "refused",
        }
    }
}

/// One record of the audit log. Its canonical bytes are a leaf of the cluster's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditRecord {
    /// The action, such as `tenant.create`; for refusals, the method and the path of the last request.
    pub action: String,
    /// The name of the actor: of a token or a node, `owner` for the owner of a local cluster, or `cluster`.
    pub actor: String,
    /// The new values of a change, or the error code of refused requests.
    pub change: String,
    /// The number of refused requests; 1 for a change.
    pub count: u64,
    /// Index of the log entry that committed it.
    pub index: u64,
    /// The number of the record, from 1 without gaps.
    pub number: u64,
    /// The address of the client; empty for the cluster's own changes.
    pub origin: String,
    /// Whether it took effect.
    pub outcome: AuditOutcome,
    /// The id of the request; empty for the cluster's own changes.
    pub request: String,
    /// The role of the actor; empty without one.
    pub role: String,
    /// The tenant, node or token that it is about.
    pub target: String,
    /// The name of the tenant that it is about, or to which the actor belongs; empty without one.
    pub tenant: String,
    /// Term of the log entry that committed it.
    pub term: u64,
    /// The wall clock of the server that received the request, in the format of [`crate::utc`].
    pub time: String,
    /// Always `urn:grey:log:audit:v1`.
    #[serde(rename = "type")]
    pub kind: String,
}

impl AuditRecord {
    /// An empty record of a change at this time, milliseconds since 1970.
    ///
    /// # Errors
    /// When the time is after the year 9999.
    pub fn at(unix_ms: u64) -> Result<AuditRecord, ProofError> {
        Ok(AuditRecord {
            action: String::new(),
            actor: String::new(),
            change: String::new(),
            count: 1,
            index: 0,
            number: 0,
            origin: String::new(),
            outcome: AuditOutcome::Applied,
            request: String::new(),
            role: String::new(),
            target: String::new(),
            tenant: String::new(),
            term: 0,
            time: rfc3339("time", unix_ms)?,
            kind: AUDIT_TYPE.to_owned(),
        })
    }

    /// The record's time, milliseconds since 1970. `None` if it is not in the format of [`crate::utc`].
    pub fn time_ms(&self) -> Option<u64> {
        parse_rfc3339(&self.time)
    }

    /// The leaf's canonical bytes, version 1.
    ///
    /// # Errors
    /// When a number is above [`crate::MAX_INTEGER`], or the record has another type.
    pub fn encode_v1(&self) -> Result<Vec<u8>, ProofError> {
        if self.kind != AUDIT_TYPE {
            return Err(ProofError::Unreadable {
                expected: AUDIT_TYPE,
                reason: "it has another type".to_owned(),
            });
        }
        let mut out = Vec::with_capacity(512);
        CanonicalWriter::object(&mut out, |record| {
            record.string("action", &self.action);
            record.string("actor", &self.actor);
            record.string("change", &self.change);
            record.number("count", self.count)?;
            record.number("index", self.index)?;
            record.number("number", self.number)?;
            record.string("origin", &self.origin);
            record.string("outcome", self.outcome.name());
            record.string("request", &self.request);
            record.string("role", &self.role);
            record.string("target", &self.target);
            record.string("tenant", &self.tenant);
            record.number("term", self.term)?;
            record.string("time", &self.time);
            record.string("type", AUDIT_TYPE);
            Ok(())
        })?;
        Ok(out)
    }

    /// The record's leaf in the cluster's log.
    ///
    /// # Errors
    /// As [`AuditRecord::encode_v1`].
    pub fn leaf(&self) -> Result<Digest, ProofError> {
        Ok(leaf_hash(&self.encode_v1()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_record_matches_published_bytes_and_round_trips() {
        let record = AuditRecord {
            action: "tenant.create".to_owned(),
            actor: "alice".to_owned(),
            change: "weight 1".to_owned(),
            index: 7,
            number: 1,
            origin: "192.0.2.1".to_owned(),
            request: "r1".to_owned(),
            role: "operator".to_owned(),
            target: "tenant \"a\"".to_owned(),
            tenant: "a".to_owned(),
            term: 2,
            ..AuditRecord::at(1_700_000_000_000).unwrap()
        };
        let bytes = record.encode_v1().unwrap();
        let expected = "{\"action\":\"tenant.create\",\"actor\":\"alice\",\"change\":\"weight 1\",\"count\":1,\
            \"index\":7,\"number\":1,\"origin\":\"192.0.2.1\",\"outcome\":\"applied\",\"request\":\"r1\",\
            \"role\":\"operator\",\"target\":\"tenant \\\"a\\\"\",\"tenant\":\"a\",\"term\":2,\
            \"time\":\"2023-11-14T22:13:20.000Z\",\"type\":\"urn:grey:log:audit:v1\"}";
        assert_eq!(String::from_utf8(bytes.clone()).unwrap(), expected);
        assert_eq!(serde_json::from_slice::<AuditRecord>(&bytes).unwrap(), record);
        assert_eq!(record.time_ms(), Some(1_700_000_000_000));
        let other = AuditRecord { kind: "urn:grey:log:report:v1".to_owned(), ..record };
        assert!(other.encode_v1().is_err(), "an audit record cannot stand for a report");
    }
}
