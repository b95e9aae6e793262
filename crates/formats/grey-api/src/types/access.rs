//! Requests and responses about tenants, tokens and nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::cluster::servers::ReplicationStatus;
use super::cluster::trust::NodeAppraisalStatus;
use super::disconnect::DisconnectSetting;
use super::quota::{QuotaParts, QuotaRequest, TenantQuota};
use super::retention::StoredContent;
use super::tenant_trust::TenantUser;
use super::words::{
    ClosureName, HealthName, NetworkName, NodeRoleName, PresenceName, SandboxName, StandingName, TierName,
};
use crate::rights::Role;
use crate::types::cluster::scaling::{WorkerShape, WorkerTokenStatus};

/// A tenant's defaults for omitted fields of its tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantDefaults {
    /// CPU in thousandths of a core; 1000 when left out.
    #[serde(default = "usual_cpu_millicores")]
    pub cpu_millicores: u64,
    /// Memory in bytes; 64 MiB when left out.
    #[serde(default = "usual_memory_bytes")]
    pub memory_bytes: u64,
    /// Scratch disk in bytes; none when left out.
    #[serde(default)]
    pub disk_bytes: u64,
    /// Maximum run time of an attempt in milliseconds; 24 hours when left out.
    #[serde(default = "usual_timeout_ms")]
    #[schema(minimum = 1, maximum = 2_592_000_000_i64)]
    pub timeout_ms: u64,
    /// The most that an attempt may write, in bytes; 64 MiB when left out.
    #[serde(default = "usual_output_limit_bytes")]
    #[schema(maximum = 1_099_511_627_776_i64)]
    pub output_limit_bytes: u64,
    /// 0–255, higher first; 100 when left out.
    #[serde(default = "usual_priority")]
    #[schema(maximum = 255)]
    pub priority: u8,
}

fn usual_cpu_millicores() -> u64 {
    1_000
}

fn usual_memory_bytes() -> u64 {
    64 * 1024 * 1024
}

fn usual_timeout_ms() -> u64 {
    24 * 3_600 * 1_000
}

fn usual_output_limit_bytes() -> u64 {
    64 * 1024 * 1024
}

fn usual_priority() -> u8 {
    100
}

fn usual_weight_milli() -> u32 {
    1_000
}

impl Default for TenantDefaults {
    fn default() -> TenantDefaults {
        TenantDefaults {
            cpu_millicores: usual_cpu_millicores(),
            memory_bytes: usual_memory_bytes(),
            disk_bytes: 0,
            timeout_ms: usual_timeout_ms(),
            output_limit_bytes: usual_output_limit_bytes(),
            priority: usual_priority(),
        }
    }
}

/// A tenant to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantRequest {
    /// Unique name: 1 to 63 lower-case letters, digits and hyphens.
    #[schema(pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$")]
    pub name: String,
    /// Share relative to others, in thousandths; 1000 when left out, 1 to 1048576.
    #[serde(default = "usual_weight_milli")]
    #[schema(minimum = 1, maximum = 1_048_576)]
    pub weight_milli: u32,
    /// Defaults for omitted fields of its tasks.
    #[serde(default)]
    pub defaults: TenantDefaults,
    /// Its limits. Omitted ones have the cluster's default.
    #[serde(default, skip_serializing_if = "QuotaRequest::is_empty")]
    pub quota: QuotaRequest,
}

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantStatus {
    /// Its name.
    pub name: String,
    /// Its aliases. Requests can use them in any letter case.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Whether the tenant is suspended and may submit nothing.
    pub suspended: bool,
    /// Share relative to others, in thousandths.
    pub weight_milli: u32,
    /// Defaults for omitted fields of its tasks.
    pub defaults: TenantDefaults,
    /// Waiting tasks.
    pub queued_tasks: u64,
    /// Assigned and running tasks.
    pub held_tasks: u64,
    /// CPU reserved by the assigned and running tasks, in thousandths of a core.
    pub used_cpu_millicores: u64,
    /// Memory in bytes of the assigned and running tasks.
    pub used_memory_bytes: u64,
    /// Running tasks. Other assigned tasks start within moments, or wait on a worker until a running one finishes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_tasks: Option<u64>,
    /// CPU reserved by the running tasks, in thousandths of a core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_cpu_millicores: Option<u64>,
    /// Memory in bytes of the running tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_memory_bytes: Option<u64>,
    /// The data that its jobs store. Output of up to 4 KiB is part of a record and does not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<StoredContent>,
    /// The tenant's quota.
    #[serde(default)]
    pub quota: TenantQuota,
    /// The amounts that its tasks and its stored data hold, by the name of each limit in force, such as
    /// `max_devices.gpu`. Shares of devices are rounded up. Servers of 0.5.0 do not send them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quota_used: BTreeMap<String, u64>,
    /// The caps on its tasks; absent without a memory or CPU quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_parts: Option<QuotaParts>,
    /// Minimum isolation level of the tasks that the tenant submits, if one is set for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<SandboxName>)]
    pub least_isolation: Option<String>,
    /// Widest network of the tasks that the tenant submits, if one is set for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<NetworkName>)]
    pub widest_network: Option<String>,
    /// How long its tasks keep running on a disconnected worker, if a default or a maximum is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnect: Option<DisconnectSetting>,
    /// Whether its own setting forbids entering running tasks.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub forbids_entering: bool,
    /// Whether only its owner and the administrators may change a job, by the tenant's setting or else the cluster's.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub enforces_ownership: bool,
    /// The only owners whose workers run its tasks; all workers if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<String>,
    /// Its Unix user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<TenantUser>,
    /// The capacity of the workers, and who is waiting for it. Lists of tenants do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<TenantRoom>,
}

/// The capacity and demand from which a client chooses the size of its pool of tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantRoom {
    /// CPUs of all workers that take tasks, in thousandths of a core.
    pub cpu_millicores: u64,
    /// Their memory in bytes.
    pub memory_bytes: u64,
    /// The tenant's own tasks that wait for room.
    pub waiting_tasks: u64,
    /// Whether tasks of other tenants wait for room.
    pub others_wait: bool,
    /// The part of the tenant's running tasks that exceeds its share and that those others need, in thousandths.
    pub owed_milli: u32,
}

/// The running tasks of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningWork {
    /// Their number.
    pub tasks: u64,
    /// The CPUs that they have reserved, in thousandths of a core.
    pub cpu_millicores: u64,
    /// The memory that they have reserved, in bytes.
    pub memory_bytes: u64,
}

impl TenantStatus {
    /// Whether a text is its name or one of its aliases.
    pub fn is_called(&self, text: &str) -> bool {
        self.aliases.iter().chain([&self.name]).any(|name| name.eq_ignore_ascii_case(text))
    }

    /// Its running tasks, and what they have reserved.
    pub fn running(&self) -> RunningWork {
        RunningWork {
            tasks: self.running_tasks.unwrap_or(self.held_tasks),
            cpu_millicores: self.running_cpu_millicores.unwrap_or(self.used_cpu_millicores),
            memory_bytes: self.running_memory_bytes.unwrap_or(self.used_memory_bytes),
        }
    }

    /// Tasks that have not started, in the queue or on a worker.
    pub fn waiting_tasks(&self) -> u64 {
        let assigned = self.running_tasks.map_or(0, |running| self.held_tasks.saturating_sub(running));
        self.queued_tasks.saturating_add(assigned)
    }
}

/// Tenants, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantList {
    /// The tenants.
    pub tenants: Vec<TenantStatus>,
}

/// The aliases of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantAliases {
    /// Up to 32 names of visible ASCII characters without commas. They replace the present ones.
    pub aliases: Vec<String>,
}

/// A person who joins or leaves a tenant. It has either `token` or `login`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberRequest {
    /// The id of a token, or at least its first 8 digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The name with which the person logs in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
    /// Whether the person leaves the tenant.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub remove: bool,
}

/// A person who may use a tenant with another tenant's token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantMember {
    /// The name of the token or of the login.
    pub name: String,
    /// The id of the token; absent for a login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// The members of a tenant, by name. The tenant's own tokens are not listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberList {
    /// The members.
    pub members: Vec<TenantMember>,
}

/// A token to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// A name for people. Jobs show it as their submitter. Tokens of one name are not one person.
    pub name: String,
    /// The name or id of a token of the same tenant, or the id of a job. The new token is the same person, and so has
    /// that person's jobs, schedules and download cache. Without this, it is a new person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub same_as: Option<String>,
    /// The token's role.
    pub role: Role,
    /// The tenant, only for a role within a tenant; the requesting token's tenant when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Validity in milliseconds.
    #[schema(minimum = 1, maximum = 316_224_000_000_i64)]
    pub valid_ms: u64,
}

/// A token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenStatus {
    /// Digest of its secret. Requests to revoke the token name it.
    pub id: String,
    /// A name for people.
    pub name: String,
    /// The token's role.
    pub role: Role,
    /// A copy of `role`, if that is `audit-reader` or `cache-reader`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact_role: Option<String>,
    /// The tenant, for a role within a tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Creation time, milliseconds since 1970.
    pub created_at_ms: u64,
    /// Expiry time, milliseconds since 1970.
    pub expires_at_ms: u64,
    /// The name of its creator.
    pub created_by: String,
    /// An id that the tokens of one person share. Servers of 0.5.0 do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// Whether it has expired.
    pub expired: bool,
}

impl TokenStatus {
    /// The name of the token's role. Servers of 0.5.0 state some roles only in `exact_role`.
    pub fn role_name(&self) -> &str {
        self.exact_role.as_deref().unwrap_or_else(|| self.role.name())
    }
}

/// Tokens, by creation time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenList {
    /// The tokens.
    pub tokens: Vec<TokenStatus>,
}

/// A new token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenCreated {
    /// The token itself. Only this answer shows it: the cluster keeps its digest.
    pub token: String,
    /// The token without its secret.
    #[serde(flatten)]
    pub status: TokenStatus,
}

/// A join token to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// The role of the joining node: `server` or `worker`.
    #[schema(value_type = NodeRoleName)]
    pub role: String,
    /// Validity in milliseconds.
    #[schema(minimum = 1, maximum = 2_592_000_000_i64)]
    pub valid_ms: u64,
    /// The owner of the worker, which its proofs show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// A new join token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenCreated {
    /// The token itself, which names the cluster. Only this answer shows it: the cluster keeps its digest.
    pub token: String,
    /// Digest of its secret.
    pub id: String,
    /// The role of the joining node.
    #[schema(value_type = NodeRoleName)]
    pub role: String,
    /// Expiry time, milliseconds since 1970.
    pub expires_at_ms: u64,
}

/// A join token that is not used up, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenStatus {
    /// Digest of its secret. Requests to revoke the token name it.
    pub id: String,
    /// The role of the joining node.
    #[schema(value_type = NodeRoleName)]
    pub role: String,
    /// Creation time, milliseconds since 1970.
    pub created_at_ms: u64,
    /// Expiry time, milliseconds since 1970.
    pub expires_at_ms: u64,
    /// Whether it has expired.
    pub expired: bool,
    /// Its terms, if it is a token for several workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<WorkerTokenStatus>,
}

/// Join tokens, by creation time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenList {
    /// The join tokens.
    pub tokens: Vec<JoinTokenStatus>,
}

/// A node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// Its identity: the digest of its key.
    pub id: String,
    /// The host's name.
    pub name: String,
    /// `server` or `worker`.
    #[schema(value_type = NodeRoleName)]
    pub role: String,
    /// `admitted`, `leaving` or `blocked`.
    #[schema(value_type = StandingName)]
    pub standing: String,
    /// Whether an operator cordoned this worker, so that it gets no new work.
    #[serde(default)]
    pub cordoned: bool,
    /// A server's number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<u64>,
    /// Whether the node is the leader, as far as the answering server knows.
    pub leads: bool,
    /// Address of a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Version of a server once it has reported it, or of a worker while it is connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The newest feature level that the node understands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u16>,
    /// The node's trust tier.
    #[schema(value_type = TierName)]
    pub tier: String,
    /// Time of admission, milliseconds since 1970.
    pub admitted_at_ms: u64,
    /// A worker's number, once the worker has registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// Whether the worker is `present` or `lost`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<PresenceName>)]
    pub presence: Option<String>,
    /// Health of a worker: `active`; `suspect` or `quarantined`, without new work; or `probation`, with little new
    /// work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<HealthName>)]
    pub health: Option<String>,
    /// Attempts that the worker holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<u32>,
    /// Number of attempts that its worker asks for; 0 while it drains or its disk is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// The reason why `slots` is 0, if the worker names one: `stopping` or `disk_full`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<ClosureName>)]
    pub closure: Option<String>,
    /// Executors of the worker that failed too often recently, such as `process`. They get no work for about 30 s, and
    /// then a little as a test.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shut_executors: Vec<String>,
    /// Replication state of a server, as the leader reports it; absent until the leader has enough data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<ReplicationStatus>,
    /// The highest isolation level that the worker can enforce.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<SandboxName>)]
    pub sandbox: Option<String>,
    /// Why the worker cannot enforce the level `limits`, and what to change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits_missing: Option<String>,
    /// Why the worker cannot enforce the level `full`, and what to change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_missing: Option<String>,
    /// The last verdict on the node's evidence. Absent until a node renews its certificate at feature level
    /// 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub appraisal: Option<NodeAppraisalStatus>,
    /// The resources, devices, labels and restrictions of a worker that has registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shape: Option<WorkerShape>,
    /// The identity of the token with which a worker has joined, if that one had terms, such as an owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join_token: Option<String>,
    /// The owner that its join token has named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// Nodes, servers first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeList {
    /// The nodes.
    pub nodes: Vec<NodeStatus>,
}

/// The result of raising the feature level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FeatureLevelRaised {
    /// The level in force.
    pub feature_level: u16,
    /// The previous level. It is the same when not every server understands a newer one.
    pub before: u16,
}

/// The half-life with which the past usage of tenants counts towards their fair shares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceHalfLife {
    /// Half-life in milliseconds, from 60000 to 31536000000; null if past usage counts forever.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true, minimum = 60_000, maximum = 31_536_000_000_i64)]
    pub half_life_ms: Option<u64>,
}

/// Minimum isolation level of tasks. It applies to jobs that are submitted afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeastIsolation {
    /// The level; null when tasks choose for themselves. With `limits`, amounts that a task names are caps, and each
    /// worker has defaults for the others. `full` also separates tasks from the worker and from one another.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true, value_type = Option<SandboxName>)]
    pub least: Option<String>,
}

/// Widest network of tasks at the isolation level `full`. It applies to jobs that are submitted afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WidestNetwork {
    /// The network. With null, a tenant has the cluster's setting, and a cluster allows `internet`.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true, value_type = Option<NetworkName>)]
    pub widest: Option<String>,
}

/// A request to transfer the leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// The new leader: its name, its number, or its identity. When left out, any voter that has caught up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The result of a transfer of the leadership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeadershipTransferred {
    /// The leader's number.
    pub leader: u64,
    /// The leader's name.
    pub name: String,
    /// The previous leader's number. It is the same when the requested server was already the leader.
    pub before: u64,
}
