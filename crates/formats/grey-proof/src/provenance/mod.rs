//! Provenance: the program and the inputs of an attempt, as version 3 of the statement covers them, and the bundle that
//! discloses them for a whole job.

mod file;
mod manifest;
mod slsa;
mod statement;

pub use file::{
    BundleEntry, BundleHeader, BundleReader, BundleWriter, BundledTask, DisclosedInputs, ListedEntry,
    ListedKind, Listing, PROVENANCE_TYPE, Source,
};
pub use manifest::{
    GivenInputs, Input, InputKind, Item, MAX_LISTED_INPUTS, ManifestDigests, Program, attempt_inputs_digest,
    inputs_digest,
};
pub use slsa::{MAX_SIGSTORE_SUBJECTS, Provenance, export_key_pem, sigstore_bundle};
pub use statement::{ExecutionStatementV3, ManifestSalts, PREDICATE_TYPE_V3, SealedManifest};
