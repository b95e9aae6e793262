//! Measures time without the time in which a thread waited for a CPU.
//!
//! The collector rests in proportion to its work. It has the lowest priority, so on a busy machine it mostly waits for
//! a CPU. If those waits counted as work, the rests would multiply them and expired data would stay for hours.

use std::time::{Duration, Instant};

/// Belongs to the thread that started it.
#[derive(Clone, Copy)]
pub(super) struct Stopwatch {
    started: Instant,
    /// [`run_queue_time`] at the start.
    queued: Duration,
}

impl Stopwatch {
    pub(super) fn start() -> Stopwatch {
        Stopwatch { started: Instant::now(), queued: run_queue_time() }
    }

    /// The whole time since the start. It is much cheaper to read than [`Stopwatch::elapsed`].
    pub(super) fn wall_time(&self) -> Duration {
        self.started.elapsed()
    }

    /// The time since the start in which the thread ran, slept or waited for the disk.
    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed().saturating_sub(run_queue_time().saturating_sub(self.queued))
    }
}

/// The total time for which this thread has waited for a CPU. It is 0 if the kernel does not count it.
fn run_queue_time() -> Duration {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = statistics.split(' ').nth(1).and_then(|field| field.parse().ok());
    Duration::from_nanos(nanoseconds.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn stopwatch_leaves_out_the_wait_for_a_processor() {
        if !grey_testkit::require("schedstat") {
            return;
        }
        let (wanted, is_over) = (Duration::from_millis(20), AtomicBool::new(false));
        let (begun, stopwatch, queued) = (Instant::now(), Stopwatch::start(), run_queue_time());
        std::thread::scope(|threads| {
            for _ in 0..2 * std::thread::available_parallelism().unwrap().get() {
                threads.spawn(|| {
                    while !is_over.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            while run_queue_time() < queued + wanted && begun.elapsed() < Duration::from_secs(30) {}
            is_over.store(true, Ordering::Relaxed);
        });
        assert!(stopwatch.elapsed() + wanted <= begun.elapsed());
    }
}
