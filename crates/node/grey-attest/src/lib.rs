//! Evidence of a node's hardware and software, and its appraisal under the cluster's trust policy.
//!
//! Verification is sans-IO: evidence, policy and time in, a verdict out. Only the modules that collect evidence read
//! devices of this machine.

mod appraisal;
mod appraise;
mod dcap;
mod evidence;
mod exchange;
mod hex_digest;
mod policy;
mod policy_change;
mod refusal;

pub use appraisal::{Appraisal, RootClass, Verified};
pub use appraise::Claims;
pub use dcap::{CollectError, DcapSources, collect_dcap, kind_of, read_collateral, verify_dcap};
pub use evidence::{DcapEvidence, EVIDENCE_BYTES, PlatformEvidence, TpmEvidence};
pub use exchange::{PlatformChallenge, PlatformOffer, decode_platform, encode_platform};
pub use hex_digest::HexDigest;
pub use policy::{
    LabPolicy, POLICY_BYTES, PolicyError, SgxPolicy, SoftwarePolicy, TcbLevel, TcbPolicy, TdxPolicy,
    TpmPolicy, TrustPolicy,
};
pub use refusal::Refusal;

pub mod tpm;
