//! The secrets key: its file, and encryption with it.

use std::io::Read;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_core::{SealedSecret, TenantId};
use grey_proof::{Digest, DigestBuilder};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use zeroize::Zeroizing;

/// The most bytes of a key's file.
const FILE_BYTES: u64 = 256;
/// Values are padded to a multiple of this, so that the ciphertext shows only roughly how long they are.
const PADDED_BYTES: usize = 64;
/// The bytes before a value, with its length.
const LENGTH_BYTES: usize = 4;

/// The key with which the servers of a cluster encrypt secrets.
pub struct SecretsKey {
    /// The digest by which the state names the key.
    pub id: Digest,
    bytes: Zeroizing<[u8; 32]>,
    cipher: LessSafeKey,
}

/// The secret to which a ciphertext belongs. It cannot be decrypted as another one.
pub struct SecretPlace<'a> {
    pub cluster: Digest,
    pub tenant: TenantId,
    pub name: &'a str,
    pub version: u64,
}

impl SecretPlace<'_> {
    fn bound(&self) -> Aad<[u8; 32]> {
        let mut digest = DigestBuilder::domain("grey/secret/v1");
        digest.field(&self.cluster.0);
        digest.number(self.tenant.0.into());
        digest.field(self.name.as_bytes());
        digest.number(self.version);
        Aad::from(digest.finish().0)
    }
}

impl SecretsKey {
    pub fn new(bytes: [u8; 32]) -> Option<SecretsKey> {
        let mut id = DigestBuilder::domain("grey/secrets-key/v1");
        id.field(&bytes);
        let cipher = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &bytes).ok()?);
        Some(SecretsKey { id: id.finish(), bytes: Zeroizing::new(bytes), cipher })
    }

    pub fn bytes(&self) -> &[u8; 32] {
        &self.bytes
    }

    /// Reads a key's file. The error never repeats the content.
    pub fn read(path: &Path) -> Result<SecretsKey, String> {
        let mut content = Zeroizing::new(Vec::new());
        let opened = std::fs::File::open(path);
        let read = opened.and_then(|file| file.take(FILE_BYTES).read_to_end(&mut content));
        read.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let key = parse(&content).and_then(|bytes| SecretsKey::new(*bytes));
        key.ok_or_else(|| {
            format!(
                "{} has no key of 32 bytes (hexadecimal, base64 or raw); `openssl rand -hex 32` makes \
                 one",
                path.display()
            )
        })
    }

    /// An id that is equal for equal values of a tenant, and lets nobody without the key test guesses.
    pub fn id_of(&self, tenant: TenantId, value: &[u8]) -> Digest {
        let mut derived = DigestBuilder::domain("grey/secret-id/v1");
        derived.field(&*self.bytes);
        derived.number(tenant.0.into());
        Digest::of(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &derived.finish().0), value).as_ref())
    }

    pub fn seal(&self, place: &SecretPlace<'_>, nonce: [u8; 12], value: &[u8]) -> Option<Vec<u8>> {
        let padded = value.len().checked_add(LENGTH_BYTES)?.next_multiple_of(PADDED_BYTES);
        let mut sealed = Vec::with_capacity(padded.checked_add(CHACHA20_POLY1305.tag_len())?);
        sealed.extend_from_slice(&u32::try_from(value.len()).ok()?.to_le_bytes());
        sealed.extend_from_slice(value);
        sealed.resize(padded, 0);
        let nonce = Nonce::assume_unique_for_key(nonce);
        self.cipher.seal_in_place_append_tag(nonce, place.bound(), &mut sealed).ok()?;
        Some(sealed)
    }

    /// The value of a secret. `None` if it was encrypted with another key or at another place, or is damaged.
    pub fn open(&self, place: &SecretPlace<'_>, secret: &SealedSecret) -> Option<Vec<u8>> {
        let mut sealed = Zeroizing::new(secret.sealed.clone());
        let nonce = Nonce::assume_unique_for_key(secret.nonce);
        let opened = self.cipher.open_in_place(nonce, place.bound(), &mut sealed).ok()?;
        let (length, value) = opened.split_first_chunk::<LENGTH_BYTES>()?;
        value.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?).map(<[u8]>::to_vec)
    }
}

/// The 32 bytes in a file's content, with or without a newline at its end.
fn parse(content: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
    // The last byte of a key as it is can look like the end of a line.
    let without = |line: &'_ [u8], end: u8| match line.split_last() {
        Some((last, before)) if *last == end && line.len() != 32 => before.to_vec(),
        _ => line.to_vec(),
    };
    let line = Zeroizing::new(without(content, b'\n'));
    let line = Zeroizing::new(without(&line, b'\r'));
    let bytes = match line.len() {
        // 32 hexadecimal digits are half a key, and not a whole one as it is.
        32 if !line.iter().all(u8::is_ascii_hexdigit) => line.to_vec(),
        64 => {
            let text = core::str::from_utf8(&line).ok()?.to_ascii_lowercase();
            text.parse::<Digest>().ok()?.0.to_vec()
        }
        43 => STANDARD.decode([line.as_slice(), b"="].concat()).ok()?,
        44 => STANDARD.decode(line.as_slice()).ok()?,
        _ => return None,
    };
    Some(Zeroizing::new(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: [u8; 32] = *b"\x00\x01is a key of 32 bytes, no text\n";

    fn place(name: &str, version: u64) -> SecretPlace<'_> {
        SecretPlace { cluster: Digest([1; 32]), tenant: TenantId(2), name, version }
    }

    fn sealed(key: &SecretsKey, value: &[u8]) -> SealedSecret {
        let nonce = [3; 12];
        SealedSecret {
            version: 1,
            key: key.id,
            nonce,
            sealed: key.seal(&place("A", 1), nonce, value).unwrap(),
            changed_wall_ms: 0,
            changed_by: String::new(),
        }
    }

    #[test]
    fn key_is_read_in_every_form_and_other_content_is_refused() {
        let hex = Digest(BYTES).to_string();
        let base64 = STANDARD.encode(BYTES);
        let newline = |text: &str| format!("{text}\n").into_bytes();
        let mut raw = BYTES.to_vec();
        assert_eq!(parse(&raw).unwrap()[..], BYTES);
        raw.push(b'\n');
        for form in [
            raw,
            newline(&hex),
            newline(&hex.to_uppercase()),
            format!("{hex}\r\n").into_bytes(),
            newline(&base64),
            newline(base64.trim_end_matches('=')),
        ] {
            assert_eq!(parse(&form).unwrap()[..], BYTES, "{form:?}");
        }
        for wrong in ["", "\n", &hex[..32], &hex[..63], &format!("{hex}0"), &base64[..40], &"-".repeat(64)] {
            assert!(parse(wrong.as_bytes()).is_none(), "{wrong}");
        }
    }

    #[test]
    fn error_of_a_key_file_does_not_repeat_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        assert!(SecretsKey::read(&path).err().unwrap().contains("No such file"));
        std::fs::write(&path, "hunter2").unwrap();
        let error = SecretsKey::read(&path).err().unwrap();
        assert!(error.contains("openssl") && !error.contains("hunter2"), "{error}");
    }

    #[test]
    fn secret_opens_only_at_its_place_and_with_its_key() {
        let (key, other) = (SecretsKey::new(BYTES).unwrap(), SecretsKey::new([9; 32]).unwrap());
        assert_ne!(key.id, other.id);
        for value in [&b""[..], b"hunter2", &[7; 64 * 1024]] {
            let secret = sealed(&key, value);
            assert!(secret.sealed.len() <= grey_core::limits::SEALED_SECRET_BYTES);
            assert_eq!(key.open(&place("A", 1), &secret).unwrap(), value);
            assert!(
                key.open(&place("B", 1), &secret).is_none() && key.open(&place("A", 2), &secret).is_none()
            );
            assert!(other.open(&place("A", 1), &secret).is_none());
            let foreign = SecretPlace { tenant: TenantId(3), ..place("A", 1) };
            assert!(key.open(&foreign, &secret).is_none());
        }
        // Values of about the same length have ciphertext of the same length.
        assert_eq!(sealed(&key, b"a").sealed.len(), sealed(&key, b"hunter2").sealed.len());
    }

    /// The published form of ciphertext. Stored secrets must stay readable.
    #[test]
    fn published_ciphertext_opens() {
        let key = SecretsKey::new(BYTES).unwrap();
        let secret = sealed(&key, b"hunter2");
        assert_eq!(key.id.to_string(), "90a10cb6526b05d6cea7e05851ca0f48d21083dd035ed069e8099bed9bf04604");
        assert_eq!(
            Digest::of(&secret.sealed).to_string(),
            "7aad2e0a519330c8e38bce611af4add9e310d83537e558e8c645589b214c5f06"
        );
    }
}
