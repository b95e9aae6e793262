//! Commands that travel with their requester.

use super::Command;
use crate::audit::Requester;
use crate::model::{AUDIT_LEVEL, LOSS_TIME_LEVEL};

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
        if self.command.is_audited() { AUDIT_LEVEL } else { LOSS_TIME_LEVEL }
    }
}

impl Command {
    /// Whether the command changes tenants, tokens, secrets, schedules, nodes or cluster settings, or exists for its record. Its
    /// success leaves an audit record.
    pub fn is_audited(&self) -> bool {
        match self {
            Command::EnrolFounder(_)
            | Command::Recover(_)
            | Command::AdmitNode(_)
            | Command::RenewNode(_)
            | Command::SetNodeStanding(_)
            | Command::CordonNode(_)
            | Command::SetNodeAddress(_)
            | Command::ForgetNode(_)
            | Command::SetQuarantine(_)
            | Command::SetSpare(_)
            | Command::CreateJoinToken(_)
            | Command::RevokeJoinToken(_)
            | Command::CreateToken(_)
            | Command::RevokeToken(_)
            | Command::CreateTenant(_)
            | Command::SetTenantSuspended(_)
            | Command::SetTenantQuota(_)
            | Command::SetResourceQuota(_)
            | Command::SetIssuingAuthority(_)
            | Command::SetServiceHalfLife(_)
            | Command::SetIsolation(_)
            | Command::SetNetwork(_)
            | Command::RecordExec(_)
            | Command::SetRetention(_)
            | Command::DeleteContent(_)
            | Command::SetTrustPolicy(_)
            | Command::AppraiseNode(_)
            | Command::SetSecret(_)
            | Command::CreateLoginToken(_)
            | Command::RemoveSecret(_)
            | Command::SetSchedule(_)
            | Command::RemoveSchedule(_)
            | Command::PauseSchedule(_)
            | Command::ReplaceSecretsKey(_)
            | Command::FinishSecretsKey(_)
            | Command::RaiseFeatureLevel(_) => true,
            Command::Bootstrap(_)
            | Command::Submit(_)
            | Command::RegisterWorker(_)
            | Command::Plan(_)
            | Command::Report(_)
            | Command::Cancel(_)
            | Command::VerifyTask(_)
            | Command::StartVerification(_)
            | Command::AbandonVerification(_)
            | Command::Revoked(_)
            | Command::ChangeTimeout(_)
            | Command::SuspectWorker(_)
            | Command::LoseWorker(_)
            | Command::QuarantineWorker(_)
            | Command::SetNodeVersion(_)
            | Command::ReleaseStorage(_)
            | Command::LockSecrets(_)
            | Command::Fire(_)
            | Command::SkipRuns(_)
            | Command::ReencryptSecrets(_)
            | Command::RecordRefusals(_)
            | Command::RecordWebhooks(_)
            | Command::Requested(_)
            | Command::Tick => false,
        }
    }

    /// Whether the entry has the requester: for the audit record, or for the end of a job that loses its last attempt.
    pub fn needs_requester(&self) -> bool {
        self.is_audited() || matches!(self, Command::LoseWorker(_) | Command::RegisterWorker(_))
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
