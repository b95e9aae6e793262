//! Measurements in policies: a fixed number of bytes as hexadecimal digits.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// A digest of `N` bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HexDigest<const N: usize>(pub [u8; N]);

impl<const N: usize> HexDigest<N> {
    /// Reads digits of either case. Tools print digests with `sha256:` or `0x` in front, and with colons or spaces
    /// between the bytes.
    ///
    /// # Errors
    /// The reason, for people.
    pub fn parse(text: &str) -> Result<HexDigest<N>, String> {
        let digits = text.trim();
        let digits = ["0x", "0X", "sha256:", "sha384:"].iter().find_map(|mark| digits.strip_prefix(mark));
        let digits: Vec<u8> = digits
            .unwrap_or(text)
            .bytes()
            .filter(|byte| !matches!(byte, b':' | b' ' | b'\t' | b'\r' | b'\n'))
            .collect();
        let expected = N * 2;
        if digits.len() != expected {
            return Err(format!("{text:?} has {} hexadecimal digits, expected {expected}", digits.len()));
        }
        let mut bytes = [0; N];
        hex::decode_to_slice(digits, &mut bytes)
            .map_err(|_| format!("{text:?} has a character that is not a hexadecimal digit"))?;
        Ok(HexDigest(bytes))
    }
}

impl<const N: usize> fmt::Display for HexDigest<N> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&hex::encode(self.0))
    }
}

impl<const N: usize> fmt::Debug for HexDigest<N> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{self}")
    }
}

impl<const N: usize> Serialize for HexDigest<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de, const N: usize> Deserialize<'de> for HexDigest<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<HexDigest<N>, D::Error> {
        let text = String::deserialize(deserializer)?;
        HexDigest::parse(&text).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn digest_is_read_as_tools_print_it() {
        let expected = HexDigest([0xab, 0x01]);
        for text in ["ab01", "AB01", "0xab01", "sha256:ab01", "ab:01", " AB 01\n"] {
            assert_eq!(HexDigest::parse(text), Ok(expected), "{text:?}");
        }
        assert_eq!(
            HexDigest::<2>::parse("ab0").unwrap_err(),
            r#""ab0" has 3 hexadecimal digits, expected 4"#
        );
        assert!(HexDigest::<2>::parse("+b01").unwrap_err().contains("not a hexadecimal digit"));
    }
}
