//! The identity of an enclave or trust domain: its measurement and signer, and that nobody can read its memory.

use dcap_qvl::quote::{EnclaveReport, Report, TDReport10};

use crate::hex_digest::HexDigest;
use crate::policy::{SgxPolicy, TdxPolicy, TrustPolicy};
use crate::refusal::Refusal;

/// The bit of an enclave's attributes with which the host can read its memory.
const SGX_DEBUG: u8 = 0x02;

/// Checks a verified report. A policy without a section for its kind allows no measurement.
pub(super) fn check(policy: &TrustPolicy, report: &Report) -> Result<(), Refusal> {
    match report {
        Report::SgxEnclave(enclave) => check_enclave(policy.sgx.as_ref(), enclave),
        Report::TD10(domain) => check_domain(policy.tdx.as_ref(), domain),
        Report::TD15(domain) => check_domain(policy.tdx.as_ref(), &domain.base),
        Report::TD15Ex(domain) => check_domain(policy.tdx.as_ref(), &domain.base.base),
    }
}

fn check_enclave(policy: Option<&SgxPolicy>, enclave: &EnclaveReport) -> Result<(), Refusal> {
    if enclave.attributes[0] & SGX_DEBUG != 0 {
        return Err(Refusal::Debug("enclave"));
    }
    let (measurement, signer) = (HexDigest(enclave.mr_enclave), HexDigest(enclave.mr_signer));
    let unknown = Refusal::Measurement { kind: "MRENCLAVE", found: measurement.to_string() };
    let Some(policy) = policy else { return Err(unknown) };
    if policy.measurements.contains(&measurement) {
        return Ok(());
    }
    if !policy.signers.contains(&signer) {
        let by_signer = policy.measurements.is_empty();
        return Err(if by_signer { Refusal::Signer(signer.to_string()) } else { unknown });
    }
    if policy.products.as_ref().is_some_and(|products| !products.contains(&enclave.isv_prod_id)) {
        return Err(Refusal::Product(enclave.isv_prod_id));
    }
    let minimum = policy.minimum_security_version;
    if enclave.isv_svn < minimum {
        return Err(Refusal::SecurityVersion { found: enclave.isv_svn, minimum });
    }
    Ok(())
}

fn check_domain(policy: Option<&TdxPolicy>, domain: &TDReport10) -> Result<(), Refusal> {
    // Intel calls a domain untrusted when any bit of this byte is set. They allow debugging and profiling.
    if domain.td_attributes[0] != 0 {
        return Err(Refusal::Debug("trust domain"));
    }
    let measurement = HexDigest(domain.mr_td);
    let Some(policy) = policy.filter(|policy| policy.measurements.contains(&measurement)) else {
        return Err(Refusal::Measurement { kind: "MRTD", found: measurement.to_string() });
    };
    for (number, kind, value) in registers(domain) {
        let allowed = policy.registers.get(number);
        if allowed.is_some_and(|allowed| !allowed.contains(&value)) {
            return Err(Refusal::Measurement { kind, found: value.to_string() });
        }
    }
    Ok(())
}

/// The runtime registers of a trust domain: number in policies, name, value.
pub(super) fn registers(domain: &TDReport10) -> [(&'static str, &'static str, HexDigest<48>); 4] {
    [
        ("0", "RTMR0", HexDigest(domain.rt_mr0)),
        ("1", "RTMR1", HexDigest(domain.rt_mr1)),
        ("2", "RTMR2", HexDigest(domain.rt_mr2)),
        ("3", "RTMR3", HexDigest(domain.rt_mr3)),
    ]
}
