//! Signed statements about the laboratory's platform, and its revocation lists.

use rcgen::{
    CertificateRevocationListParams, CertifiedIssuer, Error, KeyIdMethod, KeyPair, RevokedCertParams,
    SerialNumber,
};
use serde_json::json;

use super::certificates::{AUTHORITY_SERIAL, PLATFORM_SERIAL, PLATFORM_SVN, date};
use super::quote::{QE_SIGNER, qe_product};
use super::{DcapLab, LAB_FMSPC, LabKind, TcbStatus, sign};
use crate::hex;

/// A time as Intel writes it.
fn utc(unix_s: u64) -> String {
    grey_proof::utc(unix_s * 1_000).unwrap().replace(".000Z", "Z")
}

/// The revoked certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Revoked {
    Nothing,
    Platform,
    /// The authority that certified the platform.
    Authority,
}

/// The content of collateral.
#[derive(Debug, Clone)]
pub struct LabCollateral {
    pub kind: LabKind,
    /// The platform's level.
    pub status: TcbStatus,
    /// The date of the platform's level.
    pub level_s: u64,
    pub advisories: Vec<String>,
    pub issued_s: u64,
    pub expires_s: u64,
    pub evaluation_number: u32,
    /// The CPU model that the statements are about.
    pub fmspc: [u8; 6],
    /// The lowest security version with a level. The platform has version 5.
    pub lowest_svn: u8,
    pub revoked: Revoked,
}

impl LabCollateral {
    /// Collateral that is valid for 30 days around `now_s`, for a platform that is up to date.
    pub fn new(kind: LabKind, now_s: u64) -> LabCollateral {
        const HALF_S: u64 = 15 * 86_400;
        LabCollateral {
            kind,
            status: TcbStatus::UpToDate,
            level_s: now_s.saturating_sub(HALF_S),
            advisories: Vec::new(),
            issued_s: now_s.saturating_sub(HALF_S),
            expires_s: now_s.saturating_add(HALF_S),
            evaluation_number: 17,
            fmspc: LAB_FMSPC,
            lowest_svn: PLATFORM_SVN,
            revoked: Revoked::Nothing,
        }
    }

    fn tcb_info(&self) -> String {
        let components = |svn: u8| vec![json!({ "svn": svn }); 16];
        let mut info = json!({
            "id": "SGX",
            "version": 3,
            "issueDate": utc(self.issued_s),
            "nextUpdate": utc(self.expires_s),
            "fmspc": hex(&self.fmspc),
            "pceId": "0000",
            "tcbType": 0,
            "tcbEvaluationDataNumber": self.evaluation_number,
            "tcbLevels": [{
                "tcb": {
                    "sgxtcbcomponents": components(self.lowest_svn),
                    "tdxtcbcomponents": components(0),
                    "pcesvn": self.lowest_svn,
                },
                "tcbDate": utc(self.level_s),
                "tcbStatus": self.status.to_string(),
                "advisoryIDs": self.advisories,
            }],
        });
        if self.kind == LabKind::Tdx {
            info["id"] = json!("TDX");
            info["tdxModule"] = json!({
                "mrsigner": hex(&[0; 48]),
                "attributes": hex(&[0; 8]),
                "attributesMask": hex(&[0xff; 8]),
            });
        }
        info.to_string()
    }

    fn qe_identity(&self) -> String {
        let identity = json!({
            "id": if self.kind == LabKind::Tdx { "TD_QE" } else { "QE" },
            "version": 2,
            "issueDate": utc(self.issued_s),
            "nextUpdate": utc(self.expires_s),
            "tcbEvaluationDataNumber": self.evaluation_number,
            "miscselect": "00000000",
            "miscselectMask": "ffffffff",
            "attributes": "11000000000000000000000000000000",
            "attributesMask": "fbffffffffffffff0000000000000000",
            "mrsigner": hex(&QE_SIGNER),
            "isvprodid": qe_product(self.kind),
            "tcbLevels": [{ "tcb": { "isvsvn": 1 }, "tcbDate": utc(self.level_s), "tcbStatus": "UpToDate" }],
        });
        identity.to_string()
    }

    fn revocation_list(
        &self,
        issuer: &CertifiedIssuer<'static, KeyPair>,
        revoked: Option<u64>,
    ) -> Result<String, Error> {
        let entry = |serial: u64| -> Result<RevokedCertParams, Error> {
            Ok(RevokedCertParams {
                serial_number: SerialNumber::from(serial),
                revocation_time: date(self.issued_s)?,
                reason_code: None,
                invalidity_date: None,
            })
        };
        let list = CertificateRevocationListParams {
            this_update: date(self.issued_s)?,
            next_update: date(self.expires_s)?,
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked.map(entry).transpose()?.into_iter().collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(hex(list.signed_by(issuer)?.der()))
    }
}

impl DcapLab {
    /// Signs collateral, as JSON.
    ///
    /// # Errors
    /// A signature or time that cannot be written.
    pub fn collateral(&self, content: &LabCollateral) -> Result<Vec<u8>, Error> {
        let (tcb_info, qe_identity) = (content.tcb_info(), content.qe_identity());
        let (signer, key) = &self.statements;
        let signer_chain = [signer.pem(), self.root.pem()].concat();
        let revoked = |kind, serial| (content.revoked == kind).then_some(serial);
        let root_list = content.revocation_list(&self.root, revoked(Revoked::Authority, AUTHORITY_SERIAL))?;
        let platform_list =
            content.revocation_list(&self.authority, revoked(Revoked::Platform, PLATFORM_SERIAL))?;
        let authority_chain = [self.authority.pem(), self.root.pem()].concat();
        let collateral = json!({
            "pck_crl_issuer_chain": authority_chain,
            "root_ca_crl": root_list,
            "pck_crl": platform_list,
            "tcb_info_issuer_chain": signer_chain,
            "tcb_info_signature": hex(&sign(key, tcb_info.as_bytes())?),
            "tcb_info": tcb_info,
            "qe_identity_issuer_chain": signer_chain,
            "qe_identity_signature": hex(&sign(key, qe_identity.as_bytes())?),
            "qe_identity": qe_identity,
        });
        Ok(collateral.to_string().into_bytes())
    }
}
