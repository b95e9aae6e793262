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

impl Replica {
    /// Fails for a command above the current feature level. Its entry would halt servers of an earlier version, even if
    /// the state rejected it.
    pub(crate) fn must_be_in_force(&self, command: &Command) -> Result<(), ReplicaError> {
        #[cfg(feature = "mutants")]
        if self.mutant == Some(grey_core::Mutant::WriteTooEarly) {
            return Ok(());
        }
        if let Command::Requested(requested) = command {
            return self.must_be_in_force(&requested.command);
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
