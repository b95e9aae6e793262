//! Messages that the web page needs: the sender's identity, stages of a job, and times of commits.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::tenant_trust::MappedUser;

use super::words::StageState;

/// The identity of the sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Identity {
    /// Name of the token, or `owner` for requests over the node's own socket.
    pub name: String,
    /// Role of the token, or `owner`, who may do everything.
    pub role: String,
    /// The Unix user of its tasks, if it is mapped to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<MappedUser>,
    /// The tenant, for a role within a tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// A job is the sender's own if its `person` is one of these ids. Servers of 0.5.0 do not send them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub persons: Vec<String>,
}

impl Identity {
    /// Whether a job with this `person` and this `submitter` is the sender's own.
    pub fn owns(&self, person: Option<&String>, submitter: &str) -> bool {
        match person {
            Some(person) => self.persons.contains(person),
            // A server of 0.5.0 knows people by their names.
            None => submitter == self.name,
        }
    }
}

/// Stages of a job. Tasks that wait for the same tasks form a stage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobStages {
    /// The stages in the order of their tasks, at most 1,024; empty if no task waits for another.
    pub stages: Vec<StageStatus>,
}

/// A stage of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StageStatus {
    /// Name of its first task; may be empty.
    pub name: String,
    /// Its first task; the others follow without a gap.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub first_task: String,
    /// How many tasks.
    pub tasks: u64,
    /// How many tasks have succeeded; absent if the server could not count them in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed: Option<u64>,
    /// How many tasks have failed permanently; absent if the server could not count them in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<u64>,
    /// How many tasks are cancelled; absent if the server could not count them in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<u64>,
    /// Its state: `waiting` for other stages, `active`, `completed`, `failed`, or `cancelled` because a stage before it
    /// failed.
    #[schema(value_type = StageState)]
    pub state: String,
    /// Positions of the stages that must succeed first, from 0.
    pub after: Vec<u32>,
}

/// Times from a proposal until it was durable and applied, of the latest proposals to a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommitTimes {
    /// The median in microseconds.
    pub median_us: u64,
    /// The 99th percentile in microseconds.
    pub p99_us: u64,
}

/// URL and token of a local cluster's web page.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebPage {
    /// URL of the cluster on the loopback interface, such as `http://127.0.0.1:7654`.
    pub address: String,
    /// The token of the cluster's owner for this URL.
    pub token: String,
}
