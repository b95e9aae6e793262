//! Reads one member of a wheel or a conda package whose digest has been checked.

use std::io::Read;

const STORED: usize = 0;
const DEFLATED: usize = 8;

/// The content of the first member whose name is wanted.
pub(super) fn member(archive: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Option<Box<dyn Read + '_>> {
    let number = |at: usize, bytes: usize| {
        Some(archive.get(at..at + bytes)?.iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    };
    let end = memchr::memmem::rfind(archive, b"PK\x05\x06")?;
    let mut entry = number(end + 16, 4)?;
    for _ in 0..number(end + 10, 2)? {
        let name = archive.get(entry + 46..)?.get(..number(entry + 28, 2)?)?;
        if is_wanted(name) {
            let header = number(entry + 42, 4)?;
            let data = archive.get(header + 30 + number(header + 26, 2)? + number(header + 28, 2)?..)?;
            // With ZIP64 the size is a mark. The compressed streams in these archives know their own end.
            let data = data.get(..number(entry + 20, 4)?).unwrap_or(data);
            return match number(entry + 10, 2)? {
                STORED => Some(Box::new(data)),
                DEFLATED => Some(Box::new(flate2::bufread::DeflateDecoder::new(data))),
                _ => None,
            };
        }
        entry += 46 + name.len() + number(entry + 30, 2)? + number(entry + 32, 2)?;
    }
    None
}
