//! Sets of words that fields of requests and responses have. The fields are texts, so that a client reads an answer
//! of a newer server, too. Only the OpenAPI description restricts them.

use std::borrow::Cow;

use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

macro_rules! words {
    ($($(#[doc = $doc:literal])+ $name:ident = $($word:literal)|+;)*) => {
        $(
            $(#[doc = $doc])+
            #[derive(Debug, Clone, Copy)]
            pub struct $name;

            impl $name {
                /// Every word of the set.
                pub const ALL: &[&str] = &[$($word),+];
            }

            impl PartialSchema for $name {
                fn schema() -> RefOr<Schema> {
                    let text = [$($doc),+].concat();
                    let values = $name::ALL.iter().copied();
                    ObjectBuilder::new()
                        .schema_type(Type::String)
                        .description(Some(text.trim()))
                        .enum_values(Some(values))
                        .into()
                }
            }

            impl ToSchema for $name {
                fn name() -> Cow<'static, str> {
                    Cow::Borrowed(stringify!($name))
                }
            }
        )*
    };
}

macro_rules! texts {
    ($($(#[doc = $doc:literal])+ $name:ident = $pattern:literal;)*) => {
        $(
            $(#[doc = $doc])+
            #[derive(Debug, Clone, Copy)]
            pub struct $name;

            impl PartialSchema for $name {
                fn schema() -> RefOr<Schema> {
                    let text = [$($doc),+].concat();
                    ObjectBuilder::new()
                        .schema_type(Type::String)
                        .description(Some(text.trim()))
                        .pattern(Some($pattern))
                        .into()
                }
            }

            impl ToSchema for $name {
                fn name() -> Cow<'static, str> {
                    Cow::Borrowed(stringify!($name))
                }
            }
        )*
    };
}

texts! {
    /// A SHA-256 digest.
    DigestText = "^[0-9a-f]{64}$";
    /// A task such as `t7`, or a range such as `t9..t12`.
    TasksText = r"^t(0|[1-9][0-9]*)(\.\.t(0|[1-9][0-9]*))?$";
}

words! {
    /// State of a task. It has finished in the last three.
    TaskState = "pending" | "assigned" | "running" | "completed" | "failed" | "cancelled";
    /// State of a job: `active` until its last task finishes, then `completed` if all tasks succeeded, `failed` if one
    /// failed, and otherwise `cancelled`.
    JobState = "active" | "completed" | "failed" | "cancelled";
    /// State of a stage: `waiting` for other stages, `active`, or one of the states of a finished job.
    StageState = "waiting" | "active" | "completed" | "failed" | "cancelled";
    /// How an attempt ended.
    AttemptOutcome = "exited" | "signaled" | "timed_out" | "cancelled" | "output_limit" | "out_of_memory"
        | "command_not_found" | "command_not_executable" | "output_refused" | "input_refused" | "infrastructure" | "lost"
        | "interrupted";
    /// Kind of an event.
    EventName = "submitted" | "attempt_started" | "attempt_ended" | "cancelled" | "job_ended" | "verified" | "preempted";
    /// Result of a verification: `reproduced` if all result hashes are equal, `not-reproducible` if they differ, and
    /// `inconclusive` if there are too few results to compare.
    VerdictName = "reproduced" | "not-reproducible" | "inconclusive";
    /// State of the delivery of a webhook.
    WebhookStateName = "waiting" | "pending" | "delivered" | "failed" | "unknown";
    /// When to verify a task by re-execution.
    VerifyPolicy = "always";
    /// The signal that warns of a timeout.
    WarningSignal = "USR1" | "USR2" | "HUP" | "INT" | "TERM";
    /// The kind of a path that a task has used.
    PathKind = "file" | "directory" | "symlink" | "other" | "missing" | "distribution";
    /// The use of the result cache.
    CachePolicy = "off" | "on" | "always" | "refresh" | "strict";
    /// Whether a change took effect, or requests were refused.
    AuditOutcomeName = "applied" | "refused";
    /// `process` runs a command. `noop` runs nothing and measures the control plane.
    ExecutorName = "process" | "noop";
    /// Isolation level of a worker, weakest first.
    SandboxName = "none" | "process-group" | "pid-namespace" | "limits" | "full";
    /// Network of a task at the isolation level `full`: `none`, `internet` with a gateway to public addresses, or
    /// `host`, the network of the worker.
    NetworkName = "none" | "internet" | "host";
    /// Trust tier of a node, lowest first.
    TierName = "blocked" | "none" | "software" | "measured-tpm" | "hardware-degraded" | "hardware";
    /// Trust tier that a task can require.
    RequiredTier = "software" | "measured-tpm" | "hardware-degraded" | "hardware";
    /// Role of a node.
    NodeRoleName = "server" | "worker";
    /// Standing of a node.
    StandingName = "admitted" | "leaving" | "blocked";
    /// Whether a worker can be reached.
    PresenceName = "present" | "lost";
    /// The reason why a worker asks for no tasks.
    ClosureName = "stopping" | "disk_full";
    /// Health of a worker.
    HealthName = "active" | "suspect" | "quarantined" | "probation";
    /// Urgency of a health condition. A `notice` may be intended, or pass by itself.
    SeverityName = "critical" | "warning" | "notice";
    /// Pressure level of admission control.
    PressureLevel = "normal" | "warning" | "critical" | "blocked";
    /// Source of an estimate.
    EstimateSource = "durations" | "rate" | "running_times" | "share";
    /// Class of a cluster's root.
    RootClassName = "local" | "lab" | "production";
    /// Replication state of a server.
    ReplicationName = "leads" | "in_step" | "behind" | "snapshot" | "lost";
    /// Treatment of a scheduled run that is due while the previous one has not finished: `skip` it, `replace` the
    /// previous one, or `allow` both.
    OverlapRule = "skip" | "replace" | "allow";
    /// Treatment of missed runs: `skip` them, run `once` for all of them, or run `all`, one after another, but only the
    /// latest 100.
    MissedRunsRule = "skip" | "once" | "all";
    /// Tasks of a job to run again.
    RerunChoice = "failed" | "all";
}
