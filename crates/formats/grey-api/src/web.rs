//! The TLS of HTTP clients for services outside of the cluster.

use reqwest::{Certificate, ClientBuilder};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;

/// The algorithms of TLS.
#[expect(deprecated, reason = "the provider with post-quantum key exchange needs a large library in C")]
pub fn cryptography() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Libraries that build their own TLS take its cryptography from the process.
pub fn install_cryptography() {
    // An error only says that the process has it already.
    drop(cryptography().install_default());
}

/// The root certificates of this machine. Machines have some that no program can read, beside enough others.
pub fn machine_roots() -> Vec<CertificateDer<'static>> {
    let mut roots = rustls_native_certs::load_native_certs().certs;
    roots.retain(|root| RootCertStore::empty().add(root.clone()).is_ok());
    roots
}

/// A client that trusts no certificate yet.
pub fn client_without_roots() -> ClientBuilder {
    install_cryptography();
    reqwest::Client::builder().tls_certs_only([])
}

/// A client that trusts the [`machine_roots`]. Unlike the library's default, it also works for plain HTTP on a machine that
/// has none.
pub fn client() -> ClientBuilder {
    let roots = machine_roots();
    client_without_roots().tls_certs_merge(roots.iter().filter_map(|root| Certificate::from_der(root).ok()))
}
