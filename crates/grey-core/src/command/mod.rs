//! Commands. The leader proposes them, and a committed log entry contains one.

mod entry;
mod requested;

pub use entry::*;
pub use requested::*;

use crate::audit::{RecordExec, RecordRefusals};
use crate::cluster::{
    AdmitNode, AppraiseNode, Bootstrap, CordonNode, CreateJoinToken, EnrolFounder, ForgetNode,
    RaiseFeatureLevel, Recover, RenewNode, RevokeJoinToken, SetIssuingAuthority, SetNodeAddress,
    SetNodeStanding, SetNodeVersion, SetSpare, SetTrustPolicy,
};
use crate::content::{DeleteContent, ReleaseStorage, SetRetention};
use crate::fair_share::SetServiceHalfLife;
use crate::jobs::{Cancel, ChangeTimeout, Submit};
use crate::quotas::{SetResourceQuota, SetTenantQuota};
use crate::schedules::{Fire, PauseSchedule, RemoveSchedule, SetSchedule, SkipRuns};
use crate::secrets::{
    FinishSecretsKey, LockSecrets, ReencryptSecrets, RemoveSecret, ReplaceSecretsKey, SetSecret,
};
use crate::tenants::{CreateTenant, SetIsolation, SetNetwork, SetTenantSuspended};
use crate::tokens::{CreateLoginToken, CreateToken, RevokeToken};
use crate::verification::{AbandonVerification, StartVerification, VerifyTask};
use crate::webhooks::RecordWebhooks;
use crate::workers::{
    LoseWorker, Plan, QuarantineWorker, RegisterWorker, Report, Revoked, SetQuarantine, SuspectWorker,
};

/// All commands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Bootstrap(Bootstrap),
    Submit(Submit),
    RegisterWorker(RegisterWorker),
    Plan(Plan),
    Report(Report),
    Cancel(Cancel),
    /// Return unstarted attempts.
    Revoked(Revoked),
    ChangeTimeout(ChangeTimeout),
    SuspectWorker(SuspectWorker),
    LoseWorker(LoseWorker),
    /// Quarantine a worker that keeps failing.
    QuarantineWorker(QuarantineWorker),
    /// Start or end a quarantine on an operator's order.
    SetQuarantine(SetQuarantine),
    /// Enrol the first server.
    EnrolFounder(EnrolFounder),
    /// Continue with a single server after a loss.
    Recover(Recover),
    AdmitNode(AdmitNode),
    /// Replace a node's certificates.
    RenewNode(RenewNode),
    /// Block a node, let it leave, or admit it again.
    SetNodeStanding(SetNodeStanding),
    /// Give a worker no new tasks, or end that.
    CordonNode(CordonNode),
    /// Change the address of a server.
    SetNodeAddress(SetNodeAddress),
    /// Remove a node that left.
    ForgetNode(ForgetNode),
    CreateJoinToken(CreateJoinToken),
    RevokeJoinToken(RevokeJoinToken),
    /// Create a token of the client API.
    CreateToken(CreateToken),
    RevokeToken(RevokeToken),
    CreateTenant(CreateTenant),
    /// Suspend a tenant, or end its suspension.
    SetTenantSuspended(SetTenantSuspended),
    /// Store the version of a server.
    SetNodeVersion(SetNodeVersion),
    /// Put the next feature level in force.
    RaiseFeatureLevel(RaiseFeatureLevel),
    SetTenantQuota(SetTenantQuota),
    /// Change limits of what a tenant's tasks hold.
    SetResourceQuota(SetResourceQuota),
    /// Replace the issuing key.
    SetIssuingAuthority(SetIssuingAuthority),
    /// Change the decay of tenants' service.
    SetServiceHalfLife(SetServiceHalfLife),
    SetIsolation(SetIsolation),
    SetNetwork(SetNetwork),
    SetRetention(SetRetention),
    /// End the retention of earlier jobs' content.
    ReleaseStorage(ReleaseStorage),
    /// Remove the content of an ended job.
    DeleteContent(DeleteContent),
    /// Request the verification of an ended task.
    VerifyTask(VerifyTask),
    /// Start the re-executions of a task.
    StartVerification(Box<StartVerification>),
    /// End a verification whose re-executions cannot start.
    AbandonVerification(AbandonVerification),
    SetTrustPolicy(SetTrustPolicy),
    /// Store the verdict on a node's evidence.
    AppraiseNode(AppraiseNode),
    /// Make a server a spare or a voter.
    SetSpare(SetSpare),
    SetSecret(Box<SetSecret>),
    RemoveSecret(RemoveSecret),
    /// Note whether the leader has the secrets key.
    LockSecrets(LockSecrets),
    /// Create or replace a schedule.
    SetSchedule(Box<SetSchedule>),
    RemoveSchedule(RemoveSchedule),
    /// Pause or resume a schedule.
    PauseSchedule(PauseSchedule),
    /// Submit the job of a schedule.
    Fire(Fire),
    /// Give up runs of a schedule, or note why one is delayed.
    SkipRuns(SkipRuns),
    /// Begin to replace the secrets key.
    ReplaceSecretsKey(ReplaceSecretsKey),
    /// Store secrets that are encrypted with the next key.
    ReencryptSecrets(ReencryptSecrets),
    /// End the replacement of the secrets key.
    FinishSecretsKey(FinishSecretsKey),
    /// Record a program inside of a running attempt.
    RecordExec(RecordExec),
    /// Record refused requests.
    RecordRefusals(RecordRefusals),
    /// Create a token for an identity of a provider.
    CreateLoginToken(Box<CreateLoginToken>),
    /// Record results of webhooks.
    RecordWebhooks(RecordWebhooks),
    /// A change with its requester, for its audit record.
    Requested(Box<Requested>),
    /// Advance cluster time. Proposed only when a deadline is due.
    Tick,
}
