//! The records of an entry in the format `pax`. The parser splits them at newlines, so it loses a name that has one, and
//! the records after a binary attribute.

use tar::{EntryType, Header};

const BLOCK_BYTES: usize = size_of::<Header>();

/// The records that decide how an entry is unpacked.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PaxRecords {
    pub(crate) path: Option<Vec<u8>>,
    pub(crate) link_target: Option<Vec<u8>>,
    /// Whole seconds. The header may then have a rounded time, or 0.
    pub(crate) time_s: Option<u64>,
    /// The parser would take the map of holes for the file's content.
    pub(crate) is_sparse: bool,
}

/// The first record, as in `12 path=a/b\n`, and the rest. Its number counts all of its bytes.
fn record(records: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let digits = records.split(|byte| *byte == b' ').next()?;
    let (record, rest) = records.split_at_checked(str::from_utf8(digits).ok()?.parse().ok()?)?;
    let pair = record.get(digits.len() + 1..)?.strip_suffix(b"\n")?;
    let (key, value) = pair.split_at(pair.iter().position(|byte| *byte == b'=')?);
    Some((key, value.get(1..)?, rest))
}

/// The content of the header of type `x` among the headers of an entry.
fn extension(mut headers: &[u8]) -> Option<&[u8]> {
    loop {
        let (header, rest) = headers.split_at_checked(BLOCK_BYTES)?;
        let header = Header::from_byte_slice(header);
        let size_bytes = usize::try_from(header.entry_size().ok()?).ok()?;
        if header.entry_type() == EntryType::XHeader {
            return rest.get(..size_bytes);
        }
        headers = rest.get(size_bytes.checked_next_multiple_of(BLOCK_BYTES)?..)?;
    }
}

impl PaxRecords {
    /// Reads the bytes between the content of 2 entries. They begin with the padding of the earlier one.
    pub(crate) fn of(between: &[u8]) -> PaxRecords {
        let headers = between.get(between.len() % BLOCK_BYTES..).unwrap_or_default();
        let (mut records, mut found) = (extension(headers).unwrap_or_default(), PaxRecords::default());
        while let Some((key, value, rest)) = record(records) {
            match key {
                b"path" => found.path = Some(value.to_vec()),
                b"linkpath" => found.link_target = Some(value.to_vec()),
                b"mtime" => {
                    found.time_s =
                        str::from_utf8(value).ok().and_then(|time| time.split('.').next()?.parse().ok());
                }
                _ => found.is_sparse |= key.starts_with(b"GNU.sparse."),
            }
            records = rest;
        }
        found
    }
}
