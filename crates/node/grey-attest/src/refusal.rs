//! Reasons to refuse evidence.

/// The reason why evidence is refused. [`Refusal::code`] names it in errors, logs and tests.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the evidence is larger than {limit} bytes")]
    TooLarge { limit: usize },
    #[error("the evidence cannot be read: {0}")]
    Malformed(String),
    #[error("the evidence answers another challenge, node or connection")]
    NotBound,
    #[error("the {kind} measurement {found} is not in the trust policy")]
    Measurement { kind: &'static str, found: String },
    #[error("the enclave's signer {0} is not in the trust policy")]
    Signer(String),
    #[error("the enclave's signer is allowed, and its product number {0} is not in the trust policy")]
    Product(u16),
    #[error("the enclave's security version is {found}, and the trust policy requires at least {minimum}")]
    SecurityVersion { found: u16, minimum: u16 },
    #[error("the {0} runs in debug mode, in which its memory can be read")]
    Debug(&'static str),
    #[error("the trust domain's attributes are unsafe: {0}")]
    Attributes(String),
    #[error("the platform's TCB level is {found}, and the trust policy does not tolerate it: {detail}")]
    TcbLevel { found: String, detail: String },
    #[error("a key or certificate of the platform is revoked")]
    Revoked,
    #[error("the collateral is outdated: {0}. Fetch it again from Intel or your cache")]
    CollateralTime(String),
    #[error("the collateral is not valid yet: {0}. Check the clocks of the servers")]
    CollateralFuture(String),
    #[error("a certificate of the endorsement key {0}")]
    EndorsementTime(String),
    #[error(
        "the collateral has evaluation number {found}, and the trust policy requires at least {minimum}. Fetch it again \
         from Intel or your cache"
    )]
    CollateralReplaced { found: u32, minimum: u32 },
    #[error("the collateral does not belong to this evidence: {0}")]
    Collateral(String),
    #[error("no root of the trust policy signed the evidence")]
    UnknownRoot,
    #[error("the signature does not match: {0}")]
    Signature(String),
    #[error("the attestation key is not a restricted signing key, so it can sign invented quotes")]
    UnrestrictedKey,
    #[error("the attestation key does not belong to this security module")]
    ForeignKey,
    #[error("the node's tier is {found}, and the trust policy requires at least {minimum}")]
    TierTooLow { found: &'static str, minimum: &'static str },
}

impl Refusal {
    /// A code that does not change.
    pub fn code(&self) -> &'static str {
        match self {
            Refusal::TooLarge { .. } => "evidence_too_large",
            Refusal::Malformed(_) => "evidence_malformed",
            Refusal::NotBound => "evidence_not_bound",
            Refusal::Measurement { .. } => "measurement_not_allowed",
            Refusal::Signer(_) => "signer_not_allowed",
            Refusal::Product(_) => "product_not_allowed",
            Refusal::SecurityVersion { .. } => "security_version_too_low",
            Refusal::Debug(_) => "debug_mode",
            Refusal::Attributes(_) => "attributes_not_allowed",
            Refusal::TcbLevel { .. } => "tcb_level_too_low",
            Refusal::Revoked => "platform_revoked",
            Refusal::CollateralTime(_) | Refusal::EndorsementTime(_) => "collateral_outdated",
            Refusal::CollateralFuture(_) => "collateral_not_yet_valid",
            Refusal::CollateralReplaced { .. } => "collateral_replaced",
            Refusal::Collateral(_) => "collateral_mismatch",
            Refusal::UnknownRoot => "root_not_allowed",
            Refusal::Signature(_) => "signature_mismatch",
            Refusal::UnrestrictedKey => "attestation_key_unrestricted",
            Refusal::ForeignKey => "attestation_key_foreign",
            Refusal::TierTooLow { .. } => "tier_too_low",
        }
    }
}
