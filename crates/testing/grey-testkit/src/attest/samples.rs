//! Genuine quotes, which the sources of the crate `dcap-qvl` contain.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use dcap_qvl::quote::Quote;
use grey_attest::{DcapEvidence, HexDigest, SgxPolicy, TcbLevel, TdxPolicy, TrustPolicy};

/// The folder of samples in the sources of `dcap-qvl`.
fn samples() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| {
        // Cargo downloads what the tests have not needed, such as the benchmarks' dependencies. The filter keeps that few.
        let rustc = Command::new("rustc").arg("-vV").output().unwrap();
        let rustc = String::from_utf8(rustc.stdout).unwrap();
        let host = rustc.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
        let metadata = Command::new(env!("CARGO"))
            .args(["metadata", "--format-version", "1", "--locked", "--filter-platform", host])
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .output()
            .unwrap();
        assert!(metadata.status.success(), "{}", String::from_utf8_lossy(&metadata.stderr));
        let metadata: serde_json::Value = serde_json::from_slice(&metadata.stdout).unwrap();
        let packages = metadata["packages"].as_array().unwrap();
        let package = packages.iter().find(|package| package["name"] == "dcap-qvl").unwrap();
        Path::new(package["manifest_path"].as_str().unwrap()).with_file_name("sample")
    })
}

pub fn sample(quote: &str, collateral: &str) -> DcapEvidence {
    let read = |name: &str| std::fs::read(samples().join(name)).unwrap();
    DcapEvidence { quote: read(quote), collateral: read(&format!("{collateral}_collateral.json")) }
}

/// A policy that allows the measurement of a quote.
pub fn policy_for(evidence: &DcapEvidence, minimum: TcbLevel) -> TrustPolicy {
    let report = Quote::parse(&evidence.quote).unwrap().report;
    let mut policy = TrustPolicy::default();
    policy.tcb.minimum = minimum;
    if let Some(enclave) = report.as_sgx() {
        let measurements = vec![HexDigest(enclave.mr_enclave)];
        policy.sgx = Some(SgxPolicy { measurements, ..SgxPolicy::default() });
    }
    if let Some(domain) = report.as_td10() {
        let measurements = vec![HexDigest(domain.mr_td)];
        policy.tdx = Some(TdxPolicy { measurements, ..TdxPolicy::default() });
    }
    policy
}
