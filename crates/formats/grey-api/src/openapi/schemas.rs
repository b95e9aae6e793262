//! The types that the OpenAPI description has.

use utoipa::OpenApi;

use crate::problem::{ErrorCode, Problem};
use crate::rights::Role;
use crate::types::access::{
    FeatureLevelRaised, JoinTokenCreated, JoinTokenList, JoinTokenRequest, JoinTokenStatus,
    LeadershipTransferred, LeastIsolation, MemberList, MemberRequest, NodeList, NodeStatus, ServiceHalfLife,
    TenantAliases, TenantDefaults, TenantList, TenantMember, TenantRequest, TenantRoom, TenantStatus,
    TokenCreated, TokenList, TokenRequest, TokenStatus, TransferRequest, WidestNetwork,
};
use crate::types::audit::{AuditEntry, AuditList};
use crate::types::blobs::{BlobCreated, BlobPart, BlobParts, BlobQuery, BlobsCreated, BlobsMissing};
use crate::types::cluster::authority::{IssuingKeyAsked, IssuingKeyCertified, IssuingKeyStatus};
use crate::types::cluster::backup::BackupStatus;
use crate::types::cluster::capacity::Capacity;
use crate::types::cluster::clock::{AcceptClockRequest, ClockStatus, ServerClock};
use crate::types::cluster::partitions::{PartitionList, PartitionSettings, PartitionStatus};
use crate::types::cluster::preemption::Preemption;
use crate::types::cluster::sampling::{
    OutvotedTask, ReputationList, SamplingRequest, SamplingStatus, WorkerReputation,
};
use crate::types::cluster::scaling::{
    DemandKind, DemandList, MachinePool, MachinePools, MachinesWanted, PoolMachine, PoolPlan, WorkerShape,
    WorkerTokenRequest, WorkerTokenStatus, WorkersRemoved,
};
use crate::types::cluster::servers::{CopyStatus, ReplicationStatus, ServerStatus};
use crate::types::cluster::trust::{NodeAppraisalStatus, TrustPolicyChange, TrustPolicyStatus};
use crate::types::cluster::{ClusterStatus, DeviceStatus, WorkerStatus};
use crate::types::data::{DataAdded, DataList, DataRequest, DataVersion};
use crate::types::directories::OutputBlobs;
use crate::types::disconnect::{DisconnectSetting, DisconnectedAttempt};
use crate::types::ended::{EndedTask, EndedTasks, EndedTasksRequest, SmallContent, WaitingTasks};
use crate::types::entering::EnteringSetting;
use crate::types::jobs::cache::{
    CacheLookups, CacheSettings, DryRun, DryRunRequest, JobCache, TaskReads, UnprovedRequest, UnprovedResult,
};
use crate::types::jobs::environments::{EnvironmentList, PruneRequest, StoredEnvironment};
use crate::types::jobs::overview::{JobTally, JobTimeline, JobWarnings, TallyPart, TimelineSpan};
use crate::types::jobs::queue::{
    Cancellation, OwnershipSetting, Queue, QueueSetting, QueuedJob, RunningTask, StoppedAttempt,
};
use crate::types::jobs::rerun::{JobDescription, RerunRequest};
use crate::types::jobs::resources::TaskResources;
use crate::types::jobs::runs::{Metric, Run, RunList, RunsRequest};
use crate::types::jobs::verification::{
    Contradiction, ContradictionList, SignedResult, SignedResultList, TaskVerification, VerdictCounts,
    VerificationsRequested, VerifiedResult, VerifyRequest, VerifyTasksRequest,
};
use crate::types::jobs::{
    BlobRequest, CancelResponse, ConstraintsRequest, ContentStatus, EventMessage, FileStatus, InputRequest,
    JobCounts, JobCreated, JobList, JobRequest, JobStatus, OutputsRequest, RetriesRequest, StreamEnd,
    StreamName, StreamedJob, TaskExplanation, TaskList, TaskRequest, TaskResult, TaskStatus, TimeoutChanged,
    TimeoutRequest,
};
use crate::types::login::{
    LoginProvider, LoginProviders, LoginRequest, RootLoginRequest, UserMapping, UserMappingList,
    UserMappingRequest, UserRequirement, UserUnmapRequest, UserUnmapped,
};
use crate::types::page::{CommitTimes, Identity, JobStages, StageStatus, WebPage};
use crate::types::prices::{PriceChange, PriceList, PriceLists};
use crate::types::proof::{ExecutionKey, Producer, TaskProvenance};
use crate::types::quota::{QuotaCaps, QuotaLimits, QuotaParts, QuotaRequest, SubmissionRate, TenantQuota};
use crate::types::retention::{
    ContentDeleted, PlannedRetention, RetentionStatus, RetentionTimes, StoredContent, UploadsDeleted,
};
use crate::types::samples::gpus::{GpuUsage, GpuUsageSample, GroupGpus, HeldGpu, IdleGpus, JobGpus};
use crate::types::samples::{
    ClusterLoad, GroupUsage, JobProgress, JobUsage, LoadPoint, ProgressPoint, TaskUsage, UsageSample,
    UsedAmount,
};
use crate::types::schedules::{DueTime, ScheduleList, ScheduleRequest, ScheduleStatus, ScheduledRun};
use crate::types::secrets::{SecretList, SecretRequest, SecretStatus, SecretsKeyStatus};
use crate::types::storage::{CheckedServer, StorageCheck, StorageCheckRequest, StorageStatus, StorageUser};
use crate::types::surroundings::{MountRequest, TreeRequest};
use crate::types::tenant_trust::{MappedUser, PermittedOwners, TenantUser, TenantUserRequest};
use crate::types::usage::{
    FairnessReport, Outlook, TenantFairness, TenantWhatIf, UsageReport, UsageRow, WhatIf, WhatIfRequest,
};
use crate::types::webhooks::WebhookStatus;
use crate::types::words::{AuditOutcomeName, JobState, MissedRunsRule, OverlapRule, RerunChoice};

#[derive(OpenApi)]
#[openapi(components(schemas(
    AuditEntry,
    Preemption,
    DemandKind,
    DemandList,
    MachinePool,
    MachinePools,
    PoolMachine,
    PoolPlan,
    MachinesWanted,
    WorkerShape,
    WorkerTokenRequest,
    WorkerTokenStatus,
    WorkersRemoved,
    AuditOutcomeName,
    AuditList,
    BlobCreated,
    BlobQuery,
    BlobRequest,
    BlobsCreated,
    BlobsMissing,
    BlobPart,
    BlobParts,
    StorageStatus,
    StorageCheckRequest,
    StorageCheck,
    CheckedServer,
    StorageUser,
    InputRequest,
    CancelResponse,
    ClusterStatus,
    ConstraintsRequest,
    ContentStatus,
    DeviceStatus,
    ErrorCode,
    EventMessage,
    FileStatus,
    JobCounts,
    JobCreated,
    JobList,
    JobRequest,
    JobStatus,
    MountRequest,
    OutputsRequest,
    Problem,
    RetentionStatus,
    RetentionTimes,
    PlannedRetention,
    ClockStatus,
    ServerClock,
    AcceptClockRequest,
    NodeAppraisalStatus,
    TrustPolicyChange,
    TrustPolicyStatus,
    ContentDeleted,
    StoredContent,
    UploadsDeleted,
    StoredEnvironment,
    EnvironmentList,
    PruneRequest,
    RetriesRequest,
    StreamEnd,
    StreamName,
    StreamedJob,
    TaskExplanation,
    TaskList,
    TaskRequest,
    TaskResult,
    TaskStatus,
    TimeoutChanged,
    MemberList,
    MemberRequest,
    TenantAliases,
    TenantMember,
    Capacity,
    PartitionList,
    PartitionSettings,
    PartitionStatus,
    CacheLookups,
    CacheSettings,
    TaskReads,
    JobCache,
    JobWarnings,
    DryRunRequest,
    DryRun,
    UnprovedRequest,
    UnprovedResult,
    Producer,
    OutputBlobs,
    WaitingTasks,
    TimeoutRequest,
    TreeRequest,
    WorkerStatus,
    Role,
    TenantDefaults,
    JoinTokenCreated,
    JoinTokenList,
    JoinTokenStatus,
    JoinTokenRequest,
    FeatureLevelRaised,
    LeadershipTransferred,
    NodeList,
    NodeStatus,
    ReplicationStatus,
    CopyStatus,
    ServerStatus,
    TenantList,
    LeastIsolation,
    WidestNetwork,
    QuotaLimits,
    DisconnectSetting,
    EnteringSetting,
    Cancellation,
    OwnershipSetting,
    Queue,
    QueueSetting,
    QueuedJob,
    RunningTask,
    StoppedAttempt,
    PermittedOwners,
    TenantUser,
    TenantUserRequest,
    MappedUser,
    UserMapping,
    UserMappingList,
    UserMappingRequest,
    UserRequirement,
    UserUnmapRequest,
    UserUnmapped,
    DisconnectedAttempt,
    ClusterLoad,
    GroupUsage,
    JobProgress,
    JobUsage,
    LoadPoint,
    ProgressPoint,
    TaskUsage,
    UsageSample,
    UsedAmount,
    GpuUsage,
    GpuUsageSample,
    GroupGpus,
    HeldGpu,
    IdleGpus,
    JobGpus,
    QuotaRequest,
    ServiceHalfLife,
    SubmissionRate,
    TenantQuota,
    TenantRequest,
    TenantRoom,
    TenantStatus,
    TokenCreated,
    TokenList,
    TokenRequest,
    TokenStatus,
    TransferRequest,
    IssuingKeyAsked,
    IssuingKeyCertified,
    IssuingKeyStatus,
    BackupStatus,
    DataAdded,
    DataList,
    DataRequest,
    DataVersion,
    SecretList,
    SecretRequest,
    SecretStatus,
    SecretsKeyStatus,
    EndedTask,
    EndedTasks,
    EndedTasksRequest,
    SmallContent,
    JobDescription,
    RerunRequest,
    RunsRequest,
    RunList,
    Run,
    Metric,
    FairnessReport,
    TenantFairness,
    PriceChange,
    PriceList,
    PriceLists,
    QuotaCaps,
    QuotaParts,
    UsageReport,
    UsageRow,
    WhatIf,
    WhatIfRequest,
    TenantWhatIf,
    Outlook,
    ExecutionKey,
    TaskProvenance,
    CommitTimes,
    Identity,
    JobStages,
    StageStatus,
    JobTally,
    TallyPart,
    JobTimeline,
    TimelineSpan,
    TaskResources,
    WebPage,
    VerifyRequest,
    TaskVerification,
    VerifiedResult,
    VerdictCounts,
    Contradiction,
    ContradictionList,
    SignedResult,
    SignedResultList,
    VerificationsRequested,
    VerifyTasksRequest,
    OutvotedTask,
    ReputationList,
    SamplingRequest,
    SamplingStatus,
    WorkerReputation,
    WebhookStatus,
    LoginProviders,
    LoginProvider,
    LoginRequest,
    RootLoginRequest,
    JobState,
    RerunChoice,
    MissedRunsRule,
    OverlapRule,
    DueTime,
    ScheduleList,
    ScheduleRequest,
    ScheduleStatus,
    ScheduledRun
)))]
pub(super) struct Schemas;
