//! Audit records of programs that users start inside of running attempts.

use serde::{Deserialize, Serialize};

use super::description::{Audited, Description};
use super::rows::audit_text;
use crate::model::{Answer, AttemptId, TenantId};
use crate::state::{Stop, Transaction};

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

impl Audited for RecordExec {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let AttemptId { task, epoch } = self.attempt;
        let described = |action| {
            Description::new(action, format!("task {task}, attempt {epoch}"))
                .in_tenant(transaction.tenant_name(self.tenant))
                .with("program", audit_text(&self.program))
        };
        match self.event {
            ExecEvent::Begun => described("task.exec"),
            ExecEvent::Ended(Some(exit_code)) => described("task.exec-end").with("exit_code", exit_code),
            ExecEvent::Ended(None) => described("task.exec-end").with("exit_code", "none"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecEvent {
    /// The program is about to start.
    Begun,
    /// It has ended, with this exit code unless it was ended from outside.
    Ended(Option<u8>),
}

impl Transaction<'_> {
    /// Its audit record is all that remains of the command.
    pub(crate) fn record_exec(&mut self, _: RecordExec) -> Result<Answer, Stop> {
        Ok(Answer::Done)
    }
}
