//! The facts about files that no digest covers: the modification times of inputs, and the changes of a task.
//!
//! Times are nanoseconds since 1970. Numbers are little-endian.

use crate::error::DirectoryError;

/// Encodes the times of a task's inputs. The first list is for its files, and one for the entries of each directory
/// follows. Each list is its length in 8 bytes, and then 8 bytes for each time.
pub fn encode_times<'a>(lists: impl IntoIterator<Item = &'a [i64]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for times in lists {
        bytes.extend((times.len() as u64).to_le_bytes());
        bytes.extend(times.iter().flat_map(|time| time.to_le_bytes()));
    }
    bytes
}

/// # Errors
/// A list is cut off.
pub fn decode_times(bytes: &[u8]) -> Result<Vec<Vec<i64>>, DirectoryError> {
    let malformed = || DirectoryError::Malformed("list of times");
    let (mut words, []) = bytes.as_chunks::<8>() else { return Err(malformed()) };
    let mut lists = Vec::new();
    while let Some(length) = words.split_off_first() {
        let length = usize::try_from(u64::from_le_bytes(*length)).unwrap_or(usize::MAX);
        let times = words.split_off(..length).ok_or_else(malformed)?;
        lists.push(times.iter().copied().map(i64::from_le_bytes).collect());
    }
    Ok(lists)
}

/// An entry in the list of a task's changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change<'a> {
    /// A path of the project that is gone.
    Removed(&'a [u8]),
    /// An output file, or a directory above one, with its modification time.
    Modified(&'a [u8], i64),
}

impl Change<'_> {
    /// Appends `-`, or `+` and the time, and then the path and a NUL.
    pub fn encode(self, list: &mut Vec<u8>) {
        let path = match self {
            Change::Removed(path) => {
                list.push(b'-');
                path
            }
            Change::Modified(path, time_ns) => {
                list.push(b'+');
                list.extend(time_ns.to_le_bytes());
                path
            }
        };
        list.extend(path.iter().chain(b"\0"));
    }
}

/// # Errors
/// An entry is cut off, or of an unknown kind.
pub fn decode_changes(mut list: &[u8]) -> Result<Vec<Change<'_>>, DirectoryError> {
    let mut changes = Vec::new();
    while !list.is_empty() {
        changes.push(next_change(&mut list).ok_or(DirectoryError::Malformed("list of changes"))?);
    }
    Ok(changes)
}

fn next_change<'a>(list: &mut &'a [u8]) -> Option<Change<'a>> {
    let time_ns = match list.split_off_first()? {
        b'-' => None,
        b'+' => Some(i64::from_le_bytes(list.split_off(..8)?.try_into().ok()?)),
        _ => return None,
    };
    let path = list.split_off(..list.iter().position(|byte| *byte == 0)?)?;
    list.split_off_first();
    Some(time_ns.map_or(Change::Removed(path), |time_ns| Change::Modified(path, time_ns)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_keep_their_lists_and_a_cut_one_is_refused() {
        let lists = [vec![], vec![-1, i64::MAX]];
        let bytes = encode_times(lists.iter().map(Vec::as_slice));
        assert_eq!(decode_times(&bytes).unwrap(), lists);
        assert!((9..bytes.len()).all(|end| decode_times(&bytes[..end]).is_err()));
        assert!(decode_times(&[0xff; 8]).is_err());
    }

    #[test]
    fn changes_keep_their_bytes_and_a_cut_one_is_refused() {
        let changes = [Change::Removed(b"a"), Change::Modified(b"b/\xff", 256)];
        let mut list = Vec::new();
        changes.iter().for_each(|change| change.encode(&mut list));
        assert_eq!(list, b"-a\0+\0\x01\0\0\0\0\0\0b/\xff\0");
        assert_eq!(decode_changes(&list).unwrap(), changes);
        assert!((4..list.len()).all(|end| decode_changes(&list[..end]).is_err()));
    }
}
