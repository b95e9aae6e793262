//! The verification of a quote under the roots of the policy.

use dcap_qvl::verify::QuoteVerifier;
use dcap_qvl::{QuoteClaims, QuoteCollateralV3, QuotePolicy};

use super::verifier_error;
use crate::appraisal::RootClass;
use crate::policy::{TrustPolicy, certificates};
use crate::refusal::Refusal;

/// Verifies every signature of a quote and its collateral, under Intel's root first. Evidence of another root fails at
/// its first signature.
pub(super) fn verify(
    policy: &TrustPolicy,
    quote: &[u8],
    collateral: &QuoteCollateralV3,
    now_s: u64,
) -> Result<(QuoteClaims, RootClass), Refusal> {
    let lab_roots = policy.lab.as_ref().map_or("", |lab| &lab.dcap_roots);
    let lab_roots = certificates(lab_roots).unwrap_or_default();
    let lab = lab_roots.into_iter().map(|root| (QuoteVerifier::new(root.to_vec()), RootClass::Lab));
    // The modules `tcb` and `identity` judge the claims, with a refusal for each reason. `QuotePolicy::strict` would
    // also refuse platforms that are dynamic, cache their keys or have hyper-threading: usual servers with several
    // CPUs, among them Intel's own samples. These flags describe a platform's build, not a weakness.
    let claims_only = QuotePolicy::claims_only(now_s);
    for (verifier, class) in std::iter::once((QuoteVerifier::new_prod(), RootClass::Vendor)).chain(lab) {
        // `identity` refuses debug mode after the signatures, so that its refusal is about a genuine quote.
        let verifier = verifier.allow_debug(true);
        match verifier.verify_with_policy(quote, collateral, now_s, &claims_only) {
            Ok(facts) => return Ok((facts, class)),
            Err(error) => {
                match verifier_error::refusal(error.downcast_ref(), &error.root_cause().to_string()) {
                    Refusal::UnknownRoot => {}
                    refusal => return Err(refusal),
                }
            }
        }
    }
    Err(Refusal::UnknownRoot)
}
