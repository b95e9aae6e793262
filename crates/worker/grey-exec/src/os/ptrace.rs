//! Tracing of processes that a seccomp filter stops at some system calls.
#![allow(unsafe_code, reason = "rustix has no ptrace")]

use std::io;
use std::os::unix::fs::FileExt;

use libc::c_long;
use rustix::process::Pid;

// The types of these constants differ between C libraries.
const CONT: c_long = 7;
const GETREGSET: c_long = 0x4204;
const SEIZE: c_long = 0x4206;
const LISTEN: c_long = 0x4208;
const GET_SYSCALL_INFO: c_long = 0x420e;
const EVENT_STOP: libc::c_int = 128;

/// Text is read in pieces that end at a multiple of this, so that none reaches into a page that may not exist.
const PIECE_BYTES: usize = 512;
const MAX_PATH_BYTES: usize = 4_096;

/// The kernel's `struct ptrace_syscall_info` at a stop by a filter.
#[repr(C)]
#[derive(Debug, Default)]
pub(crate) struct Call {
    kind: [u8; 4],
    pub(crate) architecture: u32,
    pointers: [u64; 2],
    pub(crate) number: u64,
    pub(crate) arguments: [u64; 6],
}

fn checked(result: c_long) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn request(request: c_long, process: Pid, data: libc::c_int) -> io::Result<()> {
    let (process, data) = (c_long::from(process.as_raw_nonzero().get()), c_long::from(data));
    // SAFETY: the requests of this module's callers take a number, and touch no memory.
    checked(unsafe { libc::syscall(libc::SYS_ptrace, request, process, 0usize, data) })
}

/// Traces a process and all that it starts. They are killed when this process ends.
pub(crate) fn seize(process: Pid) -> io::Result<()> {
    let descendants = libc::PTRACE_O_TRACEFORK | libc::PTRACE_O_TRACEVFORK | libc::PTRACE_O_TRACECLONE;
    request(SEIZE, process, descendants | libc::PTRACE_O_TRACESECCOMP | libc::PTRACE_O_EXITKILL)
}

/// Waits until a filter stops a process, and lets signals have their usual effect meanwhile. `None` when no process is
/// left.
pub(crate) fn next_call() -> Option<Pid> {
    loop {
        let mut status = 0;
        // SAFETY: the status lives through the call.
        let process = match unsafe { libc::waitpid(-1, &raw mut status, libc::__WALL) } {
            ..0 if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => continue,
            number => Pid::from_raw(number.max(0))?,
        };
        // A request fails only if the process was killed meanwhile.
        let _ = match (status >> 16, libc::WSTOPSIG(status)) {
            _ if !libc::WIFSTOPPED(status) => continue,
            (libc::PTRACE_EVENT_SECCOMP, _) => return Some(process),
            (EVENT_STOP, libc::SIGSTOP | libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU) => {
                request(LISTEN, process, 0)
            }
            (0, signal) => request(CONT, process, signal),
            _ => request(CONT, process, 0),
        };
    }
}

/// Lets a process make its call, unless it was killed meanwhile.
pub(crate) fn resume(process: Pid) {
    let _ = request(CONT, process, 0);
}

/// The call at which a process has stopped. `native` is the identifier of this program's architecture.
pub(crate) fn call(process: Pid, native: u32) -> io::Result<Call> {
    let mut call = Call::default();
    let pid = c_long::from(process.as_raw_nonzero().get());
    // SAFETY: the kernel writes at most the given size, and all bytes are valid for a `Call`.
    let result =
        unsafe { libc::syscall(libc::SYS_ptrace, GET_SYSCALL_INFO, pid, size_of::<Call>(), &raw mut call) };
    match checked(result) {
        Ok(()) => Ok(call),
        // RHEL 8 does not know this request.
        Err(error) if error.raw_os_error() == Some(libc::EIO) => call_in_registers(process, native),
        Err(error) => Err(error),
    }
}

/// Reads a call from the registers. One of another architecture, such as that of a 32-bit program, is left empty.
fn call_in_registers(process: Pid, native: u32) -> io::Result<Call> {
    let mut registers = [0u64; 34];
    let mut buffer =
        libc::iovec { iov_base: registers.as_mut_ptr().cast(), iov_len: size_of_val(&registers) };
    let pid = c_long::from(process.as_raw_nonzero().get());
    // SAFETY: the kernel writes at most the length of the buffer, and then stores how much it has written.
    checked(unsafe {
        libc::syscall(libc::SYS_ptrace, GETREGSET, pid, c_long::from(libc::NT_PRSTATUS), &raw mut buffer)
    })?;
    let of = |number, arguments| Call { architecture: native, number, arguments, ..Call::default() };
    match *registers.get(..buffer.iov_len / size_of::<u64>()).unwrap_or_default() {
        [_, _, _, _, _, _, _, r10, r9, r8, _, _, rdx, rsi, rdi, number, rip, ref rest @ ..]
            if cfg!(target_arch = "x86_64") && rest.len() == 10 =>
        {
            // A 64-bit program can make a 32-bit call with another instruction.
            const SYSCALL: [u8; 2] = [0x0f, 0x05];
            let mut instruction = [0; 2];
            read(process, rip.wrapping_sub(2), &mut instruction)?;
            Ok(if instruction == SYSCALL {
                of(number, [rdi, rsi, rdx, r10, r8, r9])
            } else {
                Call::default()
            })
        }
        [x0, x1, x2, x3, x4, x5, _, _, number, ref rest @ ..]
            if cfg!(target_arch = "aarch64") && rest.len() == 25 =>
        {
            Ok(of(number, [x0, x1, x2, x3, x4, x5]))
        }
        _ => Ok(Call::default()),
    }
}

/// Fills a buffer from the memory of a process.
pub(crate) fn read(process: Pid, address: u64, buffer: &mut [u8]) -> io::Result<()> {
    let here = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    let there =
        libc::iovec { iov_base: std::ptr::without_provenance_mut(address as usize), iov_len: buffer.len() };
    // SAFETY: the kernel writes only to the buffer, and checks the address in the other process.
    let count = unsafe { libc::process_vm_readv(process.as_raw_nonzero().get(), &here, 1, &there, 1, 0) };
    match usize::try_from(count) {
        Ok(count) if count == buffer.len() => Ok(()),
        Ok(_) => Err(io::Error::from_raw_os_error(libc::EFAULT)),
        Err(_) => match io::Error::last_os_error() {
            // The default seccomp filter of some container runtimes allows `ptrace`, but not this call.
            error if error.raw_os_error() == Some(libc::EPERM) => {
                read_file(process, address, buffer).ok_or(error)?
            }
            error => Err(error),
        },
    }
}

/// The slower way to the same memory; `None` if it is closed, too.
fn read_file(process: Pid, address: u64, buffer: &mut [u8]) -> Option<io::Result<()>> {
    let memory = std::fs::File::open(format!("/proc/{}/mem", process.as_raw_nonzero())).ok()?;
    Some(memory.read_exact_at(buffer, address).map_err(|error| match error.raw_os_error() {
        Some(libc::EIO) | None => io::Error::from_raw_os_error(libc::EFAULT),
        _ => error,
    }))
}

/// A path in the memory of a process. Fails with `EFAULT` where the kernel would not take it either.
pub(crate) fn read_text(process: Pid, address: u64) -> io::Result<Vec<u8>> {
    let (mut text, mut buffer) = (Vec::new(), [0; PIECE_BYTES]);
    while text.len() < MAX_PATH_BYTES {
        let next = address.wrapping_add(text.len() as u64);
        let (_, piece) = buffer.split_at_mut(next as usize % PIECE_BYTES);
        read(process, next, piece)?;
        match std::ffi::CStr::from_bytes_until_nul(piece) {
            Ok(end) => return Ok([&text, end.to_bytes()].concat()),
            Err(_) => text.extend_from_slice(piece),
        }
    }
    Err(io::Error::from_raw_os_error(libc::EFAULT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_file_reads_and_fails_as_the_system_call_does() {
        let (process, text) = (rustix::process::getpid(), *b"path");
        for address in [text.as_ptr().expose_provenance() as u64, 0] {
            let (mut called, mut opened) = ([0; 4], [0; 4]);
            let results =
                [read(process, address, &mut called), read_file(process, address, &mut opened).unwrap()];
            let [expected, actual] = results.map(|result| result.map_err(|error| error.raw_os_error()));
            assert_eq!((actual, opened), (expected, called));
            assert_eq!(opened == text, address != 0);
        }
    }
}
