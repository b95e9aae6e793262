//! The certificates of a laboratory, in the shape of Intel's.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, Error, IsCa, KeyPair,
    KeyUsagePurpose, SerialNumber,
};
use time::{Duration, OffsetDateTime};
use yasna::DERWriter;
use yasna::models::ObjectIdentifier;

use super::{DcapLab, LAB_FMSPC};

/// The extension of platform certificates with the platform's versions.
const SGX_EXTENSION: [u64; 7] = [1, 2, 840, 113_741, 1, 13, 1];
pub(super) const AUTHORITY_SERIAL: u64 = 2;
pub(super) const PLATFORM_SERIAL: u64 = 3;
const STATEMENTS_SERIAL: u64 = 4;
/// Every security version of the platform.
pub(super) const PLATFORM_SVN: u8 = 5;

pub(super) fn make(now_s: u64) -> Result<DcapLab, Error> {
    let now = date(now_s)?;
    let params = |name: &str, serial: u64, is_authority: bool| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(SerialNumber::from(serial));
        params.not_before = now - Duration::days(365);
        params.not_after = now + Duration::days(3_650);
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if is_authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        }
        params
    };
    let root = params("Grey laboratory SGX Root CA", 1, true);
    let root = CertifiedIssuer::self_signed(root, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?;
    let authority = params("Grey laboratory PCK Platform CA", AUTHORITY_SERIAL, true);
    let authority =
        CertifiedIssuer::signed_by(authority, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?, &root)?;

    let mut platform = params("Grey laboratory PCK Certificate", PLATFORM_SERIAL, false);
    platform.custom_extensions = vec![CustomExtension::from_oid_content(&SGX_EXTENSION, platform_facts())];
    let platform_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let platform = platform.signed_by(&platform_key, &authority)?;

    let statements_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let statements = params("Grey laboratory SGX TCB Signing", STATEMENTS_SERIAL, false);
    let statements = statements.signed_by(&statements_key, &root)?;
    Ok(DcapLab {
        root,
        authority,
        platform: (platform, platform_key),
        statements: (statements, statements_key),
        attestation_key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
    })
}

pub(super) fn date(unix_s: u64) -> Result<OffsetDateTime, Error> {
    let unix_s = i64::try_from(unix_s).map_err(|_| Error::Time)?;
    OffsetDateTime::from_unix_timestamp(unix_s).map_err(|_| Error::Time)
}

/// The content of the SGX extension: pairs of an identifier and a value, some of them nested.
fn platform_facts() -> Vec<u8> {
    let pair = |writer: DERWriter<'_>, below: &[u64], value: &dyn Fn(DERWriter<'_>)| {
        writer.write_sequence(|writer| {
            let oid = SGX_EXTENSION.iter().chain(below).copied().collect();
            writer.next().write_oid(&ObjectIdentifier::new(oid));
            value(writer.next());
        });
    };
    let bytes = |bytes: &'static [u8]| move |writer: DERWriter<'_>| writer.write_bytes(bytes);
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            pair(writer.next(), &[1], &bytes(&[0x50; 16]));
            pair(writer.next(), &[2], &|writer| {
                writer.write_sequence(|writer| {
                    for component in 1..=17 {
                        let version = |writer: DERWriter<'_>| writer.write_u8(PLATFORM_SVN);
                        pair(writer.next(), &[2, component], &version);
                    }
                    pair(writer.next(), &[2, 18], &bytes(&[PLATFORM_SVN; 16]));
                });
            });
            pair(writer.next(), &[3], &bytes(&[0; 2]));
            pair(writer.next(), &[4], &bytes(&LAB_FMSPC));
            pair(writer.next(), &[5], &|writer| writer.write_enum(1));
            pair(writer.next(), &[6], &bytes(&[0x49; 16]));
            // Dynamic, with cached keys and hyper-threading, as usual servers are.
            pair(writer.next(), &[7], &|writer| {
                writer.write_sequence(|writer| {
                    for flag in 1..=3 {
                        pair(writer.next(), &[7, flag], &|writer| writer.write_bool(true));
                    }
                });
            });
        });
    })
}
