//! The system calls without which no task can run. Vendors add calls to old kernels, so a version says little.
#![allow(unsafe_code, reason = "rustix has no way to make a call that must fail")]

use std::io;

const REQUIRED: [(&str, libc::c_long); 3] = [
    ("pidfd_send_signal", libc::SYS_pidfd_send_signal),
    ("close_range", libc::SYS_close_range),
    ("openat2", libc::SYS_openat2),
];

/// The names of those that this process cannot make.
pub(crate) fn missing() -> Vec<&'static str> {
    let mut missing = Vec::new();
    for (name, number) in REQUIRED {
        // SAFETY: each call refuses these arguments, and reads no memory before that.
        let result = unsafe { libc::syscall(number, -1, 0usize, 0usize, 0usize) };
        // A seccomp filter that does not know a call can answer with either.
        if result < 0 && matches!(io::Error::last_os_error().raw_os_error(), Some(libc::ENOSYS | libc::EPERM))
        {
            missing.push(name);
        }
    }
    missing
}
