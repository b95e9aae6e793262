//! The trust policy, and the appraisal of nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::words::TierName;

/// The trust policy of the cluster. Nodes are appraised under it when they join and when they renew their certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrustPolicyStatus {
    /// The policy file, TOML; empty for the default, which accepts any binary and no hardware.
    pub policy: String,
    /// The digest by which appraisals name the policy.
    pub digest: String,
    /// In the response to a change: the kinds of evidence that the new policy accepts and the old one did not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newly_allowed: Option<Vec<String>>,
}

/// Replaces the trust policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrustPolicyChange {
    /// The policy file, TOML, at most 64 KiB. One that sets nothing is refused: `minimum_tier = "software"` asks for
    /// the default.
    pub policy: String,
}

/// The verdict on a node's evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeAppraisalStatus {
    /// The kind of evidence that the node sent: `software`, `tpm`, `sgx` or `tdx`.
    pub claimed: String,
    /// The tier that the evidence gives. `none` when it was refused.
    #[schema(value_type = TierName)]
    pub tier: String,
    /// Whether the tier rests on a root of a laboratory, whose owner can forge evidence.
    pub lab: bool,
    /// Digest of the trust policy.
    pub policy: String,
    /// Verified facts, such as the measurement.
    pub claims: BTreeMap<String, String>,
    /// The reason why evidence was refused or left out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// Time of the appraisal, milliseconds since 1970.
    pub appraised_at_ms: u64,
    /// Time until which the evidence holds, milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until_ms: Option<u64>,
}
