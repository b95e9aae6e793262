//! Quotes of Intel SGX enclaves and TDX trust domains.

mod collateral;
mod collect;
mod identity;
mod quote_claims;
mod roots;
mod tcb;
mod verifier_error;

use dcap_qvl::quote::{Quote, Report};

use self::collateral::Collateral;
pub(crate) use self::collateral::utc;
pub use self::collect::{CollectError, DcapSources, collect_dcap, read_collateral};
use crate::appraisal::Verified;
use crate::evidence::{DcapEvidence, EVIDENCE_BYTES};
use crate::policy::TrustPolicy;
use crate::refusal::Refusal;

/// The most bytes of a quote. Genuine ones take 5 KB, most of it certificates.
pub(crate) const QUOTE_BYTES: usize = 32 * 1024;
/// The most bytes of collateral.
pub(crate) const COLLATERAL_BYTES: usize = EVIDENCE_BYTES - QUOTE_BYTES;

/// The kind of a quote from its header, `sgx` or `tdx`. Nothing is verified.
pub fn kind_of(quote: &[u8]) -> Option<&'static str> {
    let version = u16::from_le_bytes(*quote.first_chunk()?);
    let platform = u32::from_le_bytes(*quote.get(4..)?.first_chunk()?);
    match (version, platform) {
        (3..=5, 0) => Some("sgx"),
        (4 | 5, 0x81) => Some("tdx"),
        _ => None,
    }
}

/// Verifies a quote with its collateral, and appraises it under the policy.
///
/// `binding` is the report data that the quote must have. It is `None` only for a recorded quote, which proves nothing
/// about the present. A policy without a section for the quote's kind refuses every measurement.
///
/// # Errors
/// The first reason to refuse the evidence.
pub fn verify_dcap(
    policy: &TrustPolicy,
    evidence: &DcapEvidence,
    binding: Option<&[u8; 64]>,
    now_s: u64,
) -> Result<Verified, Refusal> {
    for (size, limit) in [(evidence.quote.len(), QUOTE_BYTES), (evidence.collateral.len(), COLLATERAL_BYTES)]
    {
        if size > limit {
            return Err(Refusal::TooLarge { limit });
        }
    }
    let kind =
        kind_of(&evidence.quote).ok_or_else(|| Refusal::Malformed("it is no SGX or TDX quote".to_owned()))?;
    let quote = Quote::parse(&evidence.quote)
        .map_err(|_| Refusal::Malformed(format!("the {kind} quote is damaged or cut off")))?;
    // A replayed quote costs no signature check.
    if binding.is_some_and(|binding| report_data(&quote.report) != binding) {
        return Err(Refusal::NotBound);
    }
    let mut collateral = Collateral::parse(&evidence.collateral)?;
    collateral.check_kind(kind)?;
    collateral.check_time(now_s)?;
    if quote.raw_cert_chain().is_ok() {
        // Platforms of one model share collateral, and it may have the certificate of another one.
        collateral.parts.pck_certificate_chain = None;
    }

    let (facts, root) = roots::verify(policy, &evidence.quote, &collateral.parts, now_s)?;
    collateral::check_window(&facts, now_s)?;
    identity::check(policy, &facts.report)?;
    let platform = tcb::appraise(&policy.tcb, &facts, now_s)?;
    let ends_s = [Some(facts.earliest_expiration_date), platform.grace_until_s];
    Ok(Verified {
        tier: platform.tier,
        root,
        claims: quote_claims::describe(&facts, &platform, root),
        valid_until_s: ends_s.into_iter().flatten().min(),
    })
}

fn report_data(report: &Report) -> &[u8; 64] {
    match report {
        Report::SgxEnclave(enclave) => &enclave.report_data,
        Report::TD10(domain) => &domain.report_data,
        Report::TD15(domain) => &domain.base.report_data,
        Report::TD15Ex(domain) => &domain.base.base.report_data,
    }
}
