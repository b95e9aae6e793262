//! Audit records of programs that users start inside of running attempts, and of connections to channels.

use serde::{Deserialize, Serialize};

use super::description::{Audited, Description};
use super::rows::audit_text;
use crate::model::{Answer, AttemptId, TenantId};
use crate::state::{Stop, Transaction};

/// Records that a program was started inside of a running attempt, or has ended. A start marks the attempt as
/// entered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordExec {
    /// The tenant of the task.
    pub tenant: TenantId,
    pub attempt: AttemptId,
    /// The program without its arguments, which may have secrets.
    pub program: String,
    pub event: ExecEvent,
}

impl RecordExec {
    pub(crate) fn feature_level(&self) -> u16 {
        match self.event {
            ExecEvent::Begun | ExecEvent::Ended(_) => 18,
            ExecEvent::ChannelOpened | ExecEvent::ChannelClosed => 36,
        }
    }
}

impl Audited for RecordExec {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let AttemptId { task, epoch } = self.attempt;
        let of_attempt = |action| {
            Description::new(action, format!("task {task}, attempt {epoch}"))
                .in_tenant(transaction.tenant_name(self.tenant))
        };
        let described = |action| of_attempt(action).with("program", audit_text(&self.program));
        match self.event {
            ExecEvent::Begun => described("task.exec"),
            ExecEvent::Ended(Some(exit_code)) => described("task.exec-end").with("exit_code", exit_code),
            ExecEvent::Ended(None) => described("task.exec-end").with("exit_code", "none"),
            ExecEvent::ChannelOpened => of_attempt("task.channel"),
            ExecEvent::ChannelClosed => of_attempt("task.channel-end"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecEvent {
    /// The program is about to start.
    Begun,
    /// It has ended, with this exit code unless it was ended from outside.
    Ended(Option<u8>),
    /// A connection to the channel of the task is about to open. It has no program.
    ChannelOpened,
    ChannelClosed,
}

impl Transaction<'_> {
    pub(crate) fn record_exec(&mut self, body: RecordExec) -> Result<Answer, Stop> {
        if body.event == ExecEvent::Begun {
            self.enter(body.attempt)?;
        }
        Ok(Answer::Done)
    }
}
