//! Exports of the audit log, and their offline check.
//!
//! An export is a file of JSON lines. A checkpoint line precedes the records that it covers. Each record line has the
//! path from its leaf to the root of that checkpoint.

use serde::{Deserialize, Serialize};

use crate::audit::AuditRecord;
use crate::checkpoint::SignedCheckpoint;
use crate::digest::Digest;
use crate::envelope::Envelope;
use crate::json::from_json;
use crate::merkle::verify_inclusion;
use crate::root::RootFile;
use crate::verify::{enough_signers, issuers, signers};

/// The type of a checkpoint line.
pub const AUDIT_EXPORT_TYPE: &str = "urn:grey:audit-export:v1";

/// A signed checkpoint of the cluster's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditCheckpoint {
    /// [`AUDIT_EXPORT_TYPE`].
    #[serde(rename = "type")]
    pub kind: String,
    /// The signed note over the log's size and root.
    pub checkpoint: String,
    /// Certificates of the servers that signed it.
    pub servers: Vec<Envelope>,
    /// Certificates of the issuing keys behind them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<Envelope>,
}

/// A record with its place in the cluster's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditLine {
    /// Position of its leaf, from 0.
    pub position: u64,
    /// Sibling hashes on the path to the checkpoint's root, from the leaf upwards.
    pub path: Vec<Digest>,
    /// The record.
    pub record: AuditRecord,
}

/// The result of a check so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct AuditSummary {
    /// Number of verified records.
    pub records: u64,
    /// Number of the first record; 0 without records.
    pub first: u64,
    /// Number of the last record; 0 without records.
    pub last: u64,
    /// The lowest number of servers that signed a checkpoint.
    pub signatures: u64,
}

/// Checks the lines of an export one after another, so that its size does not matter.
#[derive(Debug)]
pub struct AuditVerifier<'a> {
    root: &'a RootFile,
    checkpoint: Option<SignedCheckpoint>,
    summary: AuditSummary,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Line {
    Checkpoint(AuditCheckpoint),
    Record(Box<AuditLine>),
}

impl<'a> AuditVerifier<'a> {
    /// Begins a check against the verifier's own root.
    pub fn new(root: &'a RootFile) -> AuditVerifier<'a> {
        AuditVerifier { root, checkpoint: None, summary: AuditSummary::default() }
    }

    /// Checks the next line.
    ///
    /// # Errors
    /// The reason why the line does not hold.
    pub fn line(&mut self, line: &str) -> Result<(), String> {
        match from_json(line.as_bytes()) {
            Ok(Line::Checkpoint(found)) => self.checkpoint(&found),
            Ok(Line::Record(found)) => self.record(&found),
            Err(_) => Err("it is neither a checkpoint nor an audit record".to_owned()),
        }
    }

    fn checkpoint(&mut self, found: &AuditCheckpoint) -> Result<(), String> {
        if found.kind != AUDIT_EXPORT_TYPE {
            return Err(format!("its type is `{}`; expected `{AUDIT_EXPORT_TYPE}`", found.kind));
        }
        let keys = self.root.verifying_keys().map_err(|error| error.to_string())?;
        let checkpoint = SignedCheckpoint::decode(&found.checkpoint).map_err(|error| error.to_string())?;
        // With another cluster's root, the check of the issuers would report a missing signature.
        if checkpoint.cluster != self.root.cluster {
            return Err("the export belongs to another cluster than the root".to_owned());
        }
        issuers(&found.issuers, self.root, &keys).1?;
        let signed = signers((&found.servers, &found.issuers), self.root, &keys, &checkpoint)?;
        enough_signers(&signed, self.root)?;
        let before = if self.checkpoint.is_some() { self.summary.signatures } else { u64::MAX };
        self.summary.signatures = before.min(signed.len() as u64);
        self.checkpoint = Some(checkpoint);
        Ok(())
    }

    fn record(&mut self, found: &AuditLine) -> Result<(), String> {
        let checkpoint = self.checkpoint.as_ref().ok_or("no checkpoint precedes the record")?;
        let number = found.record.number;
        let leaf = found.record.leaf().map_err(|error| error.to_string())?;
        if !verify_inclusion(&leaf, found.position, checkpoint.size, &found.path, &checkpoint.root) {
            return Err(format!(
                "record {number} is not in the cluster's log: it was changed, or its path is wrong"
            ));
        }
        if self.summary.records > 0 && self.summary.last.checked_add(1) != Some(number) {
            return Err(format!(
                "record {number} follows record {}: records are missing or out of order",
                self.summary.last
            ));
        }
        if self.summary.records == 0 {
            self.summary.first = number;
        }
        self.summary.records += 1;
        self.summary.last = number;
        Ok(())
    }

    /// The result of the lines so far.
    pub fn summary(&self) -> &AuditSummary {
        &self.summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Certificate, LogTree, Role, RootClass, SigningKey, leaf_hash, log_inclusion_path};

    fn record(number: u64) -> AuditRecord {
        let record = AuditRecord::at(1_700_000_000_000).unwrap();
        AuditRecord { number, index: number, action: "tenant.create".to_owned(), ..record }
    }

    /// An export of 3 records, between which the log has other leaves.
    fn export() -> (RootFile, Vec<String>) {
        let (root_key, server) = (SigningKey::from_seed([1; 32]), SigningKey::from_seed([2; 32]));
        let root = RootFile::new(RootClass::Lab, &root_key.verifying_key(), 1);
        let (mut tree, mut stored, mut positions) = (LogTree::default(), Vec::new(), Vec::new());
        for number in 1..=3 {
            stored.extend(tree.append(leaf_hash(b"a report")));
            positions.push(tree.size());
            stored.extend(tree.append(record(number).leaf().unwrap()));
        }
        let mut checkpoint = SignedCheckpoint::new(root.cluster, tree.size(), tree.root());
        checkpoint.sign(&server);
        let key = server.verifying_key();
        let certificate = Certificate {
            cluster: root.cluster,
            node_id: key.id(),
            public_key: key,
            role: Role::Server,
            serial: 1,
            tier: "software".to_owned(),
            not_before_ms: 0,
            not_after_ms: 1,
        };
        let header = AuditCheckpoint {
            kind: AUDIT_EXPORT_TYPE.to_owned(),
            checkpoint: checkpoint.encode(),
            servers: vec![certificate.sign(&root_key).unwrap()],
            issuers: Vec::new(),
        };
        let mut lines = vec![serde_json::to_string(&header).unwrap()];
        for (number, position) in (1..).zip(positions) {
            let path = log_inclusion_path(position, tree.size(), |hash| {
                stored.get(hash as usize).copied().ok_or("missing")
            });
            let line = AuditLine { position, path: path.unwrap().unwrap(), record: record(number) };
            lines.push(serde_json::to_string(&line).unwrap());
        }
        (root, lines)
    }

    fn check(root: &RootFile, lines: &[String]) -> Result<AuditSummary, String> {
        let mut verifier = AuditVerifier::new(root);
        lines.iter().try_for_each(|line| verifier.line(line))?;
        Ok(verifier.summary().clone())
    }

    #[test]
    fn export_verifies_and_every_change_of_it_is_found() {
        let (root, lines) = export();
        let summary = AuditSummary { records: 3, first: 1, last: 3, signatures: 1 };
        assert_eq!(check(&root, &lines), Ok(summary.clone()));
        // Another export may follow in the same file, if its records do.
        let rest = [&lines[..3], &lines[..1], &lines[3..]].concat();
        assert_eq!(check(&root, &rest), Ok(summary));
        let refused = |lines: &[String], reason: &str| {
            let refusal = check(&root, lines).unwrap_err();
            assert!(refusal.contains(reason), "{refusal}");
        };
        refused(&lines[1..], "no checkpoint");
        refused(&[lines[0].clone(), lines[1].clone(), lines[3].clone()], "missing");
        let changed = lines.iter().map(|line| line.replace("tenant.create", "tenant.delete"));
        refused(&changed.collect::<Vec<_>>(), "not in the cluster's log");
        refused(&["{}".to_owned()], "neither");
        let other = RootFile::new(RootClass::Lab, &SigningKey::from_seed([9; 32]).verifying_key(), 1);
        assert!(check(&other, &lines).unwrap_err().contains("another cluster than the root"));
        let strict = RootFile { checkpoint_signatures: 2, ..root.clone() };
        assert!(check(&strict, &lines).unwrap_err().contains("are required"));
    }
}
