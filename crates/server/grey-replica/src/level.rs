//! Feature levels: the commands that a server must not propose yet, and the entries that it cannot read.

use grey_core::{Command, NodeVersion, OLDEST_FEATURE_LEVEL, Rejection};

use crate::error::ReplicaError;
use crate::replica::Replica;

/// Fails for a level that this version does not understand, because skipping an entry would make replicas differ.
pub(crate) fn understood(version: &NodeVersion, level: u16) -> Result<(), ReplicaError> {
    if level <= version.understands {
        return Ok(());
    }
    Err(ReplicaError::NotUnderstood { level, understands: version.understands })
}

/// Whether a cluster takes a command while it waits to be raised: for its founding, for the raise, and so that an
/// operator can log in and take out a server that holds the raise up.
fn serves_the_raise(command: &Command) -> bool {
    matches!(
        command,
        Command::Bootstrap(_)
            | Command::EnrolFounder(_)
            | Command::SetNodeVersion(_)
            | Command::RaiseFeatureLevel(_)
            | Command::RenewNode(_)
            | Command::AppraiseNode(_)
            | Command::CreateLoginToken(_)
            | Command::SetNodeStanding(_)
            | Command::ForgetNode(_)
    )
}

impl Replica {
    /// Fails for a command above the current feature level. Its entry would halt servers of an earlier version, even if
    /// the state rejected it. Also fails for work at a level that is only replayed.
    pub(crate) fn must_be_in_force(&self, command: &Command) -> Result<(), ReplicaError> {
        #[cfg(feature = "mutants")]
        if self.mutant == Some(grey_core::Mutant::WriteTooEarly) {
            return Ok(());
        }
        if let Command::Requested(requested) = command {
            return self.must_be_in_force(&requested.command);
        }
        if !self.state.is_served() && !serves_the_raise(command) {
            // A new leader may not have applied the entries that raised the level yet.
            if !self.leads() {
                return Err(ReplicaError::NotLeader { leader: self.leader() });
            }
            return Err(ReplicaError::NotRaised { in_force: self.state.feature_level() });
        }
        if let Command::RaiseFeatureLevel(raise) = command {
            // The versions of all servers are known once all entries of earlier terms are applied.
            if !self.leads() {
                return Err(ReplicaError::NotLeader { leader: self.leader() });
            }
            return Ok(self.state.may_raise_to(raise.level)?);
        }
        let (needed, in_force) = (command.feature_level(), self.state.feature_level());
        if needed > in_force && needed > OLDEST_FEATURE_LEVEL {
            return Err(Rejection::FeatureLevel { needed, in_force }.into());
        }
        Ok(())
    }
}
