//! Errors of proofs and their parts.

/// The reason why a proof, a key or a statement is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// Not 64 lowercase hexadecimal digits.
    #[error("not a digest: 64 lowercase hexadecimal digits are expected")]
    NotADigest,
    /// Not 32 lowercase hexadecimal digits.
    #[error("not a salt: 32 lowercase hexadecimal digits are expected")]
    NotASalt,
    /// A number that some JSON readers would round.
    #[error("`{field}` is {value}; the limit is {}", crate::canonical::MAX_INTEGER)]
    NumberOutOfRange {
        /// Name of the field.
        field: &'static str,
        /// Its value.
        value: u64,
    },
    /// A time that RFC 3339 cannot write.
    #[error("`{field}` is after the year 9999")]
    TimeOutOfRange {
        /// Name of the field.
        field: &'static str,
    },
    /// A result that names a file twice.
    #[error("a result names the file {0} twice")]
    DuplicateFile(String),
    /// Bytes that are not a public key of Ed25519.
    #[error("not an Ed25519 public key")]
    NotAKey,
    /// A signature that does not match the key and the content.
    #[error("the signature of key {key_id} is invalid")]
    BadSignature {
        /// The key that should have signed.
        key_id: String,
    },
    /// No signature of the expected key.
    #[error("the signature of key {key_id} is missing")]
    MissingSignature {
        /// The key that should have signed.
        key_id: String,
    },
    /// Signed content of another type. Content of one type must not be read as another.
    #[error("the signed content has type {found}; {expected} is expected")]
    WrongPayloadType {
        /// The type that was signed.
        found: String,
        /// The expected type.
        expected: String,
    },
    /// A certificate that exceeds its issuer's rights: for an issuer, for another cluster, or from a time when the
    /// issuer was not certified.
    #[error("the issuer of the certificate may not issue it")]
    NotVouchedFor,
    /// A document that cannot be read.
    #[error("not {expected}: {reason}")]
    Unreadable {
        /// The expected kind of document.
        expected: &'static str,
        /// The error, and its position.
        reason: String,
    },
}
