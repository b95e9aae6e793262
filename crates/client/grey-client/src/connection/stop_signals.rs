//! Signals to a command that has work to cancel before it ends.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::error::{Error, INTERRUPTED, TERMINATED};
use crate::system::{EndRequests, Interrupts, block_on, interrupts, watch_end_requests};
use crate::{NoticeKind, Reporter};

/// The time in which a command removes its unfinished files, or restores the terminal.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a signal has asked this process to stop.
static IS_STOPPING: AtomicBool = AtomicBool::new(false);

pub fn note_stop_signal() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

pub fn is_stopping() -> bool {
    IS_STOPPING.load(Ordering::Relaxed)
}

/// Calls `before_exit`, and ends the process with the exit status that `signal` returns. It has a thread of its own,
/// because a stalled reader blocks the command.
fn exit_soon_after(
    signal: impl AsyncFnOnce() -> Result<u8, Error> + Send + 'static,
    before_exit: impl FnOnce() + Send + 'static,
) {
    std::thread::spawn(|| -> Result<(), Error> {
        let exit_status = block_on(signal())?;
        std::thread::sleep(CLEANUP_TIMEOUT);
        before_exit();
        std::process::exit(exit_status.into())
    });
}

/// Watches for Ctrl-C in a command that only prints. If a stalled reader blocks it, it ends with `exit_status`.
pub fn interrupts_while_printing(exit_status: u8) -> Result<Interrupts, Error> {
    let signal = async move || {
        interrupts()?.recv().await;
        Ok(exit_status)
    };
    exit_soon_after(signal, || {});
    interrupts()
}

/// Ctrl-C and SIGTERM. The first signal cancels the work of a command, and the second one ends the command.
pub struct StopSignals {
    interrupts: Interrupts,
    end_requests: EndRequests,
    /// A signal came before the task existed.
    is_early: bool,
    /// The exit status that tells a shell of the last signal.
    pub exit_status: u8,
}

impl StopSignals {
    pub fn watch() -> Result<StopSignals, Error> {
        let end_requests = watch_end_requests().map_err(|error| Error::io("watch", "for signals", &error))?;
        Ok(StopSignals { interrupts: interrupts()?, end_requests, is_early: false, exit_status: INTERRUPTED })
    }

    /// Like [`StopSignals::watch`], for a command that only cleans up. The process ends soon after a signal also if a
    /// stalled reader blocks it, because the signals never get their default actions back.
    pub fn watch_for_cleanup() -> Result<StopSignals, Error> {
        StopSignals::watch_with_last_step(|| {})
    }

    /// Like [`StopSignals::watch_for_cleanup`]. A blocked command drops nothing, so its process calls `before_exit`.
    pub fn watch_with_last_step(before_exit: impl FnOnce() + Send + 'static) -> Result<StopSignals, Error> {
        let signal = async || {
            let mut stops = StopSignals::watch()?;
            stops.recv().await;
            Ok(stops.exit_status)
        };
        exit_soon_after(signal, before_exit);
        StopSignals::watch()
    }

    pub async fn recv(&mut self) {
        if core::mem::take(&mut self.is_early) {
            return;
        }
        self.exit_status = tokio::select! {
            _ = self.interrupts.recv() => INTERRUPTED,
            _ = self.end_requests.recv() => TERMINATED,
        };
        note_stop_signal();
    }

    /// Awaits a submission. A signal takes effect once the task exists. `None` after a second signal.
    pub async fn during<T>(
        &mut self,
        submission: impl Future<Output = T>,
        reporter: &dyn Reporter,
    ) -> Option<T> {
        let mut submission = pin!(submission);
        let mut is_early = core::mem::take(&mut self.is_early);
        let submitted = loop {
            tokio::select! {
                submitted = &mut submission => break submitted,
                () = self.recv() => {
                    if is_early {
                        reporter.notify(NoticeKind::Failure, "the cluster has not answered yet; it may still start the task");
                        return None;
                    }
                    is_early = true;
                    reporter.note("cancelling the task once the cluster has accepted it; Ctrl-C again does not wait");
                }
            }
        };
        self.is_early = is_early;
        Some(submitted)
    }
}
