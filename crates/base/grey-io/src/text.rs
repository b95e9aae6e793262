//! Text files as people save them: UTF-8 with or without a byte order mark, or UTF-16 with one.

/// The reason why a file is not readable as text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("line {line} is not UTF-8 text; save the file as UTF-8")]
    NotUtf8 { line: usize },
    #[error("it is damaged UTF-16 text; save the file as UTF-8")]
    NotUtf16,
    #[error("it has NUL bytes, like UTF-16 text without a byte order mark; save the file as UTF-8")]
    UnmarkedUtf16,
}

/// Decodes a file, and drops its byte order mark.
///
/// # Errors
/// When the file is neither UTF-8, nor UTF-16 with a byte order mark.
pub fn decode(mut bytes: Vec<u8>) -> Result<String, TextError> {
    match bytes.as_slice() {
        [0xFF, 0xFE, rest @ ..] => return utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => return utf16(rest, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, ..] => drop(bytes.drain(..3)),
        // A guess would misread a list whose items end with NUL.
        [0, _, ..] | [_, 0, ..] => return Err(TextError::UnmarkedUtf16),
        _ => {}
    }
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.as_bytes().get(..error.utf8_error().valid_up_to()).unwrap_or_default();
        TextError::NotUtf8 { line: 1 + valid.iter().filter(|byte| **byte == b'\n').count() }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text = char::decode_utf16(units.iter().map(|pair| unit(*pair))).collect::<Result<String, _>>();
    text.ok().filter(|_| rest.is_empty()).ok_or(TextError::NotUtf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_decoded_from_every_encoding_with_a_mark() {
        let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}a é\n".encode_utf16().flat_map(unit).collect()
        };
        for bytes in [
            "a é\n".as_bytes().to_vec(),
            "\u{feff}a é\n".as_bytes().to_vec(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(decode(bytes).unwrap(), "a é\n");
        }
        assert_eq!(decode(Vec::new()).unwrap(), "");
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        let latin = b"first\nsecond\ncaf\xe9\n".to_vec();
        assert_eq!(decode(latin), Err(TextError::NotUtf8 { line: 3 }));
        assert_eq!(decode(vec![0xFF, 0xFE, b'a']), Err(TextError::NotUtf16));
        for unmarked in [b"a\0b\0", b"\0a\0b"] {
            assert_eq!(decode(unmarked.to_vec()), Err(TextError::UnmarkedUtf16));
        }
    }
}
