//! The verification of a server's certificates without their expiry.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

/// The certificates of a chain that can have expired: the server's and the issuing key's.
const EXPIRING_CERTIFICATES: usize = 2;

/// Verifies an expired chain as of its last valid moment. Signatures and names count as usual.
#[derive(Debug)]
pub(crate) struct AcceptsExpired(pub(crate) Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AcceptsExpired {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify =
            |at| self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, at);
        let mut verified = verify(now);
        for _ in 0..EXPIRING_CERTIFICATES {
            if let Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) =
                verified
            {
                verified = verify(not_after);
            }
        }
        verified
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
