//! A descriptor that stands for one process, also after its id is used again.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal};

use super::clock::timespec;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A pidfd, or the directory `/proc/PID` on a kernel without `pidfd_open`, such as that of RHEL 8.
pub(crate) struct ProcessHandle(pub(crate) OwnedFd);

impl ProcessHandle {
    pub(crate) fn open(pid: Pid) -> io::Result<ProcessHandle> {
        match rustix::process::pidfd_open(pid, PidfdFlags::empty()) {
            Ok(pidfd) => Ok(ProcessHandle(pidfd)),
            // A seccomp filter that does not know the call can answer with either.
            Err(Errno::NOSYS | Errno::PERM) => ProcessHandle::open_directory(pid),
            Err(error) => Err(error.into()),
        }
    }

    fn open_directory(pid: Pid) -> io::Result<ProcessHandle> {
        Ok(ProcessHandle(File::open(format!("/proc/{}", pid.as_raw_nonzero()))?.into()))
    }

    fn is_directory(&self) -> bool {
        rustix::fs::fstat(&self.0).is_ok_and(|facts| FileType::from_raw_mode(facts.st_mode).is_dir())
    }

    /// The file `stat` of the directory. It is gone once the process is reaped.
    fn stat(&self) -> Option<String> {
        let file = rustix::fs::openat(&self.0, "stat", OFlags::CLOEXEC, Mode::empty()).ok()?;
        let mut bytes = Vec::new();
        File::from(file).read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Kills the process, unless it has exited.
    pub(crate) fn kill(&self) {
        let _ = rustix::process::pidfd_send_signal(&self.0, Signal::KILL);
    }

    /// Waits for the exit of the process, and returns whether it came in time.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        if !self.is_directory() {
            let timeout = timespec(u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX));
            return poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&timeout))
                .is_ok_and(|ready| ready > 0);
        }
        let begun = Instant::now();
        while let Some(stat) = self.stat() {
            // The state follows the name, which can have any characters.
            if stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['Z', 'X'])) {
                break;
            }
            if begun.elapsed() >= timeout {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }

    pub(crate) fn pid(&self) -> Option<i32> {
        if self.is_directory() {
            return self.stat()?.split(' ').next()?.parse().ok();
        }
        let facts = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", self.0.as_raw_fd())).ok()?;
        facts.lines().find_map(|line| line.strip_prefix("Pid:")?.trim().parse().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_handle_name_kill_and_await_their_process() {
        for open in [ProcessHandle::open, ProcessHandle::open_directory] {
            let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
            let handle = open(Pid::from_child(&child)).unwrap();
            assert_eq!(handle.pid(), i32::try_from(child.id()).ok());
            assert!(!handle.wait(Duration::from_millis(10)));
            handle.kill();
            assert!(handle.wait(Duration::from_secs(60)));
            child.wait().unwrap();
            assert!(handle.wait(Duration::ZERO));
        }
    }
}
