//! The tier and the owner that a certificate names. Each statement under that certificate repeats them.

use core::fmt;
use core::ops::Deref;

use grey_proof::{Certificate, split_tier};

use super::limits;
use super::task::Tier;

/// The names of tiers in certificates and statements.
const NAMES: [&str; 7] = [
    "software",
    "measured-tpm",
    "hardware-degraded",
    "hardware",
    "lab-measured-tpm",
    "lab-hardware-degraded",
    "lab-hardware",
];

const MAX_BYTES: usize = "lab-hardware-degraded+owner=".len() + limits::OWNER_BYTES;

/// The field `tier` of a certificate. It is stored inline, because a signer is copied for each report.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CertifiedTier {
    bytes: [u8; MAX_BYTES],
    length: usize,
}

impl CertifiedTier {
    /// The tier without the owner.
    pub fn name(&self) -> &str {
        split_tier(self).0
    }

    pub fn owner(&self) -> Option<&str> {
        split_tier(self).1
    }
}

/// A text that no cluster certifies counts as `software`.
impl From<&str> for CertifiedTier {
    fn from(text: &str) -> CertifiedTier {
        let is_known = text.len() <= MAX_BYTES && NAMES.contains(&split_tier(text).0);
        let text = if is_known { text } else { Tier::Software.name() };
        let mut bytes = [0; MAX_BYTES];
        bytes.iter_mut().zip(text.bytes()).for_each(|(place, byte)| *place = byte);
        CertifiedTier { bytes, length: text.len() }
    }
}

impl Deref for CertifiedTier {
    type Target = str;

    fn deref(&self) -> &str {
        self.bytes.get(..self.length).and_then(|bytes| core::str::from_utf8(bytes).ok()).unwrap_or_default()
    }
}

impl fmt::Debug for CertifiedTier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, formatter)
    }
}

/// The tier that a stored certificate names. Certificates that the state does not have, as in a cluster of a single
/// process, are of the tier `software`.
pub fn certified_tier(envelope: Option<&[u8]>) -> CertifiedTier {
    envelope.and_then(Certificate::tier_of_stored).unwrap_or_default().as_str().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tier_has_room_for_the_longest_owner() {
        let owner = "o".repeat(limits::OWNER_BYTES);
        for name in NAMES {
            let tier = CertifiedTier::from(grey_proof::tier_with_owner(name, Some(&owner)).as_str());
            assert_eq!((tier.name(), tier.owner()), (name, Some(owner.as_str())));
        }
        assert_eq!(&*CertifiedTier::from("gold+owner=lab"), "software");
    }
}
