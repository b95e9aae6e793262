//! Stop requests and timeout changes of an attempt, also before the shim has it.

use std::io;

use grey_agent::StopReason;
use grey_core::AttemptId;
use parking_lot::{Mutex, MutexGuard};

use super::ShimClient;
use crate::protocol::message::{Halted, ToShim};

/// Why an attempt was not sent to the shim.
pub(crate) enum NotAsked {
    /// A stop request came first.
    Stopped(StopReason),
    /// The shim could not be reached.
    Failed(io::Error),
}

/// Stop request and timeout of one attempt.
pub(crate) struct PendingControl {
    attempt: AttemptId,
    state: Mutex<State>,
}

struct State {
    stop: Option<StopReason>,
    timeout_ms: u64,
    /// Whether the shim has received the attempt, and so receives further changes.
    is_asked_for: bool,
}

impl PendingControl {
    /// For an attempt that the shim has not received yet.
    pub(crate) fn before(attempt: AttemptId, timeout_ms: u64) -> PendingControl {
        PendingControl { attempt, state: Mutex::new(State { stop: None, timeout_ms, is_asked_for: false }) }
    }

    /// For an attempt that a shim holds.
    pub(crate) fn during(attempt: AttemptId, timeout_ms: u64) -> PendingControl {
        PendingControl { attempt, state: Mutex::new(State { stop: None, timeout_ms, is_asked_for: true }) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Sends the attempt to the shim with its current timeout in milliseconds, unless a stop was requested.
    pub(crate) fn begin(&self, ask: impl FnOnce(u64) -> io::Result<()>) -> Result<(), NotAsked> {
        let mut state = self.state();
        if let Some(reason) = state.stop {
            return Err(NotAsked::Stopped(reason));
        }
        ask(state.timeout_ms).map_err(NotAsked::Failed)?;
        state.is_asked_for = true;
        Ok(())
    }

    /// Prepares to send an attempt again that has not started, unless a stop was requested.
    pub(crate) fn begin_again(&self) -> Result<(), StopReason> {
        let mut state = self.state();
        state.is_asked_for = false;
        state.stop.map_or(Ok(()), Err)
    }

    /// Requests a stop. A reason without a grace period replaces an earlier one.
    pub(crate) fn stop(&self, reason: StopReason, shim_client: &ShimClient) {
        let mut state = self.state();
        // Store the reason even if the shim has the attempt, because its start may fail and be retried.
        let urgent = matches!(reason, StopReason::Infrastructure | StopReason::LeaseEnded);
        state.stop = Some(if urgent { reason } else { state.stop.unwrap_or(reason) });
        if !state.is_asked_for {
            return;
        }
        let (why, gently) = match reason {
            StopReason::KeyboardInterrupt => {
                return shim_client.say(ToShim::KeyboardInterrupt(self.attempt));
            }
            StopReason::Cancelled => (Halted::Cancelled, true),
            StopReason::Infrastructure => (Halted::Infrastructure, false),
            StopReason::LeaseEnded => (Halted::LeaseEnded, false),
            StopReason::Drained => (Halted::Infrastructure, true),
            StopReason::Interrupted { grace_ms } => {
                shim_client.say(ToShim::Grace(self.attempt, grace_ms));
                (Halted::Infrastructure, true)
            }
        };
        shim_client.say(ToShim::Halt(self.attempt, why, gently));
    }

    pub(crate) fn change_timeout(&self, timeout_ms: u64, shim_client: &ShimClient) {
        let mut state = self.state();
        state.timeout_ms = timeout_ms;
        if state.is_asked_for {
            shim_client.say(ToShim::ChangeTimeout(self.attempt, timeout_ms));
        }
    }

    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        self.state().stop
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        matches!(self.state().stop, Some(StopReason::Cancelled | StopReason::KeyboardInterrupt))
    }

    pub(crate) fn timeout_ms(&self) -> u64 {
        self.state().timeout_ms
    }
}
