//! The verdict on a node's evidence.

use grey_core::Tier;
use serde::{Deserialize, Serialize};

/// The kind of root that the evidence rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RootClass {
    /// A manufacturer's root.
    Vendor,
    /// A root of the policy's `lab` section. Its owner can sign any evidence.
    Lab,
}

/// Evidence of hardware that was verified under a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    pub tier: Tier,
    pub root: RootClass,
    /// Facts for people, such as `("TCB level", "up-to-date")`.
    pub claims: Vec<(&'static str, String)>,
    /// The time from which the evidence must be appraised again, in seconds since 1970.
    pub valid_until_s: Option<u64>,
}

/// The verdict on all evidence of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appraisal {
    pub tier: Tier,
    /// The kind of evidence that the node sent: `software`, `tpm`, `sgx` or `tdx`.
    pub claimed: &'static str,
    pub verified: Option<Verified>,
    /// The reason why evidence was left out, for people.
    pub note: Option<String>,
}
