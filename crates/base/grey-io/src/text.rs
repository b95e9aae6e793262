//! The reader of text files. A byte order mark decides the encoding, and everything else is UTF-8. Other bytes are
//! refused, because a guess gives wrong values without an error.

use std::borrow::Cow;
use std::io::{self, Cursor, Read};

pub use encoding_rs::Encoding;
use encoding_rs::{DecoderResult, UTF_8};

/// The most bytes of a stream in UTF-16, which is converted as a whole.
const MAX_CONVERTED_BYTES: u64 = 256 * 1024 * 1024;
const MAX_MARK_BYTES: u64 = 3;

/// The reason why a file is not readable as text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("line {line} is not {encoding} text; save the file as UTF-8")]
    Malformed { line: usize, encoding: &'static str },
    #[error("it has NUL bytes, like UTF-16 text without a byte order mark; save the file as UTF-8")]
    UnmarkedUtf16,
    #[error("the text is UTF-16 and too long; save it as UTF-8")]
    TooLong,
}

/// Decodes a file, and drops its byte order mark.
///
/// # Errors
/// When the file is neither UTF-8, nor UTF-16 with a byte order mark.
pub fn decode(bytes: impl AsRef<[u8]>) -> Result<String, TextError> {
    decode_as(bytes.as_ref(), UTF_8)
}

/// Like [`decode`], for a file whose user has named its encoding. A byte order mark still wins.
///
/// # Errors
/// When the bytes are not valid in the encoding.
pub fn decode_as(bytes: &[u8], encoding: &'static Encoding) -> Result<String, TextError> {
    let mut decoder = encoding.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.ok_or(TextError::TooLong)?);
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    if looks_like_utf16(text.as_bytes()) {
        return Err(TextError::UnmarkedUtf16);
    }
    if result != DecoderResult::InputEmpty {
        // The text ends before the first bad byte.
        let line = 1 + text.matches('\n').count();
        return Err(TextError::Malformed { line, encoding: decoder.encoding().name() });
    }
    // Files that were joined, as by `cat`, have their marks at the starts of lines.
    Ok(if text.contains("\n\u{feff}") { text.replace("\n\u{feff}", "\n") } else { text })
}

/// UTF-16 with letters of ASCII is also valid UTF-8, with a NUL byte beside each letter.
fn looks_like_utf16(start: &[u8]) -> bool {
    matches!(start, [0, _, ..] | [_, 0, ..])
}

/// Whether a byte order mark says that a file is UTF-16.
pub fn is_utf16(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// Bytes without the mark of UTF-8: for formats that allow any bytes, such as Git's, and for a line of joined files.
pub fn without_mark(bytes: &[u8]) -> &[u8] {
    match Encoding::for_bom(bytes) {
        Some((encoding, length)) if encoding == UTF_8 => &bytes[length..],
        _ => bytes,
    }
}

/// A text in which bad bytes are replaced. It is only for searching a file that another program reads by its own
/// rules, such as source code. No value for a task may come from it.
pub fn for_search(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// A stream as UTF-8 without a byte order mark. A stream in UTF-8 may be endless, so its reader checks each line.
///
/// # Errors
/// Those of the stream, and [`TextError`] as invalid data.
pub fn as_utf8(mut reader: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    let mut bytes = Vec::new();
    reader.by_ref().take(MAX_MARK_BYTES).read_to_end(&mut bytes)?;
    let invalid = |error: TextError| io::Error::new(io::ErrorKind::InvalidData, error);
    if looks_like_utf16(&bytes) {
        return Err(invalid(TextError::UnmarkedUtf16));
    }
    if !is_utf16(&bytes) {
        return Ok(Box::new(Cursor::new(without_mark(&bytes).to_vec()).chain(reader)));
    }
    reader.take(MAX_CONVERTED_BYTES).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_CONVERTED_BYTES {
        return Err(invalid(TextError::TooLong));
    }
    Ok(Box::new(Cursor::new(decode(bytes).map_err(invalid)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn text_and_stream_are_decoded_from_every_encoding_with_a_mark() {
        for text in ["a é\n", ""] {
            for bytes in [
                text.as_bytes().to_vec(),
                format!("\u{feff}{text}").into_bytes(),
                utf16(text, u16::to_le_bytes),
                utf16(text, u16::to_be_bytes),
            ] {
                assert_eq!(decode(&bytes).unwrap(), text);
                assert_eq!(io::read_to_string(as_utf8(Cursor::new(bytes)).unwrap()).unwrap(), text);
            }
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        let message = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(message(b"first\nsecond\ncaf\xe9\n"), "line 3 is not UTF-8 text; save the file as UTF-8");
        let cut = [utf16("a\n", u16::to_le_bytes), vec![b'b']].concat();
        assert_eq!(message(&cut), "line 2 is not UTF-16LE text; save the file as UTF-8");
        for unmarked in [b"a\0b\0", b"\0a\0b"] {
            assert_eq!(decode(unmarked), Err(TextError::UnmarkedUtf16));
            assert!(as_utf8(Cursor::new(unmarked)).is_err());
        }
    }

    #[test]
    fn named_encoding_counts_unless_there_is_a_mark() {
        let cyrillic = Encoding::for_label(b"windows-1251").unwrap();
        assert_eq!(decode_as(b"\xc8\xe2\xe0\xed", cyrillic).unwrap(), "Иван");
        assert_eq!(decode_as("\u{feff}Иван".as_bytes(), cyrillic).unwrap(), "Иван");
    }
}
