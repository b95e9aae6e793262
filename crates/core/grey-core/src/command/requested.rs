//! Commands that travel with their requester.

use super::Command;
use crate::audit::Requester;

/// A command with its requester. The entry of a command without one has the older format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requested {
    pub requester: Requester,
    /// A command for which [`Command::needs_requester`] holds.
    pub command: Command,
}

impl Requested {
    /// The feature level of the requester. The command may have a higher one.
    pub fn feature_level(&self) -> u16 {
        if self.command.is_audited() { 10 } else { 22 }
    }
}

impl Command {
    /// Whether the entry has the requester: for the audit record, or for the end of a job that loses its last attempt.
    pub fn needs_requester(&self) -> bool {
        self.is_audited()
            || matches!(self, Command::LoseWorker(_) | Command::RegisterWorker(_) | Command::CountWait(_))
    }

    /// The command with its requester, if it needs one.
    #[must_use]
    pub fn requested_by(self, requester: Requester) -> Command {
        if self.needs_requester() {
            Command::Requested(Box::new(Requested { requester, command: self }))
        } else {
            self
        }
    }
}
