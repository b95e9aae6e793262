//! Makes forks of this binary cheap.
//!
//! The loader writes addresses into megabytes of the binary's constants and then makes them read-only (RELRO). A fork
//! copies the page table entry of every written page, and an exit frees it again. Pages of a file cost neither.
#![allow(unsafe_code, reason = "mapping memory has no safe form; each use says why it is sound")]

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;

use rustix::fs::{MemfdFlags, SealFlags};

use super::system::SingleThread;

/// Replaces the relocated constants with a sealed file in memory that has the same bytes.
pub(crate) fn move_to_file(_proof: &SingleThread) -> io::Result<()> {
    let pages = pages().ok_or(io::ErrorKind::NotFound)?;
    let start = std::ptr::with_exposed_provenance_mut::<u8>(pages.start);
    let mut file =
        File::from(rustix::fs::memfd_create("grey-relro", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
    // SAFETY: the loader has filled these pages. They stay mapped, and nothing writes to them once `main` runs.
    file.write_all(unsafe { std::slice::from_raw_parts(start, pages.len()) })?;
    // All guards share the file, so none may change it for the others.
    rustix::fs::fcntl_add_seals(&file, SealFlags::WRITE | SealFlags::SHRINK | SealFlags::GROW)?;
    let flags = libc::MAP_PRIVATE | libc::MAP_FIXED;
    // SAFETY: one call replaces the pages with the same bytes, and no other thread reads them meanwhile.
    let mapped =
        unsafe { libc::mmap(start.cast(), pages.len(), libc::PROT_READ, flags, file.as_raw_fd(), 0) };
    if mapped == libc::MAP_FAILED { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The addresses of the whole pages in the RELRO segment of the main program.
fn pages() -> Option<Range<usize>> {
    unsafe extern "C" fn read_first(
        object: *mut libc::dl_phdr_info,
        _size: usize,
        found: *mut libc::c_void,
    ) -> libc::c_int {
        // SAFETY: the C library describes a loaded object with that many headers, and `found` is the variable below.
        unsafe {
            let headers = std::slice::from_raw_parts((*object).dlpi_phdr, (*object).dlpi_phnum.into());
            let relro = headers.iter().find(|header| header.p_type == libc::PT_GNU_RELRO);
            *found.cast::<Option<(u64, u64)>>() =
                relro.map(|header| ((*object).dlpi_addr.wrapping_add(header.p_vaddr), header.p_memsz));
        }
        // The main program comes first, and this ends the iteration.
        1
    }
    let mut found: Option<(u64, u64)> = None;
    // SAFETY: `found` lives through the call and has the type that `read_first` writes.
    unsafe { libc::dl_iterate_phdr(Some(read_first), (&raw mut found).cast()) };
    let (start, size_bytes) = found?;
    let end = usize::try_from(start.checked_add(size_bytes)?).ok()?;
    let page_bytes = rustix::param::page_size();
    let start = usize::try_from(start).ok()?.checked_next_multiple_of(page_bytes)?;
    Some(start..end.checked_sub(end.checked_rem(page_bytes)?)?).filter(|pages| !pages.is_empty())
}
