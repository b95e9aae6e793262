//! The replicated state machine of Grey: how committed entries change the state, and which actions and plans follow.
//!
//! Everything here is a pure function of its inputs. There is no clock, no randomness, no hash order, no float and no
//! IO. Two replicas that applied the same entries are equal, and a test or a simulator can compute the effect of any
//! entry.
//!
//! [`apply()`] takes a state and an entry and returns effects. [`plan()`] takes a state and returns placements to
//! propose. Each placement is checked again when it is applied, so a wrong plan does no harm.

mod after_jobs;
pub mod amount;
mod apply;
mod array_part;
mod attempt;
mod audit;
mod authority;
mod breaker;
mod capacity_index;
mod changed;
mod command;
mod constraint;
mod contention;
mod effect;
mod entry;
mod exec;
mod flow;
mod gcra;
mod history;
mod identity;
mod identity_table;
mod ids;
mod invariants;
mod isolation;
mod kept_spec;
mod level;
pub mod limits;
mod login;
mod mounts;
#[cfg(feature = "mutants")]
mod mutant;
mod network;
mod options;
mod overlay;
mod plan;
mod pool;
mod quarantine;
mod quota;
mod quota_room;
mod range_set;
mod rejection;
mod report_check;
mod resource_quota;
mod rows;
mod running;
mod schedule;
mod secret;
mod secret_rotation;
mod service;
mod service_gap;
mod simulation;
mod spare;
mod spec;
mod state;
mod statement;
mod steal;
mod storage;
mod table;
mod trees;
mod trust;
pub mod validate;
mod verification;
mod waiting;
mod webhook;
mod worker_message;

pub use after_jobs::{AfterJob, EndedJob, JobWait};
pub use apply::{apply, apply_entry};
pub use array_part::ArrayPart;
pub use attempt::{
    AttemptId, AttemptResult, Content, Finished, Outcome, OutputFile, SandboxLevel, Usage, UsageSource,
};
pub use audit::{AuditRow, CLUSTER_ACTOR, RecordRefusals, Refusals, Requested, Requester, audit_text};
pub use authority::{AuthorityRow, CurrentIssuer, SetIssuingAuthority};
pub use breaker::{BreakerPhase, ExecutorBreaker, WorkerBreakers};
pub use command::{
    Bootstrap, Cancel, ChangeTimeout, Command, GroupSubmission, IdempotencyKey, LoseWorker, Placement, Plan,
    QuarantineWorker, RegisterWorker, Report, Revoked, SetQuarantine, SignedRoot, Submit, SuspectWorker,
    Target, TaskDefaults, TenantRecord,
};
pub use constraint::{Constraints, Devices, Items, Tier};
pub use effect::{Answer, Applied, Assignment, Effect, Event, EventKind};
pub use entry::{Entry, EntryError, level_of_entry};
pub use exec::{ExecEvent, RecordExec};
pub use flow::{
    Broken, Flow, FlowSubmission, OutputsOf, Source, Stage, StageInput, StageProgress, StageSubmission,
};
pub use gcra::{Gcra, RateLimit, RateRefusal};
pub use history::{
    AttemptPointer, AuditLeaf, FlowRecord, HistoryRecord, JobRecord, LostAttempt, ReportRecord, ReportedRun,
    RunContext,
};
pub use identity::{
    AdmitNode, CordonNode, CreateJoinToken, CreateTenant, CreateToken, EnrolFounder, ForgetNode,
    JoinTokenRow, NewNode, NodeRole, NodeRow, NodeStanding, Recover, RecoverySource, RenewNode,
    RevokeJoinToken, RevokeToken, SetNodeAddress, SetNodeStanding, SetTenantSuspended, TokenRole, TokenRow,
};
pub use ids::{Epoch, JobId, ParseIdError, TaskId, TaskRange, TenantId, WorkerId};
pub use isolation::{FullObstacle, LimitsObstacle, SetIsolation, TaskLimits, isolation_of};
pub use level::{
    APPRAISAL_LEVEL, ARRAY_PART_LEVEL, AUDIT_LEVEL, AUTHORITY_LEVEL, AUTOMATION_LEVEL, EXEC_LEVEL,
    FETCH_LEVEL, FORGET_REMOVED_NODES_LEVEL, FULL_ISOLATION_LEVEL, LISTED_FILES_LEVEL, MOUNTS_LEVEL,
    NETWORK_LEVEL, NEWEST_FEATURE_LEVEL, NodeVersion, OLDEST_FEATURE_LEVEL, OPTIONS_LEVEL,
    REJECT_BLOCKED_REPORTS_LEVEL, RESOURCE_QUOTA_LEVEL, RaiseFeatureLevel, SECRETS_LEVEL, SERVICE_LEVEL,
    SPARE_LEVEL, STATEMENT_V2_LEVEL, STORAGE_LEVEL, SetNodeVersion, TASK_LIMITS_LEVEL, TREES_LEVEL,
    VERIFICATION_LEVEL,
};
pub use login::{CreateLoginToken, LoginNonce};
pub use mounts::{DeclaredMount, TaskMount, TaskMounts, has_mount, is_mount_name, is_place};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use network::{NetworkObstacle, SetNetwork, TaskNetwork};
pub use options::{ListedOptions, SpecOptions, TaskOptions};
pub use plan::{PLAN_VERSION, expected_wait_us, plan};
pub use quarantine::{HealthEvent, HealthTransition, Quarantine, QuarantineOptions, WorkerHealth};
pub use quota::{Quota, QuotaRow, SetTenantQuota};
pub use quota_room::LimitUsage;
pub use range_set::RangeSet;
pub use rejection::Rejection;
pub use report_check::{CheckedReport, ReportCheck, ReportRefusal, check_report};
pub use resource_quota::{Limited, ResourceQuota, SetResourceQuota};
pub use rows::{
    Counts, Group, Job, JobInfo, KeyId, KeyRecord, LiveTask, Meta, Phase, Presence, RunClock, Tenant, Worker,
    WorkerDevices,
};
pub use schedule::{
    DueRun, Fire, MissedRuns, Overlap, PauseSchedule, RemoveSchedule, RunOutcome, SCHEDULE_LABEL, Schedule,
    ScheduleDefinition, ScheduleProgress, ScheduledRun, SetSchedule, SkipRuns, check_schedule_name,
};
pub use secret::{
    LockSecrets, RemoveSecret, SealedSecret, SecretsKeyRow, SetSecret, TaskSecrets, check_secret_name,
};
pub use secret_rotation::{FinishSecretsKey, ReencryptSecrets, ReencryptedSecret, ReplaceSecretsKey};
pub use service::{JobService, SetServiceHalfLife, TenantService};
pub use simulation::{Outlook, TenantOutlook, simulate};
pub use spare::SetSpare;
pub use spec::{BlobReference, ExecutorKind, InputFile, Resources, Retries, TaskSpec};
pub use state::{ChangedRows, Deadline, LoadError, ReadyKey, State, StateLoader, WorkRow};
pub use statement::{SIGNS_V2_TAG, Signer, StatementVersion, leaves, report_header, report_root, statement};
pub use steal::steal;
pub use storage::{
    DeleteContent, DeletedContent, ReleaseStorage, Retained, RetentionRow, SetRetention, StorageExpiry,
    StoredBytes,
};
pub use table::{Numbered, Rows, Table};
pub use trees::TaskTree;
pub use trust::{AppraiseNode, NodeAppraisal, SetTrustPolicy, TrustPolicyRow, certified_tier};
pub use verification::{
    AbandonVerification, ComparedResult, RequestedVerification, StartVerification, Verdict, VerdictCounts,
    Verification, VerifiedJob, VerifyTask,
};
pub use waiting::{InOrder, Waiting};
pub use webhook::{
    JobWebhook, RecordWebhooks, WebhookOutcome, WebhookResult, WebhookRow, WebhookState, WebhookUrl,
};
pub use worker_message::{Closure, FromWorker, Heartbeat, ReportAnswer, ToWorker, WorkerMessage};
