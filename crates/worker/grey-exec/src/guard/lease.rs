//! The lease and the tolerances of attempts, in memory that the shim writes and guards read. So guards enforce them
//! even while the shim is stopped.

use std::io;
use std::os::fd::OwnedFd;

use grey_core::Tolerance;
use grey_core::limits::WORKER_SLOTS;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};

use crate::os::clock::{boot_ns, timespec};
use crate::os::system::{SharedNumbers, SingleThread};

const NS_PER_MS: u64 = 1_000_000;
/// The numbers of an attempt: its start, and the 3 times of its tolerance.
const NUMBERS_PER_SLOT: usize = 4;

/// The end of the lease in nanoseconds of the boot clock, or 0 without a lease. The numbers of each slot follow.
pub(crate) struct Lease(SharedNumbers);

/// The place of an attempt's tolerance, below [`WORKER_SLOTS`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Slot(pub(crate) usize);

/// The end of an attempt unless the lease is renewed, in nanoseconds of the boot clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) terminate_ns: u64,
    pub(crate) kill_ns: u64,
}

impl Slot {
    fn positions(self) -> [usize; NUMBERS_PER_SLOT] {
        std::array::from_fn(|number| {
            self.0.saturating_mul(NUMBERS_PER_SLOT).saturating_add(number).saturating_add(1)
        })
    }
}

impl Lease {
    /// Starts without a lease. Guards that are forked later see its changes.
    pub(crate) fn new(thread: &SingleThread) -> io::Result<Lease> {
        const COUNT: usize = 1 + NUMBERS_PER_SLOT * WORKER_SLOTS as usize;
        SharedNumbers::new(thread, COUNT).map(Lease)
    }

    pub(crate) fn set(&self, end_ns: u64) {
        self.0.write(0, end_ns);
    }

    /// Gives a slot to an attempt that starts now, without a tolerance.
    pub(crate) fn begin(&self, slot: Slot) {
        slot.positions()
            .into_iter()
            .zip([boot_ns(), 0, 0, 0])
            .for_each(|(at, value)| self.0.write(at, value));
    }

    /// Sets the tolerance of an attempt. Its times only grow, so a guard that reads between two of them is on the safe
    /// side.
    pub(crate) fn tolerate(&self, slot: Slot, tolerance: Tolerance) {
        let [_, shortest, longest, grace] = slot.positions();
        self.0.write(grace, tolerance.grace_ms);
        self.0.write(shortest, tolerance.shortest_ms);
        self.0.write(longest, tolerance.longest_ms);
    }

    /// Makes the lease read-only for this process.
    pub(crate) fn follow(&self) -> io::Result<()> {
        self.0.protect()
    }

    pub(crate) fn end_ns(&self) -> Option<u64> {
        Some(self.0.read(0)).filter(|end_ns| *end_ns > 0)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.end_ns().is_some_and(|end_ns| boot_ns() >= end_ns)
    }

    /// The end of the attempt in a slot; `None` without a lease.
    pub(crate) fn deadline(&self, slot: Slot) -> Option<Deadline> {
        let end_ns = self.end_ns()?;
        let [started_ns, shortest_ms, longest_ms, grace_ms] = slot.positions().map(|at| self.0.read(at));
        let tolerance = Tolerance { shortest_ms, longest_ms, grace_ms, grows: false };
        let after = tolerance.after_lease(end_ns.saturating_sub(started_ns) / NS_PER_MS);
        let at_ns = |after_ms: u64| end_ns.saturating_add(after_ms.saturating_mul(NS_PER_MS));
        Some(Deadline { terminate_ns: at_ns(after.terminate_ms), kill_ns: at_ns(after.kill_ms) })
    }
}

/// The step that the lease demands of a guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due {
    Nothing,
    Terminate,
    Kill,
}

/// A guard's watch over the deadline of its attempt.
pub(crate) struct LeaseWatch<'a> {
    lease: &'a Lease,
    slot: Slot,
    /// Expires at the next step, as read last. `None` without a lease.
    timer: Option<OwnedFd>,
    /// Set once the tolerance has ended. The task has got `SIGTERM` then, so a renewal does not save it.
    kill_ns: Option<u64>,
}

impl<'a> LeaseWatch<'a> {
    pub(crate) fn new(lease: &'a Lease, slot: Slot) -> io::Result<LeaseWatch<'a>> {
        let timer = lease.deadline(slot).map(|deadline| {
            let timer = boot_timer()?;
            set_timer(&timer, deadline.terminate_ns).map(|()| timer)
        });
        Ok(LeaseWatch { lease, slot, timer: timer.transpose()?, kill_ns: None })
    }

    pub(crate) fn timer(&self) -> Option<&OwnedFd> {
        self.timer.as_ref()
    }

    /// Whether the tolerance has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.kill_ns.is_some()
    }

    /// The step that is due now. Sets the timer to the next one.
    pub(crate) fn check(&mut self) -> io::Result<Due> {
        let Some((timer, deadline)) = self.timer.as_ref().zip(self.lease.deadline(self.slot)) else {
            return Ok(Due::Nothing);
        };
        let (now_ns, had_ended) = (boot_ns(), self.kill_ns.is_some());
        if !had_ended && now_ns < deadline.terminate_ns {
            return set_timer(timer, deadline.terminate_ns).map(|()| Due::Nothing);
        }
        let kill_ns = *self.kill_ns.get_or_insert(deadline.kill_ns);
        if now_ns >= kill_ns {
            return Ok(Due::Kill);
        }
        set_timer(timer, kill_ns)?;
        Ok(if had_ended { Due::Nothing } else { Due::Terminate })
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
