//! Proofs of execution: digests, Merkle trees, canonical statements, keys and signatures.
//!
//! This crate depends on no other crate of Grey than its hashing. Its encodings are published: golden tests fix their bytes, and a
//! change becomes a new version beside the old one.
#![warn(missing_docs)]

mod audit;
mod audit_export;
mod bill;
mod blob_reference;
mod bundle;
mod canonical;
mod certificate;
mod checkpoint;
mod digest;
mod envelope;
mod error;
mod flags;
mod json;
mod keys;
mod leaves_v2;
mod log_tree;
mod merkle;
mod owner;
mod proof;
pub mod provenance;
mod report;
mod result;
mod root;
mod salts;
mod shared_parts;
mod signed_claims;
mod statement;
mod statement_encoder;
mod statement_v2;
mod verdict;
mod verify;

pub use audit::{AuditOutcome, AuditRecord};
pub use audit_export::{AUDIT_EXPORT_TYPE, AuditCheckpoint, AuditLine, AuditSummary, AuditVerifier};
pub use bill::{
    Amounts, AttemptUsage, BILL_TYPE, BillEntry, BillHeader, BillReader, BillWriter, Ending, PriceList,
    Priced, Reservation, StorageDay, UnknownPrice, UsageSum,
};
pub use blob_reference::BlobReference;
pub use bundle::{
    BUNDLE_TYPE, BUNDLE_TYPE_V2, BundledLeaf, BundledLog, MAX_BUNDLE_BYTES, ProofBundle, ProofBundleV2,
};
pub use canonical::{MAX_INTEGER, utc, utc_ms};
pub use certificate::{CERTIFICATE_PAYLOAD_TYPE, Certificate, MAX_ISSUERS, Role};
pub use checkpoint::SignedCheckpoint;
pub use digest::{Digest, DigestBuilder, StreamDigest};
pub use envelope::{Envelope, EnvelopeSignature, pre_authentication_encoding};
pub use error::ProofError;
pub use flags::{Flag, USER_FLAG};
pub use keys::{SigningKey, VerifyingKey, derive_seed};
pub use leaves_v2::AttemptLeaves;
pub use log_tree::{LogTree, log_inclusion_path, log_root, stored_hash_count, stored_hash_index};
pub use merkle::{
    MerkleTree, StatementLeaves, inclusion_path, leaf_hash, leaf_salt, merkle_root, node_hash,
    statement_leaf, verify_inclusion,
};
pub use owner::{split_tier, tier_with_owner};
pub use proof::Proof;
pub use report::{LogEntry, REPORT_PAYLOAD_TYPE, ReportHeader, report_digest};
pub use result::{DIRECTORY_MARK, ExecInputs, ResultFile, ResultManifest, exec_key};
pub use root::{ROOT_TYPE, RootClass, RootFile, RootKey};
pub use salts::{LeafSalts, Salt, seal_exec_key};
pub use signed_claims::{Claims, ExecutionEvidence, Statement};
pub use statement::{ExecutionStatement, PREDICATE_TYPE};
pub use statement_encoder::StatementEncoder;
pub use statement_v2::{AttemptStatement, ExecutionContext, ExecutionStatementV2, PREDICATE_TYPE_V2};
pub use verdict::{CheckedResult, LoggedVerdict, MAX_VERDICTS, Reproductions, VerdictRecord};
pub use verify::{Check, Evidence, EvidenceFile, Uncompared, Verification, Verifier, verify};
