//! The proof of one execution as a file. It has everything that a verifier needs except the root.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::envelope::{Envelope, base64_bytes};
use crate::error::ProofError;
use crate::json::from_json;
use crate::report::{LogEntry, ReportHeader};
use crate::result::ResultManifest;
use crate::root::pretty;
use crate::salts::Salt;
use crate::statement::ExecutionStatement;
use crate::statement_v2::ExecutionStatementV2;
use crate::verdict::LoggedVerdict;

/// The type of a proof file.
pub const BUNDLE_TYPE: &str = "urn:grey:proof:v1";
/// The type of a proof file with a statement of version 2.
pub const BUNDLE_TYPE_V2: &str = "urn:grey:proof:v2";
/// The most bytes that a proof may have: one with the most files of the longest paths is far smaller.
pub const MAX_BUNDLE_BYTES: usize = 16 * 1024 * 1024;

/// Position of the statement in its report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BundledLeaf<T = Digest> {
    /// Number of the leaf.
    pub index: u32,
    /// The salt that is hashed before the statement.
    pub salt: T,
    /// Sibling hashes on the path to the report's root, from the leaf upwards.
    pub path: Vec<Digest>,
}

/// Position of the report in the cluster's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BundledLog {
    /// The log's entry.
    pub entry: LogEntry,
    /// Position of the entry, from 0.
    pub position: u64,
    /// Sibling hashes on the path to the checkpoint's root, from the leaf upwards.
    pub path: Vec<Digest>,
    /// The signed note over the log's size and root.
    pub checkpoint: String,
    /// Certificates of the servers that signed it.
    pub servers: Vec<Envelope>,
}

/// A proof. Its versions differ in the statement `S` and the type `T` of the leaf's salt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProofBundle<S = ExecutionStatement, T = Digest> {
    /// [`BUNDLE_TYPE`] or [`BUNDLE_TYPE_V2`].
    #[serde(rename = "type")]
    pub kind: String,
    /// The worker's statement.
    pub statement: S,
    /// The result that the statement's result hash covers.
    pub result: ResultManifest,
    /// Position of the statement in the report.
    pub leaf: BundledLeaf<T>,
    /// The header that the worker signed.
    pub report: ReportHeader,
    /// The worker's signature over the header.
    #[serde(with = "base64_bytes")]
    pub signature: Vec<u8>,
    /// The worker's certificate.
    pub certificate: Envelope,
    /// Certificates of the issuers that signed certificates of this proof, if the root did not sign them itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<Envelope>,
    /// The receipt: the report's position in the cluster's log.
    pub log: BundledLog,
    /// Verdicts about the result, in the order of the log. Released verifiers refuse this member, so the file of a single
    /// proof has only contradictions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verdicts: Vec<LoggedVerdict>,
}

/// A proof with a statement of version 2.
pub type ProofBundleV2 = ProofBundle<ExecutionStatementV2, Salt>;

impl ProofBundle {
    /// Reads a proof of version 1 without verifying it.
    pub fn decode(bytes: &[u8]) -> Result<ProofBundle, ProofError> {
        ProofBundle::read(bytes, BUNDLE_TYPE)
    }
}

impl<S: Serialize + DeserializeOwned, T: Serialize + DeserializeOwned> ProofBundle<S, T> {
    pub(crate) fn read(bytes: &[u8], kind: &str) -> Result<ProofBundle<S, T>, ProofError> {
        let unreadable = |reason: String| ProofError::Unreadable { expected: "a proof", reason };
        if bytes.len() > MAX_BUNDLE_BYTES {
            return Err(unreadable(format!("it has {} bytes; the limit is {MAX_BUNDLE_BYTES}", bytes.len())));
        }
        let bundle: ProofBundle<S, T> = from_json(bytes).map_err(|error| unreadable(error.to_string()))?;
        if bundle.kind != kind {
            return Err(unreadable(format!("its type is not {kind}")));
        }
        Ok(bundle)
    }

    /// The proof's text.
    pub fn encode(&self) -> Vec<u8> {
        pretty(self)
    }
}
