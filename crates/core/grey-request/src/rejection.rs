//! The client's errors for rejections by the state machine.

use grey_api::{ErrorCode, Problem, Reason};
use grey_core::{QuotaResource, RateRefusal, Rejection, amount, limits};

/// The longest wait before a retry that the server asks for, in milliseconds.
const MAX_RETRY_AFTER_MS: u64 = 60_000;

/// The client's error for a rejection by the state machine.
pub fn rejected(rejection: &Rejection) -> Problem {
    let detail = rejection.to_string();
    match rejection {
        Rejection::OutOfBounds { field, problem, limit } => out_of_bounds(field, problem, *limit),
        Rejection::UnknownTenant(_) => Problem::new(ErrorCode::UnknownTenant, detail),
        Rejection::UnknownJob(_) | Rejection::UnknownTask(_) => Problem::new(ErrorCode::NotFound, detail),
        Rejection::IdempotencyConflict { job } => Problem {
            job: Some(job.to_string()),
            ..Problem::new(ErrorCode::IdempotencyConflict, format!("{detail} or name"))
                .field("Idempotency-Key")
                .hint("use a new key for a new submission")
        },
        Rejection::QueueFull { what, limit } if what == Rejection::QUEUED_TASKS => {
            Problem::new(ErrorCode::QueueFull, detail)
                .limit(*limit)
                .hint("wait until some of the tenant's tasks have finished")
                .retry_after_ms(1_000)
        }
        // There is no room soon, so a client should not retry by itself.
        Rejection::QueueFull { limit, .. } => Problem::new(ErrorCode::QueueFull, detail).limit(*limit),
        Rejection::NotStarted { job, .. } => Problem::new(ErrorCode::InvalidRequest, detail)
            .hint(format!("`grey job timeout {job} TIME` changes all of its tasks")),
        // The rejection has only the tenant's number, which users do not know.
        Rejection::TenantSuspended(_) => Problem::new(ErrorCode::TenantSuspended, "the tenant is suspended")
            .field("tenant")
            .hint("an operator can resume the tenant: `grey tenant resume NAME`"),
        Rejection::UnknownNode(_) => Problem::new(ErrorCode::NotFound, detail),
        Rejection::UnknownToken(_) => Problem::new(ErrorCode::NotFound, detail),
        Rejection::NotAdmitted(_) => Problem::new(ErrorCode::Conflict, detail),
        Rejection::FeatureLevel { .. } => Problem::new(ErrorCode::Conflict, detail)
            .reason(Reason::FeatureLevel)
            .hint("`grey node list` shows the version of each server"),
        Rejection::NotUnderstood { .. } => {
            Problem::new(ErrorCode::Conflict, detail)
                .hint("`grey node list` shows the version of each server")
        }
        Rejection::RateExceeded { limit, refusal: RateRefusal::NeverFits { burst } } => {
            Problem::new(ErrorCode::BurstExceeded, detail)
                .limit(*burst)
                .usage(limit.burst)
                .hint("send it in parts")
        }
        Rejection::RateExceeded { limit, refusal: RateRefusal::TooSoon { retry_after_ms } } => {
            Problem::new(ErrorCode::RateExceeded, detail)
                .limit(limit.burst)
                .hint("submit more slowly, or ask an operator to raise the rate")
                .retry_after_ms(*retry_after_ms)
        }
        // Each task needs 1, so `field` names no value that the submitter could lower.
        Rejection::AboveQuota { quota, limit, .. } if *quota == QuotaResource::ConcurrentTasks.name() => {
            let detail = format!("the tenant's quota `{quota}` is {limit}, so none of its tasks can run");
            Problem::new(ErrorCode::QuotaExceeded, detail)
                .limit(*limit)
                .hint("an operator can raise the limit: `grey tenant quota`")
        }
        Rejection::AboveQuota { field, needed, quota, limit } => {
            let [needed, most] = [*needed, *limit].map(|value| of_quota(quota, value));
            // Rounded amounts can be equal.
            let shown = format!("`{field}` is {needed}; the tenant's quota `{quota}` is {most}");
            Problem::new(ErrorCode::QuotaExceeded, if needed == most { detail } else { shown })
                .field(field.clone())
                .limit(*limit)
                .hint("ask for less, or split the task; an operator can raise the limit: `grey tenant quota`")
        }
        Rejection::QuotaInUse { quota, needed, used, limit, retry_after_ms } => quota_in_use(quota, *needed, *used, *limit, *retry_after_ms),
        Rejection::ContentInUse { job, by } if job == by => Problem::new(ErrorCode::NotEnded, detail)
            .hint(format!("`grey job cancel {job}` cancels it, and `grey job wait {job}` waits until its cancelled tasks have stopped")),
        Rejection::ContentInUse { by, .. } => {
            Problem::new(ErrorCode::Conflict, detail).hint(format!("wait for {by} to finish, or cancel it"))
        }
        Rejection::ContentDeleted(job) => Problem::new(ErrorCode::NotRetained, detail)
            .reason(Reason::ContentDeleted)
            .hint(format!("submit it again, or `grey job rerun {job} --all` if it had no inputs; use the output of the new job")),
        Rejection::UnknownSecret { field, .. } => {
            let hint =
                "`grey secret list` shows the tenant's secrets, and `grey secret set NAME` creates one";
            Problem::new(ErrorCode::UnknownSecret, detail).field(field.clone()).hint(hint)
        }
        Rejection::UnknownSchedule(_) => Problem::new(ErrorCode::NotFound, detail)
            .field("schedule")
            .hint("`grey schedule list` shows the tenant's schedules"),
        Rejection::UnknownData(_) => Problem::new(ErrorCode::NotFound, detail)
            .hint("`grey data list` shows the tenant's data sets, and `grey data add NAME PATH` stores one"),
        Rejection::ScheduleExists(_) => {
            Problem::new(ErrorCode::Conflict, detail).field("name").hint("`--replace` replaces it")
        }
        Rejection::NotDue(_) => Problem::new(ErrorCode::Conflict, detail),
        Rejection::RunInProgress { job } => Problem::new(ErrorCode::Conflict, detail)
            .hint(format!("`grey job wait {job}` waits for it to finish, and `grey job cancel {job}` cancels it")),
        Rejection::JobJustEnded(_) => Problem::new(ErrorCode::Conflict, detail).field("after"),
        Rejection::SecretChanged { .. } | Rejection::OtherSecretsKey { .. } => {
            Problem::new(ErrorCode::Conflict, detail)
        }
        Rejection::NotFounded => Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(200),
        _ => Problem::new(ErrorCode::Internal, detail),
    }
}

fn out_of_bounds(field: &str, problem: &str, limit: u64) -> Problem {
    let detail = match limit {
        0 => return Problem::new(ErrorCode::OutOfBounds, format!("`{field}` {problem}")).field(field),
        1 if is_below_minimum(problem) => format!("`{field}` {problem}; the minimum is 1"),
        _ if problem == "is zero" => {
            let [least, most] = [1, limit].map(|value| amount::of_field(field, value));
            format!("`{field}` is zero; write a value from {least} to {most}")
        }
        _ if is_text_of_program(field, limit) => format!(
            "`{field}` {problem}; the limit is {} altogether; write large values to a file, and name it in `inputs`",
            amount::size(limit)
        ),
        _ => format!("`{field}` {problem}; the limit is {}", amount::of_field(field, limit)),
    };
    let refusal = Problem::new(ErrorCode::OutOfBounds, detail).field(field).limit(limit);
    if problem != Rejection::LONGER_THAN_HISTORY {
        return refusal;
    }
    refusal.hint(
        "logs and results expire with their job's history; set --history, --logs and --results together",
    )
}

fn quota_in_use(quota: &str, needed: u64, used: u64, limit: u64, retry_after_ms: Option<u64>) -> Problem {
    let hint = if quota == QuotaResource::Storage.name() {
        let room = retry_after_ms
            .map_or_else(String::new, |wait_ms| format!("enough files expire in {}; ", rounded_up(wait_ms)));
        format!(
            "{room}`grey job delete` deletes the files of a finished job at once, `grey data delete` a data set, and \
             `grey tenant prune` deletes unused uploads"
        )
    } else if needed > limit {
        "its tasks can never all run at once; set `parallel`, or submit it without `within_quota`, and its \
                 tasks take turns"
            .to_owned()
    } else {
        "submit it again once some of the tenant's tasks have finished; without `within_quota` it waits"
            .to_owned()
    };
    let [needed_text, limit_text, used_text] = [needed, limit, used].map(|value| of_quota(quota, value));
    let users = if quota == QuotaResource::Storage.name() {
        "stored files and the output limits of running tasks"
    } else {
        "running and waiting tasks"
    };
    let detail = format!(
        "the job needs {needed_text} of the tenant's quota `{quota}`, which is {limit_text}; {users} need {used_text}"
    );
    let problem = Problem::new(ErrorCode::QuotaInUse, detail).limit(limit).usage(used).hint(hint);
    match retry_after_ms {
        // Clients wait for this time before they retry.
        Some(wait_ms) if wait_ms <= MAX_RETRY_AFTER_MS => problem.retry_after_ms(wait_ms),
        _ => problem,
    }
}

/// An amount in the unit of a quota.
fn of_quota(quota: &str, value: u64) -> String {
    amount::of_field(if quota == QuotaResource::Cpu.name() { "cpu_millicores" } else { quota }, value)
}

/// Whether a limit is that of a task's whole command or environment, in bytes.
fn is_text_of_program(field: &str, limit: u64) -> bool {
    let name = field.rsplit('.').next().unwrap_or_default();
    ["command", "env"].contains(&name) && limit == limits::COMMAND_BYTES as u64
}

/// A time in its largest unit, rounded up.
fn rounded_up(time_ms: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes")];
    let unit = UNITS.iter().find(|(unit_ms, _)| time_ms > *unit_ms);
    unit.map_or_else(
        || format!("{} seconds", time_ms.div_ceil(1_000)),
        |(unit_ms, name)| format!("{} {name}", time_ms.div_ceil(*unit_ms)),
    )
}

/// Replaces the group's number in a rejection with the position of its first task.
pub fn placed(mut rejection: Rejection, at: impl Fn(usize) -> usize) -> Rejection {
    if let Rejection::OutOfBounds { field, .. } | Rejection::AboveQuota { field, .. } = &mut rejection {
        let group = field.strip_prefix("tasks[").and_then(|rest| rest.split_once(']'));
        let place =
            group.and_then(|(number, rest)| Some(format!("tasks[{}]{rest}", at(number.parse().ok()?))));
        if let Some(place) = place {
            *field = place;
        }
    }
    rejection
}

/// Whether a problem of [`Rejection::OutOfBounds`] is that a value is too small.
fn is_below_minimum(problem: &str) -> bool {
    matches!(problem, "is zero" | "is empty" | "are missing" | "have an empty key")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimum_does_not_read_as_a_maximum() {
        let (field, problem) = ("count".to_owned(), "is zero".to_owned());
        let rejection = Rejection::OutOfBounds { field, problem, limit: 1 };
        assert_eq!(rejected(&rejection).detail, "`count` is zero; the minimum is 1");
        let (field, problem) = ("weight_milli".to_owned(), "is zero".to_owned());
        let rejection = Rejection::OutOfBounds { field, problem, limit: 50 };
        assert_eq!(rejected(&rejection).detail, "`weight_milli` is zero; write a value from 1 to 50");
        let detail = out_of_bounds("timeout_ms", "is zero", limits::TIMEOUT_MS).detail;
        assert_eq!(detail, "`timeout_ms` is zero; write a value from 1 ms to 30 d");
    }

    #[test]
    fn short_history_names_the_other_retention_times() {
        let problem = "is longer than the retention time of history".to_owned();
        let rejection = Rejection::OutOfBounds { field: "logs_ms".to_owned(), problem, limit: 1_000 };
        assert!(rejected(&rejection).hint.unwrap().contains("--history, --logs and --results"));
    }

    #[test]
    fn task_above_its_quota_has_amounts_with_units() {
        let (field, quota) = ("cpu_millicores".to_owned(), QuotaResource::Cpu.name());
        let detail = rejected(&Rejection::AboveQuota { field, needed: 2_000, quota, limit: 500 }).detail;
        assert!(detail.ends_with("is 2 CPUs; the tenant's quota `max_cpu_units` is 0.5 CPUs"), "{detail}");
    }

    #[test]
    fn quota_of_0_tasks_blames_no_field() {
        let (field, quota) = ("tasks[0].count".to_owned(), QuotaResource::ConcurrentTasks.name());
        let detail = rejected(&Rejection::AboveQuota { field, needed: 1, quota, limit: 0 }).detail;
        assert_eq!(detail, "the tenant's quota `max_concurrent_tasks` is 0, so none of its tasks can run");
    }

    #[test]
    fn deleted_content_needs_a_rerun_of_the_whole_job() {
        let hint = rejected(&Rejection::ContentDeleted(grey_core::JobId(3))).hint.unwrap();
        assert!(hint.contains("grey job rerun j3 --all"), "{hint}");
    }

    #[test]
    fn conflict_of_keys_names_both_causes() {
        let rejection = Rejection::IdempotencyConflict { job: grey_core::JobId(6) };
        assert!(rejected(&rejection).detail.ends_with("j6 with another body or name"));
    }

    #[test]
    fn job_above_its_quota_is_not_told_to_wait() {
        let hint = |needed: u64| {
            let quota = QuotaResource::Cpu.name();
            let rejection = Rejection::QuotaInUse { quota, needed, used: 3, limit: 4, retry_after_ms: None };
            rejected(&rejection).hint.unwrap_or_default()
        };
        assert!(hint(4).contains("again once some of the tenant's tasks have finished"));
        assert!(hint(5).contains("never all run at once"));
        let (quota, retry_after_ms) = (QuotaResource::Cpu.name(), None);
        let rejection = Rejection::QuotaInUse { quota, needed: 5_000, used: 0, limit: 2_000, retry_after_ms };
        assert!(rejected(&rejection).detail.starts_with("the job needs 5 CPUs of"));
        let quota = QuotaResource::Storage.name();
        let rejection =
            Rejection::QuotaInUse { quota, needed: 2 << 20, used: 1 << 30, limit: 1 << 30, retry_after_ms };
        assert!(rejected(&rejection).detail.ends_with("output limits of running tasks need 1 GiB"));
    }

    #[test]
    fn suspended_tenant_is_not_named_by_its_number() {
        assert_eq!(
            rejected(&Rejection::TenantSuspended(grey_core::TenantId(5))).detail,
            "the tenant is suspended"
        );
    }

    #[test]
    fn only_a_full_queue_of_tasks_asks_for_a_retry() {
        let retry =
            |what: &str| rejected(&Rejection::QueueFull { what: what.to_owned(), limit: 5 }).retry_after_ms;
        assert_eq!(retry("queued tasks"), Some(1_000));
        assert_eq!(retry("tenants"), None);
    }
}
