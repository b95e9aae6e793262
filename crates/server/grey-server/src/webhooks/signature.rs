//! The signature of a webhook, after the Standard Webhooks specification.

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use ring::hmac::{HMAC_SHA256, Key, sign};
use zeroize::Zeroizing;

/// The beginning of a secret for webhooks.
const PREFIX: &str = "whsec_";
/// The bytes that the specification allows for a secret.
const SECRET_BYTES: core::ops::RangeInclusive<usize> = 24..=64;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The form that a secret must have, with a command that makes one.
pub(crate) fn form_of_secrets(name: &str) -> String {
    format!("create it with: echo \"{PREFIX}$(openssl rand -base64 32)\" | grey secret set {name}")
}

/// The key that signs webhooks.
pub(crate) struct SigningKey(Key);

impl SigningKey {
    /// Reads the value of a secret: `whsec_`, then 24 to 64 bytes in base64.
    pub(crate) fn of_secret(value: &[u8]) -> Option<SigningKey> {
        let text = core::str::from_utf8(value).ok()?.trim().strip_prefix(PREFIX)?;
        let bytes = Zeroizing::new(BASE64.decode(text).ok()?);
        SECRET_BYTES.contains(&bytes.len()).then(|| SigningKey(Key::new(HMAC_SHA256, &bytes)))
    }

    /// The value of `webhook-signature`.
    pub(crate) fn sign(&self, id: &str, timestamp_s: u64, body: &[u8]) -> String {
        let signed = [id.as_bytes(), b".", timestamp_s.to_string().as_bytes(), b".", body].concat();
        format!("v1,{}", BASE64.encode(sign(&self.0, &signed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the reference implementations (github.com/standard-webhooks/standard-webhooks).
    #[test]
    fn signature_is_that_of_the_reference_implementations() {
        let key = SigningKey::of_secret(b"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let signature = key.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn only_secrets_of_the_standard_form_sign() {
        let of = |bytes: usize| format!("whsec_{}", BASE64.encode(vec![7; bytes]));
        for (value, expected) in [
            (of(24), true),
            (of(64), true),
            (of(32).trim_end_matches('=').to_owned(), true),
            (of(23), false),
            (of(65), false),
            ("hunter2".to_owned(), false),
            ("whsec_".to_owned(), false),
            (of(32).replace("whsec_", ""), false),
        ] {
            assert_eq!(SigningKey::of_secret(value.as_bytes()).is_some(), expected, "{value}");
        }
    }
}
