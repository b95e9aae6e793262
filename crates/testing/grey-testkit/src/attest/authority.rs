//! A manufacturer of security modules.

use grey_attest::{TpmPolicy, TrustPolicy};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    PublicKeyData, SignatureAlgorithm, date_time_ymd,
};
use tpm2_protocol::TpmUnmarshal;
use tpm2_protocol::data::{TpmtPublic, TpmuPublicId};

/// The public key of an encoded endorsement key, as `rcgen` takes it.
pub struct Endorsed(Vec<u8>);

impl Endorsed {
    pub fn new(public: &[u8]) -> Endorsed {
        let TpmuPublicId::Ecc(point) = TpmtPublic::unmarshal(public).unwrap().0.unique else { panic!() };
        let padded = |number: &[u8]| [vec![0; 32 - number.len()], number.to_vec()].concat();
        Endorsed([vec![4], padded(&point.x), padded(&point.y)].concat())
    }
}

impl PublicKeyData for Endorsed {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub pem: String,
    pub der: Vec<u8>,
}

impl Authority {
    pub fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    pub fn new(name: &str) -> Authority {
        let (params, key) =
            (Authority::params(name), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let certificate = params.self_signed(&key).unwrap();
        Authority {
            pem: certificate.pem(),
            der: certificate.der().to_vec(),
            issuer: Issuer::new(params, key),
        }
    }

    /// An authority that this one certified.
    pub fn intermediate(&self, name: &str) -> Authority {
        self.intermediate_with(name, |_| ())
    }

    pub fn intermediate_with(&self, name: &str, change: fn(&mut CertificateParams)) -> Authority {
        let (mut params, key) =
            (Authority::params(name), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        change(&mut params);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        Authority {
            pem: certificate.pem(),
            der: certificate.der().to_vec(),
            issuer: Issuer::new(params, key),
        }
    }

    pub fn certify(&self, public: &[u8]) -> Vec<u8> {
        self.certify_with(public, |_| ())
    }

    pub fn certify_with(&self, public: &[u8], change: impl FnOnce(&mut CertificateParams)) -> Vec<u8> {
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(2024, 1, 1);
        params.not_after = date_time_ymd(2040, 1, 1);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Other(vec![2, 23, 133, 8, 1])];
        change(&mut params);
        params.signed_by(&Endorsed::new(public), &self.issuer).unwrap().der().to_vec()
    }

    /// A policy in which this authority is a manufacturer.
    pub fn policy(&self) -> TrustPolicy {
        let tpm = TpmPolicy { roots: self.pem.clone(), ..TpmPolicy::default() };
        TrustPolicy { tpm: Some(tpm), ..TrustPolicy::default() }
    }
}
