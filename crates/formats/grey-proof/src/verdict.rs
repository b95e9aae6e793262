//! Verdicts of re-executions. Each is a leaf of the cluster's log, so the servers sign it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::canonical::CanonicalWriter;
use crate::checkpoint::SignedCheckpoint;
use crate::digest::Digest;
use crate::error::ProofError;
use crate::merkle::{leaf_hash, verify_inclusion};
use crate::signed_claims::Claims;

const VERDICT_TYPE: &str = "urn:grey:log:verdict:v1";

/// The most verdicts of a proof.
pub const MAX_VERDICTS: usize = 256;

/// The result of an attempt, as a verdict has compared it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckedResult {
    /// The task that the attempt's statement names.
    pub task: u64,
    /// Epoch of the attempt.
    pub epoch: u32,
    /// The worker's node.
    pub node: Digest,
    /// The worker's owner, if it has one.
    #[serde(deserialize_with = "Option::deserialize")]
    pub owner: Option<String>,
    /// The hash in the attempt's statement.
    pub result_hash: Digest,
}

impl CheckedResult {
    /// Whether a statement is about this attempt, and has this result.
    pub fn is_of(&self, claims: &Claims<'_>) -> bool {
        (self.task, self.epoch, self.node, self.result_hash)
            == (claims.task_id, claims.attempt_epoch, claims.worker_id, claims.result_hash)
    }

    fn write(&self, members: &mut CanonicalWriter<'_>) -> Result<(), ProofError> {
        members.number("epoch", self.epoch.into())?;
        members.digest("node", &self.node);
        match &self.owner {
            Some(owner) => members.string("owner", owner),
            None => members.null("owner"),
        }
        members.digest("result_hash", &self.result_hash);
        members.number("task", self.task)
    }
}

/// The comparison of a result with its re-executions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VerdictRecord {
    /// The job that computed the result.
    pub job: u64,
    /// `reproduced`, `not-reproducible` or `inconclusive`.
    pub verdict: String,
    /// The result. For a cache hit, it names the attempt that computed it, because no statement names the hit.
    pub result: CheckedResult,
    /// The results of the re-executions.
    pub checks: Vec<CheckedResult>,
    /// The node against which the others agree.
    #[serde(deserialize_with = "Option::deserialize")]
    pub outvoted: Option<Digest>,
}

impl VerdictRecord {
    /// The canonical bytes of its leaf.
    ///
    /// # Errors
    /// When a number is above [`crate::MAX_INTEGER`].
    pub fn encode(&self) -> Result<Vec<u8>, ProofError> {
        let mut out = Vec::with_capacity(640);
        CanonicalWriter::object(&mut out, |record| {
            record.objects("checks", &self.checks, CheckedResult::write)?;
            record.number("job", self.job)?;
            match &self.outvoted {
                Some(node) => record.digest("outvoted", node),
                None => record.null("outvoted"),
            }
            record.nested("result", |members| self.result.write(members))?;
            record.string("type", VERDICT_TYPE);
            record.string("verdict", &self.verdict);
            Ok(())
        })?;
        Ok(out)
    }

    /// Whether it speaks against its results. A verdict that this version does not know might.
    pub fn is_contradiction(&self) -> bool {
        !matches!(self.verdict.as_str(), "reproduced" | "inconclusive")
    }

    /// The results in whose proofs it belongs. A contradiction also concerns the re-executions, or the proof of a wrong
    /// one would pass as that of a cache hit.
    pub fn subjects(&self) -> impl Iterator<Item = &CheckedResult> {
        [&self.result].into_iter().chain(self.checks.iter().filter(|_| self.is_contradiction()))
    }

    fn refusal(&self, claims: &Claims<'_>) -> String {
        let other = self.subjects().find(|other| other.result_hash != claims.result_hash);
        let other =
            other.map(|other| format!(", and t{} had another result", other.task)).unwrap_or_default();
        let vote = match self.outvoted {
            Some(node) if node == claims.worker_id => "; the other workers agree against this one",
            Some(_) => "; the majority agrees with this worker",
            None => "",
        };
        format!("the result is contradicted: its verdict is `{}`{other}{vote}", self.verdict)
    }
}

/// A verdict with its place in the log, under the checkpoint of its proof.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoggedVerdict {
    /// The verdict.
    pub record: VerdictRecord,
    /// Position of its leaf, from 0.
    pub position: u64,
    /// Sibling hashes on the path to the checkpoint's root, from the leaf upwards.
    pub path: Vec<Digest>,
}

pub(crate) fn too_many() -> String {
    format!("a result has more than {MAX_VERDICTS} verdicts")
}

/// Checks that the log has the verdicts, that they are about a statement, and that none contradicts it.
pub(crate) fn check(
    verdicts: &[LoggedVerdict],
    claims: &Claims<'_>,
    checkpoint: &SignedCheckpoint,
) -> Result<(), String> {
    if verdicts.len() > MAX_VERDICTS {
        return Err(too_many());
    }
    if !verdicts.is_sorted_by(|earlier, later| earlier.position < later.position) {
        return Err("a verdict comes twice, or out of order".to_owned());
    }
    for LoggedVerdict { record, position, path } in verdicts {
        let leaf = leaf_hash(&record.encode().map_err(|error| error.to_string())?);
        if !verify_inclusion(&leaf, *position, checkpoint.size, path, &checkpoint.root) {
            return Err(
                "a verdict is not in the cluster's log: it was changed, or its path is wrong".to_owned()
            );
        }
        if !record.subjects().any(|subject| subject.is_of(claims)) {
            return Err(format!("a verdict is about another result, of t{}", record.result.task));
        }
    }
    // The vote follows the first difference, as a verdict of its own.
    let contradictions =
        verdicts.iter().map(|verdict| &verdict.record).filter(|record| record.is_contradiction());
    contradictions
        .min_by_key(|record| record.outvoted.is_none())
        .map_or(Ok(()), |record| Err(record.refusal(claims)))
}

/// The re-executions in which other workers had the result of a proof. They mean nothing unless the proof holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reproductions {
    /// The owners that the verdicts name for the proof's own worker.
    own: Vec<String>,
    /// The re-executions.
    pub checks: Vec<CheckedResult>,
}

impl Reproductions {
    pub(crate) fn of<'a>(verdicts: impl IntoIterator<Item = &'a VerdictRecord>) -> Reproductions {
        let mut found = Reproductions::default();
        for record in verdicts.into_iter().filter(|record| !record.is_contradiction()) {
            let own = &record.result;
            found.own.extend(own.owner.clone());
            let same = record
                .checks
                .iter()
                .filter(|check| check.result_hash == own.result_hash && check.node != own.node);
            found.checks.extend(same.cloned());
        }
        // A verifier keeps millions of these.
        found.own.shrink_to_fit();
        found.checks.shrink_to_fit();
        found
    }

    /// Whether the proof's own worker has an owner.
    pub fn has_owner(&self) -> bool {
        !self.own.is_empty()
    }

    /// The number of owners that are certainly not the result's own, among the re-executions that `counts` accepts. A
    /// worker without an owner can belong to anybody: it adds none, and as the result's worker it takes one away.
    pub fn other_owners(&self, mut counts: impl FnMut(&CheckedResult) -> bool) -> usize {
        let counted = self.checks.iter().filter(|check| counts(check));
        let of_nodes: BTreeMap<Digest, &String> =
            counted.filter_map(|check| Some((check.node, check.owner.as_ref()?))).collect();
        let others: BTreeSet<&String> =
            of_nodes.into_values().filter(|owner| !self.own.contains(owner)).collect();
        others.len().saturating_sub(usize::from(!self.has_owner()))
    }

    /// An estimate of the memory that it takes beside itself.
    pub fn heap_bytes(&self) -> usize {
        let names = self.own.iter().chain(self.checks.iter().filter_map(|check| check.owner.as_ref()));
        size_of_val(self.checks.as_slice())
            + names.map(|name| size_of::<String>() + name.len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(node: u8, owner: &str, hash: u8) -> CheckedResult {
        let owner = (!owner.is_empty()).then(|| owner.to_owned());
        CheckedResult {
            task: node.into(),
            epoch: 1,
            node: Digest([node; 32]),
            owner,
            result_hash: Digest([hash; 32]),
        }
    }

    fn record(verdict: &str, owner: &str, checks: &[(u8, &str, u8)]) -> VerdictRecord {
        let checks = checks.iter().map(|(node, owner, hash)| result(*node, owner, *hash)).collect();
        VerdictRecord {
            job: 7,
            verdict: verdict.to_owned(),
            result: result(1, owner, 9),
            checks,
            outvoted: None,
        }
    }

    #[test]
    fn leaf_of_a_verdict_has_its_published_bytes() {
        let record = VerdictRecord {
            outvoted: Some(Digest([1; 32])),
            ..record("not-reproducible", "a", &[(2, "", 8), (3, "c", 8)])
        };
        let expected = concat!(
            r#"{"checks":[{"epoch":1,"node":"02*","owner":null,"result_hash":"08*","task":2},"#,
            r#"{"epoch":1,"node":"03*","owner":"c","result_hash":"08*","task":3}],"job":7,"outvoted":"01*","#,
            r#""result":{"epoch":1,"node":"01*","owner":"a","result_hash":"09*","task":1},"#,
            r#""type":"urn:grey:log:verdict:v1","verdict":"not-reproducible"}"#
        );
        let whole = |text: String, byte: &str| text.replace(&format!("{byte}*"), &byte.repeat(32));
        let expected = ["01", "02", "03", "08", "09"].into_iter().fold(expected.to_owned(), whole);
        assert_eq!(String::from_utf8(record.encode().unwrap()).unwrap(), expected);
    }

    #[test]
    fn only_distinct_named_owners_other_than_the_results_own_count() {
        let count = |records: &[VerdictRecord]| Reproductions::of(records).other_owners(|_| true);
        let by = |owner: &str, checks: &[(u8, &str, u8)]| record("reproduced", owner, checks);
        assert_eq!(count(&[by("a", &[(2, "b", 9)]), by("a", &[(3, "c", 9)])]), 2);
        assert_eq!(count(&[by("a", &[(2, "b", 9)]), by("a", &[(3, "b", 9)])]), 1, "one owner twice");
        assert_eq!(count(&[by("a", &[(2, "b", 9)]), by("a", &[(2, "c", 9)])]), 1, "one worker under 2 names");
        assert_eq!(count(&[by("a", &[(1, "b", 9), (2, "a", 9), (3, "", 9)])]), 0);
        assert_eq!(count(&[by("", &[(2, "b", 9)])]), 0, "the first worker may belong to b");
        assert_eq!(count(&[by("", &[(2, "b", 9), (3, "c", 9)])]), 1);
        assert_eq!(count(&[record("inconclusive", "a", &[(2, "b", 9), (3, "c", 8)])]), 1);
        assert_eq!(count(&[record("not-reproducible", "a", &[(2, "b", 9), (3, "c", 8)])]), 0);
    }
}
