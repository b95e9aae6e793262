//! The file with which an attempt starts: its plan, for the guard, then the worker's record, which the next worker
//! reads when it adopts the attempt. The file is in memory and exists while a process has it open.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;

use rustix::fs::MemfdFlags;

use super::plan::{LENGTH_BYTES, PLAN_BYTES, Plan, ResourceCaps};
use crate::sandbox::spec::Confinement;

/// The most bytes of a record.
const RECORD_BYTES: usize = 16 * 1024 * 1024;

/// Writes a plan and a record into a new file.
pub(crate) fn write(plan: &Plan, record: &[u8]) -> io::Result<OwnedFd> {
    let mut bytes = plan.encode();
    bytes.extend_from_slice(record);
    of_bytes(&bytes)
}

/// Creates a file in memory.
pub(crate) fn of_bytes(bytes: &[u8]) -> io::Result<OwnedFd> {
    let descriptor = rustix::fs::memfd_create("grey-attempt", MemfdFlags::CLOEXEC)?;
    let mut file = File::from(descriptor);
    file.write_all(bytes)?;
    Ok(file.into())
}

/// The part of the file that the next worker reads.
#[derive(Debug, PartialEq, Eq, Default)]
pub(crate) struct Kept {
    pub(crate) resource_caps: Option<ResourceCaps>,
    pub(crate) confinement: Option<Confinement>,
    pub(crate) record: Vec<u8>,
}

/// Reads limits and surroundings of the plan, and the record. Fails if the plan or the record has an invalid length.
pub(crate) fn read(file: OwnedFd) -> io::Result<Kept> {
    let file = File::from(file);
    let mut length = [0; LENGTH_BYTES];
    file.read_exact_at(&mut length, 0)?;
    let plan = usize::try_from(u32::from_le_bytes(length)).unwrap_or(usize::MAX);
    let begin = LENGTH_BYTES.saturating_add(plan);
    let end = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    let length = end.checked_sub(begin).filter(|length| plan <= PLAN_BYTES && *length <= RECORD_BYTES);
    let mut record = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
    file.read_exact_at(&mut record, begin as u64)?;
    let mut bytes = vec![0; plan];
    file.read_exact_at(&mut bytes, LENGTH_BYTES as u64)?;
    let (resource_caps, confinement) =
        Plan::decode(&bytes).map_or((None, None), |plan| (plan.resource_caps, plan.confinement));
    Ok(Kept { resource_caps, confinement, record })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_round_trips_and_file_without_record_is_refused() {
        let (plan, _) = (Plan::decode(&crate::fuzzing::examples()[0]).unwrap(), ());
        let kept = Kept { record: b"kept".to_vec(), ..Kept::default() };
        assert_eq!(read(write(&plan, b"kept").unwrap()).unwrap(), kept);
        assert_eq!(read(write(&plan, b"").unwrap()).unwrap(), Kept::default());
        let file = |bytes: &[u8]| {
            let mut file = File::from(rustix::fs::memfd_create("test", MemfdFlags::CLOEXEC).unwrap());
            file.write_all(bytes).unwrap();
            OwnedFd::from(file)
        };
        for wrong in [&b""[..], b"\x01\0\0", b"\x09\0\0\0short", b"\xff\xff\xff\xffx"] {
            assert!(read(file(wrong)).is_err(), "{wrong:?} has a record");
        }
    }
}
