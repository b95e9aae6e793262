//! The lease, in a memory page that the shim writes and guards read. So guards enforce it even while the shim is
//! stopped.

use std::io;
use std::os::fd::OwnedFd;

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};

use crate::os::clock::{boot_ns, timespec};
use crate::os::system::{SharedNumber, SingleThread};

/// The end of the lease in nanoseconds of the boot clock; 0 without a lease.
pub(crate) struct Lease(SharedNumber);

impl Lease {
    /// Starts without a lease. Guards that are forked later see its changes.
    pub(crate) fn new(thread: &SingleThread) -> io::Result<Lease> {
        SharedNumber::new(thread).map(Lease)
    }

    pub(crate) fn set(&self, end_ns: u64) {
        self.0.write(end_ns);
    }

    /// Makes the lease read-only for this process.
    pub(crate) fn follow(&self) -> io::Result<()> {
        self.0.protect()
    }

    pub(crate) fn end_ns(&self) -> Option<u64> {
        Some(self.0.read()).filter(|end_ns| *end_ns > 0)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.end_ns().is_some_and(|end_ns| boot_ns() >= end_ns)
    }

    /// A timer that expires at the current end of the lease; `None` without a lease.
    pub(crate) fn timer(&self) -> io::Result<Option<OwnedFd>> {
        let Some(end_ns) = self.end_ns() else { return Ok(None) };
        let timer = boot_timer()?;
        set_timer(&timer, end_ns)?;
        Ok(Some(timer))
    }
}

/// A timer that counts while the machine sleeps too.
pub(crate) fn boot_timer() -> io::Result<OwnedFd> {
    let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
    Ok(rustix::time::timerfd_create(TimerfdClockId::Boottime, flags)?)
}

/// Sets a timer to a time of the boot clock. It is not readable before.
pub(crate) fn set_timer(timer: &OwnedFd, at_ns: u64) -> io::Result<()> {
    let at = Itimerspec { it_interval: timespec(0), it_value: timespec(at_ns.max(1)) };
    rustix::time::timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &at)?;
    Ok(())
}
