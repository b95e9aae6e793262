//! Proofs of any version.

use serde::{Deserialize, Serialize};

use crate::bundle::{BUNDLE_TYPE_V2, ProofBundle, ProofBundleV2};
use crate::error::ProofError;
use crate::flags::{Flag, USER_FLAG};
use crate::owner::split_tier;
use crate::result::ResultManifest;
use crate::root::{RootFile, pretty};
use crate::signed_claims::{Claims, Statement};
use crate::verdict::{LoggedVerdict, Reproductions};
use crate::verify::{Evidence, Subject, Verification, Verifier, verify_as};

/// A proof of either version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Proof {
    /// [`crate::BUNDLE_TYPE`].
    V1(ProofBundle),
    /// [`BUNDLE_TYPE_V2`].
    V2(ProofBundleV2),
}

impl Proof {
    /// Reads a proof without verifying it.
    ///
    /// # Errors
    /// When the bytes are no proof of a known version.
    pub fn decode(bytes: &[u8]) -> Result<Proof, ProofError> {
        #[derive(Deserialize)]
        struct Kind {
            #[serde(rename = "type")]
            kind: String,
        }
        match serde_json::from_slice(bytes) {
            Ok(Kind { kind }) if kind == BUNDLE_TYPE_V2 => {
                ProofBundle::read(bytes, BUNDLE_TYPE_V2).map(Proof::V2)
            }
            // A part of a file, or several files in one.
            Err(error) if error.is_eof() || error.is_syntax() => {
                Err(ProofError::Unreadable { expected: "a proof", reason: error.to_string() })
            }
            // Other errors have their place in the message of version 1.
            _ => ProofBundle::decode(bytes).map(Proof::V1),
        }
    }

    /// The proof's text.
    pub fn encode(&self) -> Vec<u8> {
        pretty(self)
    }

    /// The claims of the statement.
    pub fn claims(&self) -> Claims<'_> {
        match self {
            Proof::V1(proof) => proof.statement.claims(&proof.result),
            Proof::V2(proof) => proof.statement.claims(&proof.result),
        }
    }

    fn executor_and_flags(&self) -> impl Iterator<Item = &str> {
        match self {
            Proof::V1(proof) => proof.statement.executor.split('+'),
            Proof::V2(proof) => proof.statement.context.executor.split('+'),
        }
    }

    /// The name of the executor, without flags.
    pub fn executor(&self) -> &str {
        self.executor_and_flags().next().unwrap_or_default()
    }

    /// The names of the statement's flags, also of those that this version does not know.
    pub fn flags(&self) -> impl Iterator<Item = &str> {
        self.executor_and_flags().skip(1)
    }

    /// Whether the statement has a flag.
    pub fn has(&self, flag: Flag) -> bool {
        self.flags().any(|name| name == flag.name())
    }

    /// The name and the id of the Unix user as whom the attempt ran, as in `ada:1500`, if its submitter was mapped to one.
    pub fn user(&self) -> Option<&str> {
        self.flags().find_map(|flag| flag.strip_prefix(USER_FLAG))
    }

    /// The worker's trust tier, without its owner.
    pub fn tier(&self) -> &str {
        split_tier(self.claims().tier).0
    }

    /// The worker's owner, if its certificate names one.
    pub fn owner(&self) -> Option<&str> {
        split_tier(self.claims().tier).1
    }

    /// The isolation level that the worker enforced.
    pub fn isolation(&self) -> &str {
        match self {
            Proof::V1(proof) => &proof.statement.sandbox_level,
            Proof::V2(proof) => &proof.statement.context.sandbox_level,
        }
    }

    /// The statement as it stands in the proof.
    pub fn statement_json(&self) -> serde_json::Value {
        let json = match self {
            Proof::V1(proof) => serde_json::to_value(&proof.statement),
            Proof::V2(proof) => serde_json::to_value(&proof.statement),
        };
        // Every statement that was read can be written.
        json.unwrap_or_default()
    }

    /// The result that the statement covers.
    pub fn result(&self) -> &ResultManifest {
        match self {
            Proof::V1(proof) => &proof.result,
            Proof::V2(proof) => &proof.result,
        }
    }

    /// The verdicts about the result, as far as the proof's author shows them.
    pub fn verdicts(&self) -> &[LoggedVerdict] {
        match self {
            Proof::V1(proof) => &proof.verdicts,
            Proof::V2(proof) => &proof.verdicts,
        }
    }

    /// Replaces the verdicts. Their paths must lead to the proof's checkpoint.
    #[must_use]
    pub fn with_verdicts(self, verdicts: Vec<LoggedVerdict>) -> Proof {
        match self {
            Proof::V1(proof) => Proof::V1(ProofBundle { verdicts, ..proof }),
            Proof::V2(proof) => Proof::V2(ProofBundle { verdicts, ..proof }),
        }
    }

    /// The re-executions that its verdicts show to have had the same result.
    pub fn reproductions(&self) -> Reproductions {
        Reproductions::of(self.verdicts().iter().map(|verdict| &verdict.record))
    }

    /// The place of the statement: the position of its report in the cluster's log, and its leaf there.
    pub fn place(&self) -> (u64, u32) {
        match self {
            Proof::V1(proof) => (proof.log.position, proof.leaf.index),
            Proof::V2(proof) => (proof.log.position, proof.leaf.index),
        }
    }

    /// Whether the cluster has refused the result, as it does after a cancel.
    pub fn is_refused(&self) -> bool {
        match self {
            Proof::V1(proof) => proof.log.entry.refused.contains(&proof.leaf.index),
            Proof::V2(proof) => proof.log.entry.refused.contains(&proof.leaf.index),
        }
    }

    /// Checks that a worker has signed the attempt's usage, and that the cluster's log has it. Unlike
    /// [`Proof::verify`], it also holds for a result that the cluster has refused.
    pub fn verify_usage(&self, root: &RootFile, evidence: &Evidence) -> Verification {
        match self {
            Proof::V1(proof) => verify_as(proof, &mut Verifier::new(root), evidence, Subject::Usage),
            Proof::V2(proof) => verify_as(proof, &mut Verifier::new(root), evidence, Subject::Usage),
        }
    }

    /// Checks the proof as [`crate::verify`] does.
    pub fn verify(&self, root: &RootFile, evidence: &Evidence) -> Verification {
        self.verify_with(&mut Verifier::new(root), evidence)
    }

    /// Like [`Proof::verify`], for one of many proofs.
    pub fn verify_with(&self, verifier: &mut Verifier<'_>, evidence: &Evidence) -> Verification {
        match self {
            Proof::V1(proof) => verify_as(proof, verifier, evidence, Subject::Result),
            Proof::V2(proof) => verify_as(proof, verifier, evidence, Subject::Result),
        }
    }
}
