//! Settings for evidence of the machine's hardware.

use std::path::PathBuf;

use grey_document::Section;

use super::directory;

/// The sources of evidence that a node sends when it joins a cluster or renews its certificate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AttestationConfig {
    /// The TPM 2.0 security module, such as `/dev/tpmrm0`; unset, it is not used.
    pub tpm: Option<PathBuf>,
    /// The file with the collateral of this Intel platform, JSON; unset, quotes of SGX and TDX are not used.
    pub dcap_collateral: Option<PathBuf>,
    /// The folder in which Gramine offers SGX quotes, if it is not `/dev/attestation`.
    pub sgx_folder: Option<PathBuf>,
}

/// Reads the table `[attestation]`.
pub(super) fn attestation(mut section: Section<'_>) -> AttestationConfig {
    let tpm = section.parsed("tpm", directory);
    let dcap_collateral = section.parsed("dcap_collateral", directory);
    let sgx_folder = section.parsed("sgx_folder", directory);
    if section.exists() {
        section.end();
    }
    AttestationConfig { tpm, dcap_collateral, sgx_folder }
}
