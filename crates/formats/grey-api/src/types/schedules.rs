//! Schedules: jobs that the cluster submits at due times.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::jobs::JobRequest;
use super::tenant_trust::MappedUser;
use super::words::{MissedRunsRule, OverlapRule};

/// A schedule to create or replace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleRequest {
    /// Its name, unique for its tenant: letters, digits, `_`, `.` and `-`.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]{0,127}$")]
    pub name: String,
    /// Cron expression with 5 fields: minute, hour, day of the month, month, day of the week, such as `30 3 * * mon-fri`. Or
    /// `@hourly`, `@daily`, `@weekly`, `@monthly` or `@yearly`.
    #[schema(max_length = 256)]
    pub cron: String,
    /// Time zone of the expression by its IANA name, such as `Europe/Berlin`; `UTC` when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 256)]
    pub zone: Option<String>,
    /// The treatment of a run that is due while the previous one has not finished; `skip` when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<OverlapRule>)]
    pub overlap: Option<String>,
    /// The treatment of due times that passed while no server led or the schedule was paused; `once` when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<MissedRunsRule>)]
    pub missed: Option<String>,
    /// Due times from this time on count, milliseconds since 1970. Those that have passed are missed runs. When left out,
    /// a new schedule begins now, and a replaced one keeps its missed runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Replace the schedule of this name, if there is one.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub replace: bool,
    /// The job of each run. Its tenant owns the schedule. It cannot wait for other jobs.
    pub job: JobRequest,
}

/// A due time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DueTime {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    /// The same in the time zone of the schedule, with its UTC offset.
    pub local: String,
}

/// The outcome of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduledRun {
    /// The due time, in milliseconds since 1970.
    pub due_at_ms: u64,
    /// The time of its outcome, in milliseconds since 1970.
    pub at_ms: u64,
    /// Its job; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: Option<String>,
    /// The reason why there is no job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleStatus {
    /// Its name.
    pub name: String,
    /// The tenant that owns it and its jobs.
    pub tenant: String,
    /// Its cron expression.
    pub cron: String,
    /// Its time zone.
    pub zone: String,
    /// The treatment of a run that is due while the previous one has not finished.
    #[schema(value_type = OverlapRule)]
    pub overlap: String,
    /// The treatment of missed runs.
    #[schema(value_type = MissedRunsRule)]
    pub missed: String,
    /// Whether it submits no jobs at present.
    pub paused: bool,
    /// Number of tasks of each run.
    pub tasks: u32,
    /// Program and arguments of the first task. Lists do not have it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Time of its definition, milliseconds since 1970.
    pub changed_at_ms: u64,
    /// Name of the token that defined it.
    pub changed_by: String,
    /// The Unix user of its due runs, if its author is mapped to one. Lists do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<MappedUser>,
    /// The next due times; only the first one in lists.
    pub next: Vec<DueTime>,
    /// The reason why the run that is due has not been submitted yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delayed_by: Option<String>,
    /// The latest runs, newest first; only the newest one in lists.
    pub runs: Vec<ScheduledRun>,
    /// In the answer to a change: warnings, such as of a task that cannot run yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Schedules of a tenant, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleList {
    /// The schedules.
    pub schedules: Vec<ScheduleStatus>,
}
