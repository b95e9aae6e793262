//! The interpreter of a program, which the kernel opens without a system call of the task.

use std::fs::File;
use std::os::unix::fs::FileExt;

use grey_machine::reads::state::open;

/// The kernel reads this much of a script's first line.
const HEAD_BYTES: usize = 256;
/// The size of a program header of a 64-bit ELF file, and the type of the one that names the loader.
const HEADER_BYTES: u64 = 56;
const PT_INTERP: u32 = 3;

fn bytes_at<const N: usize>(file: &File, offset: u64) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    file.read_at(&mut bytes, offset).ok().map(|_| bytes)
}

/// The path after `#!`, or the loader of an ELF file.
pub(super) fn of(program: &[u8]) -> Option<Vec<u8>> {
    let file = open(program).ok()?;
    let head: [u8; HEAD_BYTES] = bytes_at(&file, 0)?;
    if let Some(line) = head.strip_prefix(b"#!") {
        return line
            .split(|byte| b" \t\n\0".contains(byte))
            .find(|word| !word.is_empty())
            .map(<[u8]>::to_vec);
    }
    head.strip_prefix(b"\x7fELF\x02\x01")?;
    let first = u64::from_le_bytes(*head.get(32..)?.first_chunk()?);
    let count = u16::from_le_bytes(*head.get(56..)?.first_chunk()?);
    let mut headers = (0..u64::from(count)).map(|number| first.saturating_add(number * HEADER_BYTES));
    let header = headers.find(|at| bytes_at(&file, *at) == Some(PT_INTERP.to_le_bytes()))?;
    let name: [u8; 4_096] = bytes_at(&file, u64::from_le_bytes(bytes_at(&file, header.checked_add(8)?)?))?;
    name.split(|byte| *byte == 0).next().map(<[u8]>::to_vec)
}
