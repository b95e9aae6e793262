//! Remembers digests between commands, so that unchanged files are not read again.
//!
//! Each record is a file whose name is a hash over the facts of the files that it describes. A changed file has other
//! facts, so no record is ever wrong, and old ones only need to be removed. A failure here costs only time.

use std::fs::Metadata;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use grey_proof::{Digest, DigestBuilder};

use super::platform::{changed_at, file_key};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const KEPT_FOR: Duration = DAY.saturating_mul(30);
/// The file whose time is that of the last removal of old records.
const SWEPT: &str = "swept";
/// A file can change again within one step of its clock without getting another time. The step is coarse on file
/// systems that keep whole seconds.
const FINE_STEP: Duration = Duration::from_millis(20);
const COARSE_STEP: Duration = Duration::from_secs(2);

/// The facts of some files.
pub(super) struct Facts {
    hash: DigestBuilder,
    /// Whether a further change of each file would show in its facts.
    is_settled: bool,
}

impl Facts {
    pub(super) fn new() -> Facts {
        Facts { hash: DigestBuilder::domain("grey/remembered/v1"), is_settled: true }
    }

    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.hash.field(bytes);
    }

    /// Adds a file that is read only after this call.
    pub(super) fn add_file(&mut self, facts: &Metadata) {
        let (device, inode) = file_key(facts);
        [device, inode, facts.len()].into_iter().for_each(|number| self.hash.number(number));
        let since_1970 = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let changed = changed_at(facts);
        for time in [facts.modified().ok(), changed] {
            self.hash.field(&time.map(since_1970).unwrap_or_default().as_nanos().to_le_bytes());
        }
        self.is_settled &= changed.is_some_and(|changed| {
            let step = if since_1970(changed).subsec_nanos() == 0 { COARSE_STEP } else { FINE_STEP };
            changed.elapsed().is_ok_and(|age| age > step)
        });
    }
}

/// The records in a directory; the default has none.
#[derive(Debug, Default)]
pub(super) struct Memory(Option<PathBuf>);

impl Memory {
    pub(super) fn open(directory: PathBuf) -> Memory {
        let memory = Memory(Some(directory));
        drop(memory.sweep());
        memory
    }

    /// The record for these facts. Without one, `compute` makes it.
    pub(super) fn recall<E>(
        &self,
        facts: Facts,
        compute: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Vec<u8>, E> {
        let Some(directory) = self.0.as_ref().filter(|_| facts.is_settled) else { return compute() };
        let path = directory.join(facts.hash.finish().to_string());
        // A crash, or another command at the same moment, can leave a part of a record.
        let stored = std::fs::read(&path).unwrap_or_default();
        if let Some((_, record)) =
            stored.split_first_chunk().filter(|(sum, record)| Digest::of(record).0 == **sum)
        {
            return Ok(record.to_vec());
        }
        let record = compute()?;
        drop(
            std::fs::create_dir_all(directory)
                .and_then(|()| std::fs::write(path, [&Digest::of(&record).0[..], &record].concat())),
        );
        Ok(record)
    }

    fn sweep(&self) -> std::io::Result<()> {
        let Some(directory) = &self.0 else { return Ok(()) };
        let age = |facts: Metadata| facts.modified().ok()?.elapsed().ok();
        if directory.join(SWEPT).metadata().ok().and_then(age).is_some_and(|age| age < DAY) {
            return Ok(());
        }
        std::fs::write(directory.join(SWEPT), "")?;
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            if age(entry.metadata()?).is_none_or(|age| age > KEPT_FOR) {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn record_is_recalled_until_its_file_changes_even_with_the_same_size_and_time() {
        let folder = tempfile::tempdir().unwrap();
        let (memory, path) = (Memory::open(folder.path().join("memory")), folder.path().join("file"));
        let settled = || loop {
            let mut facts = Facts::new();
            facts.add_file(&path.metadata().unwrap());
            if facts.is_settled {
                return facts;
            }
        };
        let recalled = |facts, computed: &str| memory.recall(facts, || Ok::<_, ()>(computed.into())).unwrap();
        std::fs::write(&path, "one").unwrap();
        let time = path.metadata().unwrap().modified().unwrap();
        assert_eq!(recalled(Facts { is_settled: false, ..settled() }, "too early"), b"too early");
        assert_eq!([recalled(settled(), "1"), recalled(settled(), "again")], [b"1", b"1"]);
        std::fs::write(&path, "two").unwrap();
        std::fs::File::open(&path).unwrap().set_modified(time).unwrap();
        assert_eq!(recalled(settled(), "2"), b"2");
    }
}
