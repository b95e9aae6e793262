//! Reads gzip and zstd, and compares their checksums.

use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

use flate2::bufread::GzDecoder;
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

use crate::error::{Excess, TreeError};

const BUFFER_BYTES: usize = 256 * 1024;
/// The first byte of a gzip member, and of a Zstandard frame.
const GZIP: u8 = 0x1f;
const ZSTANDARD: u8 = 0x28;
/// The largest window of a Zstandard frame, as for `zstd -d`. The decoder keeps a whole window in the worker's memory.
const MAX_WINDOW_BYTES: u64 = 128 * 1024 * 1024;

/// Gzip members or Zstandard frames, one after another.
enum Frames<R: BufRead> {
    Between(R),
    Gzip(Box<GzDecoder<R>>),
    Zstandard(Box<StreamingDecoder<Chain<Cursor<Vec<u8>>, R>, FrameDecoder>>),
    Over,
}

/// Reads the header of a Zstandard frame up to its window size, and checks that size (RFC 8878, section 3.1.1.1).
fn bounded_header(source: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut start = [0; 5];
    source.read_exact(&mut start)?;
    let [.., flags] = start;
    let is_single_segment = flags & 0x20 != 0;
    // A single segment has the size of its content as its window.
    let (dictionary_bytes, size_bytes) =
        if is_single_segment { ((1 << (flags & 3)) / 2, 1 << (flags >> 6)) } else { (0, 1) };
    let mut rest = vec![0; dictionary_bytes + size_bytes];
    source.read_exact(&mut rest)?;
    let size = rest.iter().skip(dictionary_bytes).rfold(0, |size, byte| size << 8 | u64::from(*byte));
    let window_bytes = if is_single_segment { size } else { (128 << (size >> 3)) * (8 + (size & 7)) };
    if window_bytes > MAX_WINDOW_BYTES {
        return Err(io::Error::other(Excess::Window));
    }
    Ok([&start[..], &rest].concat())
}

impl<R: BufRead> Frames<R> {
    /// Begins the next frame.
    fn next(mut source: R) -> io::Result<Frames<R>> {
        Ok(match source.fill_buf()?.first() {
            Some(&GZIP) => Frames::Gzip(Box::new(GzDecoder::new(source))),
            Some(&ZSTANDARD) => {
                let frame = Cursor::new(bounded_header(&mut source)?).chain(source);
                Frames::Zstandard(Box::new(StreamingDecoder::new(frame).map_err(io::Error::other)?))
            }
            // A skippable frame, as `pzstd` writes them (RFC 8878, section 3.1.2).
            Some(0x50..=0x5f) => {
                let mut head = [0; 8];
                source.read_exact(&mut head)?;
                let [_, _, _, _, length @ ..] = head;
                io::copy(&mut source.by_ref().take(u32::from_le_bytes(length).into()), &mut io::sink())?;
                Frames::Between(source)
            }
            // Some programs fill the last block with zeros. The parser notices an archive that ends early.
            None | Some(0) => Frames::Over,
            Some(_) => return Err(io::ErrorKind::InvalidData.into()),
        })
    }
}

impl<R: BufRead> Read for Frames<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = match self {
                Frames::Over => return Ok(0),
                Frames::Between(_) => 0,
                Frames::Gzip(decoder) => decoder.read(into)?,
                Frames::Zstandard(decoder) => decoder.read(into)?,
            };
            if read > 0 || into.is_empty() {
                return Ok(read);
            }
            *self = match std::mem::replace(self, Frames::Over) {
                Frames::Over => Frames::Over,
                Frames::Between(source) => Frames::next(source)?,
                Frames::Gzip(decoder) => Frames::Between(decoder.into_inner()),
                Frames::Zstandard(decoder) => {
                    // The library leaves this comparison to its caller.
                    let (source, frame) = decoder.into_parts();
                    if frame
                        .get_checksum_from_data()
                        .is_some_and(|sum| Some(sum) != frame.get_calculated_checksum())
                    {
                        return Err(io::ErrorKind::InvalidData.into());
                    }
                    Frames::Between(source.into_inner().1)
                }
            };
        }
    }
}

/// Whether the beginning of a file belongs to a compression that can be read.
pub(crate) fn is_compressed(head: &[u8]) -> Result<bool, TreeError> {
    let unknown = |name: &str| {
        Err(TreeError::Refused(format!("the archive is compressed with {name}; use gzip or zstd")))
    };
    match head {
        [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Ok(true),
        // A tar archive begins with the name of its first file, which can have the same 3 letters.
        [b'B', b'Z', b'h', b'1'..=b'9', 0x31 | 0x17, 0x41 | 0x72, ..] => unknown("bzip2"),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => unknown("xz"),
        [b'P', b'K', 3, 4, ..] => Err(TreeError::Refused("it is a zip file; write a tar archive".to_owned())),
        _ => Ok(false),
    }
}

/// The content of an archive or a layer without its compression. A wrong checksum is an error at the end.
pub(crate) fn decompressed<'a>(reader: impl Read + 'a) -> Result<Box<dyn Read + 'a>, TreeError> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
    let head = reader.fill_buf().map_err(TreeError::io("read", "the archive"))?;
    Ok(if is_compressed(head)? { Box::new(Frames::Between(reader)) } else { Box::new(reader) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zstandard_window_is_bounded() {
        // After the flags: the exponent and mantissa of a window, or the size of a single segment.
        for (rest, fits) in [
            (&[0, 17 << 3][..], true),
            (&[0, 17 << 3 | 1], false),
            (&[0, 0xff], false),
            (&[0x20, 0xff], true),
            (&[0xa0, 0, 0, 0, 8], true),
            (&[0xa1, 0, 1, 0, 0, 8], false),
            (&[0xe0, 0, 0, 0, 0, 1, 0, 0, 0], false),
        ] {
            let header = [&[0x28, 0xb5, 0x2f, 0xfd], rest].concat();
            let error = decompressed(header.as_slice()).unwrap().read(&mut [0]).unwrap_err();
            assert_eq!(TreeError::parser(error).to_string().contains("--long"), !fits, "{rest:?}");
        }
    }

    #[test]
    fn other_compressions_are_named() {
        for (head, name) in [(&b"BZh91AY&SY"[..], "bzip2"), (b"\xfd7zXZ\0", "xz"), (b"PK\x03\x04", "zip")] {
            assert!(is_compressed(head).unwrap_err().to_string().contains(name));
        }
        assert!(!is_compressed(b"").unwrap());
        assert!(!is_compressed(b"BZhang.csv").unwrap());
    }
}
