//! The two clocks that count from the machine's start.

use std::time::Duration;

use rustix::time::{ClockId, Timespec, clock_gettime};

pub(crate) fn in_ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn nanoseconds(time: Timespec) -> u64 {
    let seconds = Duration::from_secs(u64::try_from(time.tv_sec).unwrap_or(0));
    in_ns(seconds.saturating_add(Duration::from_nanos(u64::try_from(time.tv_nsec).unwrap_or(0))))
}

/// The clock for the times of attempts. It is the same in every process.
pub(crate) fn monotonic_ns() -> u64 {
    nanoseconds(clock_gettime(ClockId::Monotonic))
}

/// Nanoseconds since the machine's start, including sleep. Leases use this clock, because the leader's goes on while
/// this machine sleeps.
pub fn boot_ns() -> u64 {
    nanoseconds(clock_gettime(ClockId::Boottime))
}

/// Converts a time of either clock to the kernel's format.
pub(crate) fn timespec(at_ns: u64) -> Timespec {
    let time = Duration::from_nanos(at_ns);
    Timespec {
        tv_sec: i64::try_from(time.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: i64::from(time.subsec_nanos()),
    }
}
