//! Signed quotes.

use grey_proof::Digest;
use rcgen::Error;

use super::{DcapLab, LabKind, sign};

/// The vendor of Intel's quoting enclaves.
const INTEL_VENDOR_ID: [u8; 16] =
    [0x93, 0x9a, 0x72, 0x33, 0xf7, 0x9c, 0x4c, 0xa9, 0x94, 0x0a, 0x0d, 0xb3, 0x95, 0x7f, 0x06, 0x07];
/// The signer of the laboratory's quoting enclaves.
pub(super) const QE_SIGNER: [u8; 32] = [0x51; 32];
/// Types of certification data.
const CERTIFICATE_CHAIN: u16 = 5;
const QE_REPORT: u16 = 6;

/// The content of a quote.
#[derive(Debug, Clone)]
pub struct LabQuote {
    pub kind: LabKind,
    pub report_data: [u8; 64],
    /// MRTD; its first 32 bytes are MRENCLAVE.
    pub measurement: [u8; 48],
    /// MRSIGNER of an enclave.
    pub signer: [u8; 32],
    /// The product number of an enclave.
    pub product: u16,
    /// The security version of an enclave.
    pub security_version: u16,
    pub is_debug: bool,
    /// A trust domain that its host may move to another machine.
    pub is_migratable: bool,
}

impl LabQuote {
    /// A quote that verifies, of a workload with only `0xaa` as its measurement and `0xbb` as its signer.
    pub fn new(kind: LabKind, report_data: [u8; 64]) -> LabQuote {
        LabQuote {
            kind,
            report_data,
            measurement: [0xaa; 48],
            signer: [0xbb; 32],
            product: 1,
            security_version: 1,
            is_debug: false,
            is_migratable: false,
        }
    }

    fn header(&self) -> Vec<u8> {
        let (version, platform) = match self.kind {
            LabKind::Sgx => (3_u16, 0_u32),
            LabKind::Tdx => (4, 0x81),
        };
        let mut header = version.to_le_bytes().to_vec();
        header.extend(2_u16.to_le_bytes()); // ECDSA on P-256
        header.extend(platform.to_le_bytes());
        header.extend([0; 4]); // versions that only old verifiers read
        header.extend(INTEL_VENDOR_ID);
        header.extend([0; 20]);
        header
    }

    fn report(&self) -> Vec<u8> {
        match self.kind {
            LabKind::Sgx => {
                let [measurement, ..] = self.measurement.as_chunks::<32>().0 else { return Vec::new() };
                let attributes = if self.is_debug { 0x07 } else { 0x05 };
                enclave_report(
                    attributes,
                    measurement,
                    &self.signer,
                    self.product,
                    self.security_version,
                    &self.report_data,
                )
            }
            LabKind::Tdx => self.domain_report(),
        }
    }

    fn domain_report(&self) -> Vec<u8> {
        // Without bit 28, the host could send exceptions for pages that it removed.
        let attributes = 1_u64 << 28 | u64::from(self.is_debug) | u64::from(self.is_migratable) << 29;
        let mut report = vec![super::certificates::PLATFORM_SVN, 0];
        report.extend([super::certificates::PLATFORM_SVN; 14]);
        report.extend([0; 48 + 48 + 8]); // the TDX module: measurement, signer, attributes
        report.extend(attributes.to_le_bytes());
        report.extend([0; 8]);
        report.extend(self.measurement);
        report.extend([0; 3 * 48]);
        report.extend([0; 4 * 48]); // runtime registers
        report.extend(self.report_data);
        report
    }
}

/// A report of 384 bytes.
fn enclave_report(
    attributes: u8,
    measurement: &[u8; 32],
    signer: &[u8; 32],
    product: u16,
    security_version: u16,
    report_data: &[u8; 64],
) -> Vec<u8> {
    let mut report = vec![super::certificates::PLATFORM_SVN; 16];
    report.extend([0; 4 + 28]);
    report.push(attributes);
    report.extend([0; 15]);
    report.extend(measurement);
    report.extend([0; 32]);
    report.extend(signer);
    report.extend([0; 96]);
    report.extend(product.to_le_bytes());
    report.extend(security_version.to_le_bytes());
    report.extend([0; 60]);
    report.extend(report_data);
    report
}

/// The product number of the quoting enclave for a kind of quotes.
pub(super) fn qe_product(kind: LabKind) -> u16 {
    match kind {
        LabKind::Sgx => 1,
        LabKind::Tdx => 2,
    }
}

impl DcapLab {
    /// Signs a quote.
    ///
    /// # Errors
    /// A signature that cannot be made.
    pub fn quote(&self, content: &LabQuote) -> Result<Vec<u8>, Error> {
        let mut quote = [content.header(), content.report()].concat();
        let signature = sign(&self.attestation_key, &quote)?;
        // An uncompressed point begins with a mark, which quotes omit.
        let key = self.attestation_key.public_key_raw().get(1..).unwrap_or_default();
        let certification = self.certification(content.kind, key)?;

        let mut signed = [&signature[..], key].concat();
        if content.kind == LabKind::Tdx {
            signed.extend(QE_REPORT.to_le_bytes());
            signed.extend(size(&certification));
        }
        signed.extend(certification);
        quote.extend(size(&signed));
        quote.extend(signed);
        Ok(quote)
    }

    /// The quoting enclave's report about the attestation key, and the certificates of its platform.
    fn certification(&self, kind: LabKind, attestation_key: &[u8]) -> Result<Vec<u8>, Error> {
        let authentication_data = [0x41; 32];
        let mut report_data = [0; 64];
        let digest = Digest::of(&[attestation_key, &authentication_data].concat());
        report_data[..32].copy_from_slice(&digest.0);
        let mut data = enclave_report(0x11, &[0x45; 32], &QE_SIGNER, qe_product(kind), 1, &report_data);
        data.extend(sign(&self.platform.1, &data)?);
        data.extend(32_u16.to_le_bytes());
        data.extend(authentication_data);
        data.extend(CERTIFICATE_CHAIN.to_le_bytes());
        let chain = [self.platform.0.pem(), self.authority.pem(), self.root.pem()].concat();
        data.extend(size(chain.as_bytes()));
        data.extend(chain.into_bytes());
        Ok(data)
    }
}

fn size(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes()
}
