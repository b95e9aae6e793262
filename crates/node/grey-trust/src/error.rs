/// Errors of certificates, tokens and messages.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// A certificate, or a request for one, cannot be made or read.
    #[error("invalid certificate or certificate request: {0}")]
    Certificate(String),
    /// TLS refuses the configuration.
    #[error("TLS cannot be set up: {0}")]
    Tls(#[from] rustls::Error),
    /// A text is no token of the expected kind.
    #[error("this is not a {kind}: {reason}")]
    Token {
        /// The expected kind of token.
        kind: &'static str,
        /// The reason why it is invalid.
        reason: &'static str,
    },
    /// A root key of another cluster.
    #[error("the root key belongs to cluster {given}, not to this one; nothing was changed")]
    ForeignRoot {
        /// The cluster of the given root key.
        given: grey_proof::Digest,
    },
    /// An issuing key that may not replace the current one.
    #[error("the next issuing key is refused: {0}")]
    Issuer(String),
    /// A file or message cannot be read.
    #[error("the {0} cannot be read")]
    Unreadable(&'static str),
    /// The operator's own certificate cannot be used.
    #[error("the certificate for clients cannot be used: {0}")]
    ClientCertificate(String),
    /// A date or a key of the proofs.
    #[error(transparent)]
    Proof(#[from] grey_proof::ProofError),
}

impl From<rcgen::Error> for TrustError {
    fn from(error: rcgen::Error) -> TrustError {
        TrustError::Certificate(error.to_string())
    }
}
