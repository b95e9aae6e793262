//! The mounts that this process sees, as the kernel lists them.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// The list. Its paths can have any bytes, and the kernel reports changes of it.
pub(crate) const MOUNT_TABLE: &str = "/proc/self/mountinfo";

/// A line of the list.
pub(crate) struct Mount<'a> {
    pub(crate) device: &'a [u8],
    /// The part of the file system that is mounted.
    pub(crate) root: PathBuf,
    pub(crate) at: PathBuf,
    pub(crate) file_system: &'a [u8],
    options: &'a [u8],
}

/// The kernel writes some bytes of a path as 3 octal digits, such as `\040` for a space.
fn unescaped(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.push(digits.iter().fold(0, |byte, digit| byte << 3 | (digit & 7)));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}

impl Mount<'_> {
    pub(crate) fn all_in(table: &[u8]) -> impl Iterator<Item = Mount<'_>> {
        table.split(|byte| *byte == b'\n').filter_map(|line| {
            let mut fields = line.split(|byte| *byte == b' ').skip(2);
            let (device, root, at) = (fields.next()?, unescaped(fields.next()?), unescaped(fields.next()?));
            let mut fields = fields.skip_while(|field| *field != b"-").skip(1);
            let (file_system, options) = (fields.next()?, fields.nth(1).unwrap_or_default());
            Some(Mount { device, root, at, file_system, options })
        })
    }

    /// Whether its file system has an option.
    pub(crate) fn has(&self, option: &str) -> bool {
        self.options.split(|byte| *byte == b',').any(|found| found == option.as_bytes())
    }
}
