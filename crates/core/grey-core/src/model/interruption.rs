//! Attempts that the cluster stops although their task goes on.

use serde::{Deserialize, Serialize};

use super::attempt::Outcome;
use super::ids::{Epoch, TaskId, TenantId};

/// The reason why an attempt is interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum InterruptionCause {
    /// This task of this tenant gets its room.
    Preempted(TaskId, TenantId),
    /// This member of its gang has ended without success.
    Gang(TaskId),
    /// A user or the task itself has asked for a new start.
    Requeued,
}

/// The order to interrupt an attempt. The state keeps it until the task is assigned again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interruption {
    pub epoch: Epoch,
    pub cause: InterruptionCause,
    /// The time between `SIGTERM` and `SIGKILL`, in milliseconds.
    pub grace_ms: u64,
    /// Whether the attempt's own tenant is not the cause, and so does not pay for the lost work.
    pub is_free: bool,
}

impl Interruption {
    pub fn is_preemption(&self) -> bool {
        matches!(self.cause, InterruptionCause::Preempted(..))
    }

    /// Whether it has ended an attempt with this outcome. A worker that has adopted a victim does not know why it stops.
    pub(crate) fn explains(&self, outcome: Outcome) -> bool {
        outcome == Outcome::Interrupted || (outcome == Outcome::Infrastructure && self.is_preemption())
    }
}

/// An interruption that has ended an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interrupted {
    pub cause: InterruptionCause,
    /// The attempt's run time since its last checkpoint, in microseconds.
    pub lost_us: u64,
    /// See [`Interruption::is_free`].
    pub is_free: bool,
}

impl Interrupted {
    /// The run time that the tenant does not pay for, in microseconds.
    pub fn free_us(&self) -> u64 {
        if self.is_free { self.lost_us } else { 0 }
    }
}
