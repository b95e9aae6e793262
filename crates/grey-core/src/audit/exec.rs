//! Audit records of programs that users start inside of running attempts.

use serde::{Deserialize, Serialize};

use crate::model::{AttemptId, TenantId};

/// Records that a program was started inside of a running attempt, or has ended. It changes nothing else.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordExec {
    /// The tenant of the task.
    pub tenant: TenantId,
    pub attempt: AttemptId,
    /// The program without its arguments, which may have secrets.
    pub program: String,
    pub event: ExecEvent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecEvent {
    /// The program is about to start.
    Begun,
    /// It has ended, with this exit code unless it was ended from outside.
    Ended(Option<u8>),
}
