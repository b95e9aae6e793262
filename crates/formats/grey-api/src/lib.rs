//! The client API of Grey: its types, its OpenAPI description, and a client. The command line uses only this API.
#![warn(missing_docs)]

pub mod batch;
mod bucket_parts;
mod call;
mod client;
mod code_login;
pub mod comparison;
mod diagnosis;
mod exec;
pub mod figures;
mod form;
pub mod health;
pub mod items;
pub mod limits;
pub mod metrics;
mod next_task;
mod openapi;
pub mod outcome;
mod problem;
pub mod reruns;
pub mod result_table;
mod rights;
pub mod stage_layout;
pub mod streamed_input;
#[cfg(unix)]
#[path = "system/unix.rs"]
mod system;
#[cfg(windows)]
#[path = "system/windows.rs"]
mod system;
#[doc(hidden)]
pub mod tcp;
mod types;
pub mod web;

pub use bucket_parts::{PartClient, PartError};
pub use call::{Call, FINGERPRINT_HEADER, UNPLACEABLE_HEADER};
pub use client::address::{Address, AddressError, DEFAULT_PORT, addresses};
pub use client::body::{Body, HttpBody};
pub use client::connect::{Backlog, TlsFault, Wire, connect};
pub use client::in_process::InProcessApi;
pub use client::relay::RelayedRequest;
pub use client::retry::{OUTAGE_PAUSE, Patience, RetryOptions};
pub use client::slow_response::{Observer, SlowResponse};
pub use client::task_stream::{TaskStream, TaskStreamError};
pub use client::token::{TASK_CONTEXT, TENANT_HEADER};
pub use client::trust::{MAX_TRUST_BYTES, Trust, TrustError};
pub use client::{Answer, Client, ClientError};
pub use code_login::{CodeLogin, client_authorization, code_challenge, login_scope};
pub use exec::{EXEC_FRAME_BYTES, ExecEnd, ExecFrame, ExecFrameError, ExecFrames, ExecRequest, ExecTerminal};
pub use form::{form_encoded, percent_decoded, percent_encoded};
pub use openapi::endpoints::{ENDPOINTS, Endpoint, MAX_REQUEST_BYTES, Subject, calls, openapi};
pub use openapi::queries;
pub use problem::{ErrorCode, Problem, Reason};
pub use rights::{Right, Role, UnknownRole};
pub use types::access::{
    FeatureLevelRaised, JoinTokenCreated, JoinTokenList, JoinTokenRequest, JoinTokenStatus,
    LeadershipTransferred, LeastIsolation, MemberList, MemberRequest, NodeList, NodeStatus, RunningWork,
    ServiceHalfLife, TenantAliases, TenantDefaults, TenantList, TenantMember, TenantRequest, TenantRoom,
    TenantStatus, TokenCreated, TokenList, TokenRequest, TokenStatus, TransferRequest, WidestNetwork,
};
pub use types::audit::{AuditEntry, AuditList};
pub use types::blobs::{BlobCreated, BlobPart, BlobParts, BlobQuery, BlobsCreated, BlobsMissing};
pub use types::cluster::authority::{IssuingKeyAsked, IssuingKeyCertified, IssuingKeyStatus};
pub use types::cluster::backup::BackupStatus;
pub use types::cluster::capacity::{Capacity, EqualWorkers};
pub use types::cluster::clock::{AcceptClockRequest, ClockStatus, ServerClock};
pub use types::cluster::health::{HealthFinding, HealthStatus};
pub use types::cluster::partitions::{PartitionList, PartitionSettings, PartitionStatus, PartitionTerms};
pub use types::cluster::preemption::Preemption;
pub use types::cluster::sampling::{
    OutvotedTask, ReputationList, SamplingRequest, SamplingStatus, WorkerReputation,
};
pub use types::cluster::scaling::{
    DemandKind, DemandList, MachinePool, MachinePools, MachinesWanted, PoolMachine, PoolPlan, WorkerShape,
    WorkerTokenRequest, WorkerTokenStatus, WorkersRemoved,
};
pub use types::cluster::servers::{CopyStatus, ReplicationStatus, ServerStatus, losses_in_words};
pub use types::cluster::trust::{NodeAppraisalStatus, TrustPolicyChange, TrustPolicyStatus};
pub use types::cluster::{ClusterStatus, DeviceStatus, WorkerStatus};
pub use types::data::{DataAdded, DataList, DataRequest, DataVersion};
pub use types::directories::{DirectoryRequest, OutputBlobs, OutputDirectory, OutputEntry};
pub use types::disconnect::{DisconnectSetting, DisconnectedAttempt};
pub use types::ended::{EndedTask, EndedTasks, EndedTasksRequest, SmallContent, WaitingTasks};
pub use types::entering::EnteringSetting;
pub use types::jobs::cache::{
    CacheLookups, CacheSettings, DryRun, DryRunRequest, DryRunStage, JobCache, ReadPath, TaskReads,
    UnprovedRequest, UnprovedResult,
};
pub use types::jobs::environments::{EnvironmentList, PruneRequest, StoredEnvironment};
pub use types::jobs::notes::{NoteKind, ResultNote};
pub use types::jobs::overview::{JobTally, JobTimeline, JobWarnings, TallyPart, TimelineSpan};
pub use types::jobs::queue::{
    Cancellation, OwnershipSetting, Queue, QueueSetting, QueuedJob, RunningTask, StoppedAttempt,
};
pub use types::jobs::rerun::{JobDescription, RerunRequest};
pub use types::jobs::resources::TaskResources;
pub use types::jobs::runs::{Metric, Run, RunList, RunsRequest};
pub use types::jobs::verification::{
    Contradiction, ContradictionList, SignedResult, SignedResultList, TaskVerification, VERIFIES_LABEL,
    VerdictCounts, VerificationsRequested, VerifiedResult, VerifyRequest, VerifyTasksRequest,
};
pub use types::jobs::{
    BlobRequest, CancelResponse, ConstraintsRequest, ContentStatus, EventMessage, FileStatus, InputRequest,
    JobCounts, JobCreated, JobList, JobRequest, JobStatus, OfferedInput, OutputsRequest, RetriesRequest,
    StreamEnd, StreamName, StreamedJob, TaskExplanation, TaskList, TaskRequest, TaskResult, TaskStatus,
    TimeOrderRequest, TimeoutChanged, TimeoutRequest,
};
pub use types::login::{
    LoginProvider, LoginProviders, LoginRequest, RootLoginRequest, UserMapping, UserMappingList,
    UserMappingRequest, UserRequirement, UserUnmapRequest, UserUnmapped,
};
pub use types::page::{CommitTimes, Identity, JobStages, StageStatus, WebPage};
pub use types::prices::{PriceChange, PriceList, PriceLists, price_micros};
pub use types::proof::{ExecutionKey, Producer, ProvenanceInput, ProvenanceSource, TaskProvenance};
pub use types::quota::{
    Guarantee, GuaranteeRequest, PriorityWeight, QuotaCaps, QuotaLimits, QuotaParts, QuotaRequest,
    SubmissionRate, TenantQuota,
};
pub use types::retention::{
    ContentDeleted, PlannedRetention, RetentionStatus, RetentionTimes, StoredContent, UploadsDeleted,
};
pub use types::samples::gpus::{GpuUsage, GpuUsageSample, GroupGpus, HeldGpu, IdleGpus, JobGpus, shown_gpus};
pub use types::samples::{
    ClusterLoad, GroupUsage, JobProgress, JobUsage, LoadPoint, ProgressPoint, TaskUsage, UsageSample,
    UsedAmount,
};
pub use types::schedules::{DueTime, ScheduleList, ScheduleRequest, ScheduleStatus, ScheduledRun};
pub use types::secrets::{SecretList, SecretRequest, SecretStatus, SecretsKeyStatus};
pub use types::storage::{CheckedServer, StorageCheck, StorageCheckRequest, StorageStatus, StorageUser};
pub use types::surroundings::{MountRequest, TreeRequest};
pub use types::tenant_trust::{MappedUser, PermittedOwners, TenantUser, TenantUserRequest};
pub use types::usage::{
    FairnessReport, Outlook, TenantFairness, TenantWhatIf, UsageReport, UsageRow, WhatIf, WhatIfRequest,
};
pub use types::webhooks::WebhookStatus;
pub use types::words::{
    AttemptOutcome, AuditOutcomeName, ClosureName, EstimateSource, EventName, ExecutorName, HealthName,
    JobState, MissedRunsRule, NetworkName, NodeRoleName, OverlapRule, PresenceName, PressureLevel,
    ReplicationName, RequiredTier, RerunChoice, RootClassName, SandboxName, SeverityName, StageState,
    StandingName, TaskState, TierName, VerdictName, VerifyPolicy, WebhookStateName,
};

/// The file beside the socket of a local cluster with the tasks whose `grey run` gave up while the cluster was down. It
/// has an id on each line.
pub const ABANDONED_FILE: &str = "abandoned-tasks";
