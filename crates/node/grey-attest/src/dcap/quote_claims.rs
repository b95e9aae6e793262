//! The facts of a verified quote, for people.

use dcap_qvl::QuoteClaims;
use dcap_qvl::quote::Report;

use super::collateral::utc;
use super::identity::registers;
use super::tcb::{Platform, advisories};
use crate::appraisal::RootClass;
use crate::hex_digest::HexDigest;

pub(super) fn describe(
    facts: &QuoteClaims,
    platform: &Platform,
    root: RootClass,
) -> Vec<(&'static str, String)> {
    let mut claims = match &facts.report {
        Report::SgxEnclave(enclave) => vec![
            ("MRENCLAVE", HexDigest(enclave.mr_enclave).to_string()),
            ("MRSIGNER", HexDigest(enclave.mr_signer).to_string()),
            ("product", enclave.isv_prod_id.to_string()),
            ("security version", enclave.isv_svn.to_string()),
        ],
        domain => domain.as_td10().map_or_else(Vec::new, |domain| {
            let measurement = ("MRTD", HexDigest(domain.mr_td).to_string());
            let registers = registers(domain).map(|(_, name, value)| (name, value.to_string()));
            std::iter::once(measurement).chain(registers).collect()
        }),
    };
    claims.push(("TCB level", platform.level.to_owned()));
    let advisories = advisories(facts);
    if !advisories.is_empty() {
        let advisories: Vec<&str> = advisories.into_iter().map(String::as_str).collect();
        claims.push(("advisories", advisories.join(", ")));
    }
    claims.push(("FMSPC", HexDigest(facts.platform.pck.fmspc).to_string()));
    let root = match (root, facts.platform.root_key_id.first_chunk::<8>()) {
        (RootClass::Lab, Some(start)) => format!("laboratory, key {}", HexDigest(*start)),
        (RootClass::Lab, None) => "laboratory".to_owned(),
        (RootClass::Vendor, _) => "Intel".to_owned(),
    };
    claims.push(("root", root));
    claims.push(("collateral valid until", utc(facts.earliest_expiration_date)));
    claims
}
