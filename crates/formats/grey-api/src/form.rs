//! Encoded parts of addresses and forms.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// All characters but those that RFC 3986 calls unreserved.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A text as a part of an address.
pub fn percent_encoded(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The inverse of [`percent_encoded`]. Bytes that are not UTF-8 become replacement characters.
pub fn percent_decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// The fields of a form, or a query.
pub fn form_encoded(fields: &[(&str, &str)]) -> String {
    let fields: Vec<String> =
        fields.iter().map(|(name, value)| format!("{name}={}", percent_encoded(value))).collect();
    fields.join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_characters_of_values_are_encoded() {
        assert_eq!(form_encoded(&[("a", "b c&d=ä"), ("e", "-._~/+")]), "a=b%20c%26d%3D%C3%A4&e=-._~%2F%2B");
        assert_eq!(form_encoded(&[]), "");
    }
}
