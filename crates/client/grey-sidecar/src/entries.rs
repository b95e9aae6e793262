//! A list of files with their data. The changes of a project travel so to a process, and the files of a call back.
//!
//! Each entry has a head of [`HEAD_BYTES`], its path, and its data. `grey/worker/carrying.py` has the other end.

use std::io::{self, Read, Write};

const HEAD_BYTES: usize = 1 + 2 + 4 + 8 + 8;
const MAX_PATH_BYTES: u32 = 1 << 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    File = b'f' as isize,
    Directory = b'd' as isize,
    /// Its data is the target.
    Link = b'l' as isize,
    Removed = b'r' as isize,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Head {
    pub kind: Kind,
    pub mode: u16,
    pub path: Vec<u8>,
    pub size_bytes: u64,
    pub modified_ns: i64,
}

impl Head {
    pub fn write(&self, to: &mut impl Write) -> io::Result<()> {
        to.write_all(&[self.kind as u8])?;
        to.write_all(&self.mode.to_le_bytes())?;
        to.write_all(&(self.path.len() as u32).to_le_bytes())?;
        to.write_all(&self.size_bytes.to_le_bytes())?;
        to.write_all(&self.modified_ns.to_le_bytes())?;
        to.write_all(&self.path)
    }

    /// `None` at the end of the list.
    pub fn read(from: &mut impl Read) -> io::Result<Option<Head>> {
        let mut letter = [0];
        if from.read(&mut letter)? == 0 {
            return Ok(None);
        }
        let kinds = [Kind::File, Kind::Directory, Kind::Link, Kind::Removed];
        let kind = kinds.into_iter().find(|kind| [*kind as u8] == letter);
        let kind = kind.ok_or_else(|| io::Error::other("an entry has an unknown kind"))?;
        let mode = u16::from_le_bytes(next(from)?);
        let path_bytes = u32::from_le_bytes(next(from)?);
        let size_bytes = u64::from_le_bytes(next(from)?);
        let modified_ns = i64::from_le_bytes(next(from)?);
        if path_bytes > MAX_PATH_BYTES {
            return Err(io::Error::other("the path of an entry is too long"));
        }
        let mut path = vec![0; path_bytes as usize];
        from.read_exact(&mut path)?;
        Ok(Some(Head { kind, mode, path, size_bytes, modified_ns }))
    }

    /// The size of the whole entry.
    pub fn entry_bytes(path: &[u8], size_bytes: u64) -> u64 {
        (HEAD_BYTES + path.len()) as u64 + size_bytes
    }
}

fn next<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_is_read_as_it_was_written_and_refused_if_it_is_cut() {
        let head =
            Head { kind: Kind::File, mode: 0o640, path: b"a/\xff".to_vec(), size_bytes: 0, modified_ns: -1 };
        let mut bytes = Vec::new();
        head.write(&mut bytes).unwrap();
        assert_eq!(bytes.len() as u64, Head::entry_bytes(&head.path, 0));
        assert_eq!(Head::read(&mut &bytes[..]).unwrap(), Some(head));
        for end in 1..bytes.len() {
            assert!(Head::read(&mut &bytes[..end]).is_err());
        }
        assert!(Head::read(&mut &b"?"[..]).is_err());
    }
}
