//! The encoding of a log entry: feature level, kind, time and a compact body.
//!
//! A published body never changes. A new shape gets a new kind and a higher feature level.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Command;
use super::requested::Requested;
use crate::audit::Requester;
use crate::jobs::Submit;
use crate::model::{
    APPRAISAL_LEVEL, AUDIT_LEVEL, AUTHORITY_LEVEL, AUTOMATION_LEVEL, EXEC_LEVEL, FULL_ISOLATION_LEVEL,
    ListedOptions, NETWORK_LEVEL, NEWEST_FEATURE_LEVEL, OLDEST_FEATURE_LEVEL, OPTIONS_LEVEL, QUOTA_LEVEL,
    RESOURCE_QUOTA_LEVEL, SECRETS_LEVEL, SERVICE_LEVEL, SPARE_LEVEL, STATEMENT_V2_LEVEL, STORAGE_LEVEL,
    SandboxLevel, StatementVersion, TASK_LIMITS_LEVEL, VERIFICATION_LEVEL, WORKER_RECOVERY_LEVEL, limits,
};
use crate::quotas::Limited;
use crate::tokens::TokenRole;
use crate::verification::StartVerification;
use crate::workers::{RegisterWorker, Report};

const HEADER_BYTES: usize = 12;

const KIND_BOOTSTRAP: u16 = 1;

const KIND_SUBMIT: u16 = 2;

const KIND_REGISTER_WORKER: u16 = 3;

const KIND_PLAN: u16 = 4;

const KIND_REPORT: u16 = 5;

const KIND_CANCEL: u16 = 6;

const KIND_TICK: u16 = 7;

const KIND_REVOKED: u16 = 8;

const KIND_CHANGE_TIMEOUT: u16 = 9;

const KIND_SUSPECT_WORKER: u16 = 10;

const KIND_LOSE_WORKER: u16 = 11;

const KIND_QUARANTINE_WORKER: u16 = 12;

const KIND_ENROL_FOUNDER: u16 = 13;

const KIND_ADMIT_NODE: u16 = 14;

const KIND_RENEW_NODE: u16 = 15;

const KIND_SET_NODE_STANDING: u16 = 16;

const KIND_SET_NODE_ADDRESS: u16 = 17;

const KIND_FORGET_NODE: u16 = 18;

const KIND_CREATE_JOIN_TOKEN: u16 = 19;

const KIND_REVOKE_JOIN_TOKEN: u16 = 20;

const KIND_CREATE_TOKEN: u16 = 21;

const KIND_REVOKE_TOKEN: u16 = 22;

const KIND_CREATE_TENANT: u16 = 23;

const KIND_SET_TENANT_SUSPENDED: u16 = 24;

const KIND_RECOVER: u16 = 25;

const KIND_CORDON_NODE: u16 = 26;

const KIND_SET_NODE_VERSION: u16 = 27;

const KIND_RAISE_FEATURE_LEVEL: u16 = 28;

const KIND_SET_TENANT_QUOTA: u16 = 29;

const KIND_SET_ISSUING_AUTHORITY: u16 = 30;

const KIND_SET_QUARANTINE: u16 = 31;

const KIND_SET_SERVICE_HALF_LIFE: u16 = 32;

const KIND_SET_SPARE: u16 = 33;

/// A submission with task options.
const KIND_SUBMIT_OPTIONS: u16 = 34;

/// The registration of a worker that names the task options that it understands.
const KIND_REGISTER_WORKER_OPTIONS: u16 = 35;

/// A command with its requester.
const KIND_REQUESTED: u16 = 36;

const KIND_RECORD_REFUSALS: u16 = 37;

const KIND_SET_ISOLATION: u16 = 38;

const KIND_SET_RESOURCE_QUOTA: u16 = 40;

/// A submission that is refused if it would wait for its tenant's quota, with its task options.
const KIND_SUBMIT_WITHIN_QUOTA: u16 = 41;

const KIND_SET_RETENTION: u16 = 42;

const KIND_RELEASE_STORAGE: u16 = 43;

const KIND_DELETE_CONTENT: u16 = 44;

const KIND_VERIFY_TASK: u16 = 45;

/// The start of re-executions: the verified task, a submission, and its task options.
const KIND_START_VERIFICATION: u16 = 46;

const KIND_ABANDON_VERIFICATION: u16 = 47;

const KIND_SET_TRUST_POLICY: u16 = 48;

const KIND_APPRAISE_NODE: u16 = 49;

/// A report whose statements have version 2.
const KIND_REPORT_V2: u16 = 50;

const KIND_SET_SECRET: u16 = 51;

const KIND_REMOVE_SECRET: u16 = 52;

const KIND_LOCK_SECRETS: u16 = 53;

const KIND_SET_NETWORK: u16 = 58;

const KIND_RECORD_EXEC: u16 = 59;

const KIND_SET_SCHEDULE: u16 = 61;

const KIND_REMOVE_SCHEDULE: u16 = 62;

const KIND_PAUSE_SCHEDULE: u16 = 63;

const KIND_FIRE: u16 = 64;

const KIND_SKIP_RUNS: u16 = 65;

const KIND_RECORD_WEBHOOKS: u16 = 70;

const KIND_REPLACE_SECRETS_KEY: u16 = 82;

const KIND_REENCRYPT_SECRETS: u16 = 83;

const KIND_FINISH_SECRETS_KEY: u16 = 84;

const KIND_CREATE_LOGIN_TOKEN: u16 = 71;

/// A command with the cluster time of its proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Cluster time of the leader in milliseconds. It is clamped when the entry is applied.
    pub time_ms: u64,
    pub command: Command,
}

/// The reason why bytes are not an entry of this version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// Another version wrote the entry. The node must stop, and must not skip it.
    #[error(
        "entry of feature level {level} and kind {kind}; this version understands {OLDEST_FEATURE_LEVEL} to {NEWEST_FEATURE_LEVEL}; install a newer one"
    )]
    Unknown {
        /// The entry's feature level.
        level: u16,
        kind: u16,
    },
    /// The kind is known, but the body does not decode.
    #[error("entry of kind {kind} has a body that does not decode")]
    Malformed {
        /// The entry's kind.
        kind: u16,
    },
    /// The entry is larger than its kind allows.
    #[error("the request has {size_bytes} bytes as a log entry; the limit is {limit_bytes}")]
    TooLarge {
        /// The size of the entry.
        size_bytes: usize,
        limit_bytes: usize,
    },
}

impl EntryError {
    /// Whether the node must stop. Another version wrote the entry, and skipping it would make replicas differ.
    pub fn must_halt(&self) -> bool {
        matches!(self, EntryError::Unknown { .. })
    }
}

impl Entry {
    /// Encodes the entry. Fails only when a submission would exceed [`limits::SUBMISSION_BYTES`], or any other entry
    /// [`limits::ENTRY_BYTES`].
    pub fn encode(&self) -> Result<Vec<u8>, EntryError> {
        match &self.command {
            Command::Bootstrap(body) => self.encode_as(KIND_BOOTSTRAP, body),
            Command::Submit(body) => match ListedOptions::of(body.groups.iter().map(|group| &group.spec)) {
                options if body.within_quota => self.encode_as(KIND_SUBMIT_WITHIN_QUOTA, &(body, options)),
                options if options.is_empty() => self.encode_as(KIND_SUBMIT, body),
                options => self.encode_as(KIND_SUBMIT_OPTIONS, &(body, options)),
            },
            Command::RegisterWorker(body) if body.options.is_empty() => {
                self.encode_as(KIND_REGISTER_WORKER, body)
            }
            Command::RegisterWorker(body) => {
                self.encode_as(KIND_REGISTER_WORKER_OPTIONS, &(body, &body.options))
            }
            Command::Plan(body) => self.encode_as(KIND_PLAN, body),
            Command::Report(body) => match body.version() {
                StatementVersion::V1 => self.encode_as(KIND_REPORT, body),
                StatementVersion::V2 => self.encode_as(KIND_REPORT_V2, body),
            },
            Command::Cancel(body) => self.encode_as(KIND_CANCEL, body),
            Command::Tick => self.encode_as(KIND_TICK, &()),
            Command::Revoked(body) => self.encode_as(KIND_REVOKED, body),
            Command::ChangeTimeout(body) => self.encode_as(KIND_CHANGE_TIMEOUT, body),
            Command::SuspectWorker(body) => self.encode_as(KIND_SUSPECT_WORKER, body),
            Command::LoseWorker(body) => self.encode_as(KIND_LOSE_WORKER, body),
            Command::QuarantineWorker(body) => self.encode_as(KIND_QUARANTINE_WORKER, body),
            Command::EnrolFounder(body) => self.encode_as(KIND_ENROL_FOUNDER, body),
            Command::AdmitNode(body) => self.encode_as(KIND_ADMIT_NODE, body),
            Command::RenewNode(body) => self.encode_as(KIND_RENEW_NODE, body),
            Command::SetNodeStanding(body) => self.encode_as(KIND_SET_NODE_STANDING, body),
            Command::SetNodeAddress(body) => self.encode_as(KIND_SET_NODE_ADDRESS, body),
            Command::ForgetNode(body) => self.encode_as(KIND_FORGET_NODE, body),
            Command::CreateJoinToken(body) => self.encode_as(KIND_CREATE_JOIN_TOKEN, body),
            Command::RevokeJoinToken(body) => self.encode_as(KIND_REVOKE_JOIN_TOKEN, body),
            Command::CreateToken(body) => self.encode_as(KIND_CREATE_TOKEN, body),
            Command::RevokeToken(body) => self.encode_as(KIND_REVOKE_TOKEN, body),
            Command::CreateTenant(body) => self.encode_as(KIND_CREATE_TENANT, body),
            Command::SetTenantSuspended(body) => self.encode_as(KIND_SET_TENANT_SUSPENDED, body),
            Command::Recover(body) => self.encode_as(KIND_RECOVER, body),
            Command::CordonNode(body) => self.encode_as(KIND_CORDON_NODE, body),
            Command::SetNodeVersion(body) => self.encode_as(KIND_SET_NODE_VERSION, body),
            Command::RaiseFeatureLevel(body) => self.encode_as(KIND_RAISE_FEATURE_LEVEL, body),
            Command::SetTenantQuota(body) => self.encode_as(KIND_SET_TENANT_QUOTA, body),
            Command::SetResourceQuota(body) => self.encode_as(KIND_SET_RESOURCE_QUOTA, body),
            Command::SetIssuingAuthority(body) => self.encode_as(KIND_SET_ISSUING_AUTHORITY, body),
            Command::SetQuarantine(body) => self.encode_as(KIND_SET_QUARANTINE, body),
            Command::SetServiceHalfLife(body) => self.encode_as(KIND_SET_SERVICE_HALF_LIFE, body),
            Command::SetSpare(body) => self.encode_as(KIND_SET_SPARE, body),
            Command::SetIsolation(body) => self.encode_as(KIND_SET_ISOLATION, body),
            Command::SetNetwork(body) => self.encode_as(KIND_SET_NETWORK, body),
            Command::SetRetention(body) => self.encode_as(KIND_SET_RETENTION, body),
            Command::ReleaseStorage(body) => self.encode_as(KIND_RELEASE_STORAGE, body),
            Command::DeleteContent(body) => self.encode_as(KIND_DELETE_CONTENT, body),
            Command::VerifyTask(body) => self.encode_as(KIND_VERIFY_TASK, body),
            Command::StartVerification(body) => {
                let options = ListedOptions::of(body.submission.groups.iter().map(|group| &group.spec));
                self.encode_as(KIND_START_VERIFICATION, &(body.task, &body.submission, options))
            }
            Command::AbandonVerification(body) => self.encode_as(KIND_ABANDON_VERIFICATION, body),
            Command::SetTrustPolicy(body) => self.encode_as(KIND_SET_TRUST_POLICY, body),
            Command::AppraiseNode(body) => self.encode_as(KIND_APPRAISE_NODE, body),
            Command::RecordExec(body) => self.encode_as(KIND_RECORD_EXEC, body),
            Command::RecordRefusals(body) => self.encode_as(KIND_RECORD_REFUSALS, body),
            Command::CreateLoginToken(body) => self.encode_as(KIND_CREATE_LOGIN_TOKEN, body),
            Command::RecordWebhooks(body) => self.encode_as(KIND_RECORD_WEBHOOKS, body),
            Command::SetSecret(body) => self.encode_as(KIND_SET_SECRET, body),
            Command::RemoveSecret(body) => self.encode_as(KIND_REMOVE_SECRET, body),
            Command::LockSecrets(body) => self.encode_as(KIND_LOCK_SECRETS, body),
            Command::SetSchedule(body) => self.encode_as(KIND_SET_SCHEDULE, body),
            Command::RemoveSchedule(body) => self.encode_as(KIND_REMOVE_SCHEDULE, body),
            Command::PauseSchedule(body) => self.encode_as(KIND_PAUSE_SCHEDULE, body),
            Command::Fire(body) => self.encode_as(KIND_FIRE, body),
            Command::SkipRuns(body) => self.encode_as(KIND_SKIP_RUNS, body),
            Command::ReplaceSecretsKey(body) => self.encode_as(KIND_REPLACE_SECRETS_KEY, body),
            Command::ReencryptSecrets(body) => self.encode_as(KIND_REENCRYPT_SECRETS, body),
            Command::FinishSecretsKey(body) => self.encode_as(KIND_FINISH_SECRETS_KEY, body),
            Command::Requested(body) => {
                let command = Entry { time_ms: 0, command: body.command.clone() }.encode()?;
                self.encode_as(KIND_REQUESTED, &(&body.requester, command))
            }
        }
    }

    fn encode_as<T: Serialize>(&self, kind: u16, body: &T) -> Result<Vec<u8>, EntryError> {
        let mut bytes = Vec::with_capacity(256);
        bytes.extend_from_slice(&self.command.feature_level().to_le_bytes());
        bytes.extend_from_slice(&kind.to_le_bytes());
        bytes.extend_from_slice(&self.time_ms.to_le_bytes());
        let bytes = postcard::to_extend(body, bytes).map_err(|_| EntryError::Malformed { kind })?;
        let limit_bytes = match kind {
            KIND_SUBMIT | KIND_SUBMIT_OPTIONS | KIND_SUBMIT_WITHIN_QUOTA | KIND_START_VERIFICATION => {
                limits::SUBMISSION_BYTES
            }
            _ => limits::ENTRY_BYTES,
        };
        within(bytes.len(), limit_bytes)?;
        Ok(bytes)
    }

    /// Decodes an entry. The entry must use all bytes.
    pub fn decode(bytes: &[u8]) -> Result<Entry, EntryError> {
        within(bytes.len(), limits::ENTRY_BYTES)?;
        let Some((header, body)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
            return Err(EntryError::Malformed { kind: 0 });
        };
        let [l0, l1, k0, k1, time @ ..] = *header;
        let level = u16::from_le_bytes([l0, l1]);
        let kind = u16::from_le_bytes([k0, k1]);
        if !(OLDEST_FEATURE_LEVEL..=NEWEST_FEATURE_LEVEL).contains(&level) {
            return Err(EntryError::Unknown { level, kind });
        }
        let command = match kind {
            KIND_BOOTSTRAP => Command::Bootstrap(decode_body(kind, body)?),
            KIND_SUBMIT => Command::Submit(decode_body(kind, body)?),
            KIND_REGISTER_WORKER => Command::RegisterWorker(decode_body(kind, body)?),
            KIND_SUBMIT_OPTIONS => {
                let (mut submit, options): (Submit, ListedOptions) = decode_body(kind, body)?;
                options
                    .put_into(submit.groups.iter_mut().map(|group| &mut group.spec))
                    .ok_or(EntryError::Malformed { kind })?;
                Command::Submit(submit)
            }
            KIND_SUBMIT_WITHIN_QUOTA => {
                let (submit, options) = decode_body(kind, body)?;
                let submit = with_options(submit, options).ok_or(EntryError::Malformed { kind })?;
                Command::Submit(Submit { within_quota: true, ..submit })
            }
            KIND_REGISTER_WORKER_OPTIONS => {
                let (worker, options): (RegisterWorker, Vec<u16>) = decode_body(kind, body)?;
                Command::RegisterWorker(RegisterWorker { options, ..worker })
            }
            KIND_PLAN => Command::Plan(decode_body(kind, body)?),
            KIND_REPORT => Command::Report(decode_body(kind, body)?),
            KIND_REPORT_V2 => {
                let report: Report = decode_body(kind, body)?;
                Command::Report(report.of_version_2().ok_or(EntryError::Malformed { kind })?)
            }
            KIND_CANCEL => Command::Cancel(decode_body(kind, body)?),
            KIND_TICK => {
                let () = decode_body(kind, body)?;
                Command::Tick
            }
            KIND_REVOKED => Command::Revoked(decode_body(kind, body)?),
            KIND_CHANGE_TIMEOUT => Command::ChangeTimeout(decode_body(kind, body)?),
            KIND_SUSPECT_WORKER => Command::SuspectWorker(decode_body(kind, body)?),
            KIND_LOSE_WORKER => Command::LoseWorker(decode_body(kind, body)?),
            KIND_QUARANTINE_WORKER => Command::QuarantineWorker(decode_body(kind, body)?),
            KIND_ENROL_FOUNDER => Command::EnrolFounder(decode_body(kind, body)?),
            KIND_ADMIT_NODE => Command::AdmitNode(decode_body(kind, body)?),
            KIND_RENEW_NODE => Command::RenewNode(decode_body(kind, body)?),
            KIND_SET_NODE_STANDING => Command::SetNodeStanding(decode_body(kind, body)?),
            KIND_SET_NODE_ADDRESS => Command::SetNodeAddress(decode_body(kind, body)?),
            KIND_FORGET_NODE => Command::ForgetNode(decode_body(kind, body)?),
            KIND_CREATE_JOIN_TOKEN => Command::CreateJoinToken(decode_body(kind, body)?),
            KIND_REVOKE_JOIN_TOKEN => Command::RevokeJoinToken(decode_body(kind, body)?),
            KIND_CREATE_TOKEN => Command::CreateToken(decode_body(kind, body)?),
            KIND_REVOKE_TOKEN => Command::RevokeToken(decode_body(kind, body)?),
            KIND_CREATE_TENANT => Command::CreateTenant(decode_body(kind, body)?),
            KIND_SET_TENANT_SUSPENDED => Command::SetTenantSuspended(decode_body(kind, body)?),
            KIND_RECOVER => Command::Recover(decode_body(kind, body)?),
            KIND_CORDON_NODE => Command::CordonNode(decode_body(kind, body)?),
            KIND_SET_NODE_VERSION => Command::SetNodeVersion(decode_body(kind, body)?),
            KIND_RAISE_FEATURE_LEVEL => Command::RaiseFeatureLevel(decode_body(kind, body)?),
            KIND_SET_TENANT_QUOTA => Command::SetTenantQuota(decode_body(kind, body)?),
            KIND_SET_RESOURCE_QUOTA => Command::SetResourceQuota(decode_body(kind, body)?),
            KIND_SET_ISSUING_AUTHORITY => Command::SetIssuingAuthority(decode_body(kind, body)?),
            KIND_SET_QUARANTINE => Command::SetQuarantine(decode_body(kind, body)?),
            KIND_SET_SERVICE_HALF_LIFE => Command::SetServiceHalfLife(decode_body(kind, body)?),
            KIND_SET_SPARE => Command::SetSpare(decode_body(kind, body)?),
            KIND_SET_ISOLATION => Command::SetIsolation(decode_body(kind, body)?),
            KIND_SET_NETWORK => Command::SetNetwork(decode_body(kind, body)?),
            KIND_SET_RETENTION => Command::SetRetention(decode_body(kind, body)?),
            KIND_RELEASE_STORAGE => Command::ReleaseStorage(decode_body(kind, body)?),
            KIND_DELETE_CONTENT => Command::DeleteContent(decode_body(kind, body)?),
            KIND_VERIFY_TASK => Command::VerifyTask(decode_body(kind, body)?),
            KIND_START_VERIFICATION => {
                let (task, submission, options) = decode_body(kind, body)?;
                let submission = with_options(submission, options).ok_or(EntryError::Malformed { kind })?;
                Command::StartVerification(Box::new(StartVerification { task, submission }))
            }
            KIND_ABANDON_VERIFICATION => Command::AbandonVerification(decode_body(kind, body)?),
            KIND_SET_TRUST_POLICY => Command::SetTrustPolicy(decode_body(kind, body)?),
            KIND_APPRAISE_NODE => Command::AppraiseNode(decode_body(kind, body)?),
            KIND_RECORD_EXEC => Command::RecordExec(decode_body(kind, body)?),
            KIND_RECORD_REFUSALS => Command::RecordRefusals(decode_body(kind, body)?),
            KIND_CREATE_LOGIN_TOKEN => Command::CreateLoginToken(decode_body(kind, body)?),
            KIND_RECORD_WEBHOOKS => Command::RecordWebhooks(decode_body(kind, body)?),
            KIND_SET_SECRET => Command::SetSecret(decode_body(kind, body)?),
            KIND_REMOVE_SECRET => Command::RemoveSecret(decode_body(kind, body)?),
            KIND_LOCK_SECRETS => Command::LockSecrets(decode_body(kind, body)?),
            KIND_SET_SCHEDULE => Command::SetSchedule(decode_body(kind, body)?),
            KIND_REMOVE_SCHEDULE => Command::RemoveSchedule(decode_body(kind, body)?),
            KIND_PAUSE_SCHEDULE => Command::PauseSchedule(decode_body(kind, body)?),
            KIND_FIRE => Command::Fire(decode_body(kind, body)?),
            KIND_SKIP_RUNS => Command::SkipRuns(decode_body(kind, body)?),
            KIND_REPLACE_SECRETS_KEY => Command::ReplaceSecretsKey(decode_body(kind, body)?),
            KIND_REENCRYPT_SECRETS => Command::ReencryptSecrets(decode_body(kind, body)?),
            KIND_FINISH_SECRETS_KEY => Command::FinishSecretsKey(decode_body(kind, body)?),
            KIND_REQUESTED => {
                let (requester, command): (Requester, Vec<u8>) = decode_body(kind, body)?;
                // A nested requester would allow entries of any depth.
                if command.get(2..4) == Some(&KIND_REQUESTED.to_le_bytes()) {
                    return Err(EntryError::Malformed { kind });
                }
                let command = Entry::decode(&command)?.command;
                if !command.needs_requester() {
                    return Err(EntryError::Malformed { kind });
                }
                Command::Requested(Box::new(Requested { requester, command }))
            }
            _ => return Err(EntryError::Unknown { level, kind }),
        };
        if command.feature_level() != level {
            return Err(EntryError::Malformed { kind });
        }
        Ok(Entry { time_ms: u64::from_le_bytes(time), command })
    }
}

/// The feature level in the header of an entry, even if this version cannot decode the entry. `None` for the empty
/// entries of Raft.
pub fn level_of_entry(bytes: &[u8]) -> Option<u16> {
    bytes.first_chunk::<2>().map(|level| u16::from_le_bytes(*level))
}

impl Command {
    /// The feature level that must be in force for this command. For [`Command::RaiseFeatureLevel`], the level that it
    /// puts in force.
    pub fn feature_level(&self) -> u16 {
        match self {
            Command::RaiseFeatureLevel(body) => body.level,
            Command::Submit(body) => {
                let levels = body.groups.iter().map(|group| group.spec.feature_level());
                let least = if body.within_quota { RESOURCE_QUOTA_LEVEL } else { OLDEST_FEATURE_LEVEL };
                levels.fold(least, u16::max)
            }
            Command::RegisterWorker(body) if !body.options.is_empty() => OPTIONS_LEVEL,
            Command::SetTenantQuota(_) => QUOTA_LEVEL,
            Command::SetResourceQuota(body) if body.limits.contains_key(&Limited::Storage) => STORAGE_LEVEL,
            Command::SetResourceQuota(_) => RESOURCE_QUOTA_LEVEL,
            Command::SetRetention(_) | Command::ReleaseStorage(_) | Command::DeleteContent(_) => {
                STORAGE_LEVEL
            }
            Command::VerifyTask(_) | Command::StartVerification(_) | Command::AbandonVerification(_) => {
                VERIFICATION_LEVEL
            }
            Command::SetTrustPolicy(_) | Command::AppraiseNode(_) => APPRAISAL_LEVEL,
            Command::SetIssuingAuthority(_) => AUTHORITY_LEVEL,
            Command::SetSecret(_) | Command::RemoveSecret(_) | Command::LockSecrets(_) => SECRETS_LEVEL,
            Command::SetSchedule(body) => body.definition.feature_level(),
            Command::RemoveSchedule(_)
            | Command::PauseSchedule(_)
            | Command::Fire(_)
            | Command::SkipRuns(_) => AUTOMATION_LEVEL,
            Command::ReplaceSecretsKey(_) | Command::ReencryptSecrets(_) | Command::FinishSecretsKey(_) => {
                AUTOMATION_LEVEL
            }
            Command::SetQuarantine(_) => WORKER_RECOVERY_LEVEL,
            Command::SetServiceHalfLife(_) => SERVICE_LEVEL,
            Command::SetSpare(_) => SPARE_LEVEL,
            Command::SetIsolation(body) if body.least >= Some(SandboxLevel::Full) => FULL_ISOLATION_LEVEL,
            Command::SetIsolation(_) => TASK_LIMITS_LEVEL,
            Command::SetNetwork(_) => NETWORK_LEVEL,
            Command::RecordExec(_) => EXEC_LEVEL,
            Command::CreateLoginToken(_) | Command::RecordWebhooks(_) => AUTOMATION_LEVEL,
            Command::Report(body) => level_of_report(body),
            Command::CreateToken(body) if body.token.role == TokenRole::AuditReader => AUDIT_LEVEL,
            Command::RecordRefusals(_) => AUDIT_LEVEL,
            Command::Requested(body) => body.command.feature_level().max(body.feature_level()),
            _ => OLDEST_FEATURE_LEVEL,
        }
    }
}

/// The feature level of a report. Earlier versions halt at its header, and do not decode a later level of isolation.
fn level_of_report(report: &Report) -> u16 {
    let statements = match report.version() {
        StatementVersion::V1 => OLDEST_FEATURE_LEVEL,
        StatementVersion::V2 => STATEMENT_V2_LEVEL,
    };
    let isolation = report.finished.iter().map(|run| match run.result.sandbox {
        SandboxLevel::None | SandboxLevel::ProcessGroup | SandboxLevel::PidNamespace => OLDEST_FEATURE_LEVEL,
        SandboxLevel::Limits => TASK_LIMITS_LEVEL,
        SandboxLevel::Full => FULL_ISOLATION_LEVEL,
    });
    isolation.fold(statements, u16::max)
}

/// A submission with its options, which can be none.
fn with_options(mut submission: Submit, options: ListedOptions) -> Option<Submit> {
    if !options.is_empty() {
        options.put_into(submission.groups.iter_mut().map(|group| &mut group.spec))?;
    }
    Some(submission)
}

fn within(size_bytes: usize, limit_bytes: usize) -> Result<(), EntryError> {
    if size_bytes > limit_bytes { Err(EntryError::TooLarge { size_bytes, limit_bytes }) } else { Ok(()) }
}

fn decode_body<T: DeserializeOwned>(kind: u16, body: &[u8]) -> Result<T, EntryError> {
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        _ => Err(EntryError::Malformed { kind }),
    }
}
