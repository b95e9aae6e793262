//! The client API of Grey: its types, its OpenAPI description, and a client. The command line uses only this API.
#![warn(missing_docs)]

mod address;
mod client;
mod code_login;
mod connect;
mod description;
mod endpoints;
mod exec;
mod expired;
mod failover;
mod form;
mod parameters;
mod problem;
mod request_body;
mod retry;
mod rights;
mod shell;
mod slow_response;
mod suggest;
#[cfg(unix)]
#[path = "system/unix.rs"]
mod system;
#[cfg(windows)]
#[path = "system/windows.rs"]
mod system;
mod task_stream;
mod token;
mod trust;
mod types;
mod types_access;
mod types_audit;
mod types_authority;
mod types_backup;
mod types_blobs;
mod types_cluster;
mod types_ended;
mod types_login;
mod types_page;
mod types_proof;
mod types_quota;
mod types_retention;
mod types_schedules;
mod types_secrets;
mod types_servers;
mod types_surroundings;
mod types_trust;
mod types_usage;
mod types_verification;
mod types_webhooks;
mod words;

pub use address::{Address, AddressError, DEFAULT_PORT, addresses};
pub use client::{Body, Client, ClientError};
pub use code_login::{CodeLogin, login_scope};
pub use connect::{Backlog, Wire, connect};
pub use endpoints::{ENDPOINTS, Endpoint, MAX_REQUEST_BYTES, Subject, openapi};
pub use exec::{EXEC_FRAME_BYTES, ExecEnd, ExecFrame, ExecFrameError, ExecFrames, ExecRequest, ExecTerminal};
pub use form::{form_encoded, percent_decoded, percent_encoded};
pub use problem::{ErrorCode, Problem};
pub use retry::RetryOptions;
pub use rights::{Right, Role, UnknownRole};
pub use shell::shell_word;
pub use slow_response::{Observer, SlowResponse};
pub use suggest::closest_match;
pub use task_stream::{TaskStream, TaskStreamError};
pub use trust::{MAX_TRUST_BYTES, Trust, TrustError};
pub use types::{
    BlobRequest, CancelResponse, ConstraintsRequest, ContentStatus, EventMessage, FileStatus, InputRequest,
    JobCounts, JobCreated, JobList, JobRequest, JobStatus, OutputsRequest, RetriesRequest, StreamEnd,
    StreamName, StreamedJob, TaskExplanation, TaskList, TaskRequest, TaskResult, TaskStatus, TimeoutChanged,
    TimeoutRequest,
};
pub use types_access::{
    FeatureLevelRaised, JoinTokenCreated, JoinTokenList, JoinTokenRequest, JoinTokenStatus,
    LeadershipTransferred, LeastIsolation, NodeList, NodeStatus, ServiceHalfLife, TenantDefaults, TenantList,
    TenantRequest, TenantStatus, TokenCreated, TokenList, TokenRequest, TokenStatus, TransferRequest,
    WidestNetwork,
};
pub use types_audit::{AuditEntry, AuditList};
pub use types_authority::{IssuingKeyAsked, IssuingKeyCertified, IssuingKeyStatus};
pub use types_backup::BackupStatus;
pub use types_blobs::{BlobCreated, BlobQuery, BlobsMissing};
pub use types_cluster::{ClusterStatus, DeviceStatus, WorkerStatus};
pub use types_ended::{EndedTask, EndedTasks, EndedTasksRequest, SmallContent};
pub use types_login::{LoginProvider, LoginProviders, LoginRequest, RootLoginRequest};
pub use types_page::{CommitTimes, Identity, JobStages, StageStatus, TaskResources, WebPage};
pub use types_proof::ExecutionKey;
pub use types_quota::{PriorityWeight, QuotaLimits, QuotaRequest, SubmissionRate, TenantQuota};
pub use types_retention::{ContentDeleted, RetentionStatus, RetentionTimes, StoredContent};
pub use types_schedules::{DueTime, ScheduleList, ScheduleRequest, ScheduleStatus, ScheduledRun};
pub use types_secrets::{SecretList, SecretRequest, SecretStatus, SecretsKeyStatus};
pub use types_servers::{ReplicationStatus, ServerStatus, losses_in_words};
pub use types_surroundings::{MountRequest, TreeRequest};
pub use types_trust::{NodeAppraisalStatus, TrustPolicyChange, TrustPolicyStatus};
pub use types_usage::{
    FairnessReport, Outlook, TenantFairness, TenantWhatIf, UsageReport, UsageRow, WhatIf, WhatIfRequest,
};
pub use types_verification::{TaskVerification, VerdictCounts, VerifiedResult, VerifyRequest};
pub use types_webhooks::WebhookStatus;
pub use words::{
    AttemptOutcome, AuditOutcomeName, ClosureName, EstimateSource, EventName, ExecutorName, HealthName,
    JobState, MissedRunsRule, NetworkName, NodeRoleName, OverlapRule, PresenceName, PressureLevel,
    ReplicationName, RequiredTier, RerunChoice, RootClassName, SandboxName, StageState, StandingName,
    TaskState, TierName, VerdictName, VerifyPolicy, WebhookStateName,
};
