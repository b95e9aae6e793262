//! Parameters that the certificates of all key types share.

use std::net::IpAddr;

use grey_proof::Digest;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose, SanType,
};
use time::{Duration, OffsetDateTime};

use crate::error::TrustError;

/// A certificate's date, from milliseconds since 1970.
fn date(wall_ms: u64) -> Result<OffsetDateTime, TrustError> {
    let seconds = i64::try_from(wall_ms / 1_000).ok();
    let date = seconds.and_then(|seconds| OffsetDateTime::UNIX_EPOCH.checked_add(Duration::seconds(seconds)));
    date.ok_or_else(|| TrustError::Certificate("its date cannot be written".to_owned()))
}

fn params(common_name: &str, (from_ms, until_ms): (u64, u64)) -> Result<CertificateParams, TrustError> {
    let mut params = CertificateParams::default();
    params.not_before = date(from_ms)?;
    params.not_after = date(until_ms)?;
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, "Grey");
    name.push(DnType::CommonName, common_name);
    params.distinguished_name = name;
    Ok(params)
}

/// The certificate of a root or of an issuing key, valid between `dates`, in milliseconds since 1970.
pub(crate) fn authority_params(
    common_name: &str,
    is_root: bool,
    dates: (u64, u64),
) -> Result<CertificateParams, TrustError> {
    let mut params = params(common_name, dates)?;
    // An issuing key signs nodes, and no further authority.
    params.is_ca =
        IsCa::Ca(if is_root { BasicConstraints::Unconstrained } else { BasicConstraints::Constrained(0) });
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// The certificate of a server that clients reach under `addresses`, which are names or IP addresses.
pub(crate) fn server_params(
    common_name: &str,
    addresses: &[String],
    dates: (u64, u64),
) -> Result<CertificateParams, TrustError> {
    let mut params = params(common_name, dates)?;
    params.is_ca = IsCa::ExplicitNoCa;
    // Strict clients, such as Python 3.13, refuse a certificate without it.
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    for address in addresses {
        params.subject_alt_names.push(match address.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(address.clone().try_into()?),
        });
    }
    Ok(params)
}

/// The name of a cluster or a node in certificates.
pub(crate) fn short(id: &Digest) -> String {
    id.to_string().chars().take(16).collect()
}
