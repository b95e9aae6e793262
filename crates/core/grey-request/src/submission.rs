//! Jobs and tasks of a request become one command.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{ErrorCode, JobRequest, Problem, TaskRequest};
use grey_core::{
    AfterJob, ArrayPart, Command, Entry, EntryError, GroupSubmission, IdempotencyKey, JobId, JobWebhook,
    StageLinks, Submit, TenantId, amount, limits, validate,
};

use crate::following::inherit_items;
use crate::item_inputs;
use crate::items::names_index;
use crate::outputs;
use crate::parse::{refuse, value};
use crate::placeholders::{as_code, variable_of_column};
use crate::rejection::{placed, rejected};
use crate::stages::{flow, has_items};
use crate::task::{MIN_DEFAULTS, TenantSettings, placeholders, spec};

/// The labels of a job that have its commit, and whether its files differed from it.
pub const COMMIT_LABELS: [&str; 2] = ["grey.commit", "grey.files"];
/// The label with the tasks that have built a job's environments, separated by spaces.
pub const BUILDS_LABEL: &str = "grey.builds";
/// The labels with the parts of a text for the export of a job: the things that keep a reviewer from verifying it.
pub const GAPS_LABELS: [&str; 4] = ["grey.gaps.1", "grey.gaps.2", "grey.gaps.3", "grey.gaps.4"];
/// The labels by which a job remembers the layout of its results, and its grids.
pub const LAYOUT_LABELS: [&str; 2] = ["grey.layout", "grey.grids"];
/// The label that tells the jobs of one project from the others.
pub const PROJECT_LABEL: &str = "grey.project";

/// Consecutive equal tasks.
pub struct TaskGroup {
    pub request: TaskRequest,
    pub count: u32,
    /// Position of the first of them in the request's list, from 0.
    pub position: usize,
}

impl TaskGroup {
    /// Whether equal tasks may join it. An array keeps a group of its own: indexes and items count from its beginning.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.request.count.or(self.request.gang).is_none() && !has_items(&self.request)
    }
}

/// Adds a task to the groups, or to the last one.
///
/// # Errors
/// When a group has too many tasks.
pub fn push(groups: &mut Vec<TaskGroup>, request: TaskRequest, position: usize) -> Result<(), Problem> {
    if request.gang.is_some() && (request.count.is_some() || has_items(&request)) {
        let field = format!("tasks[{position}].gang");
        return Err(refuse(&field, "`gang` is the number of its tasks, and excludes `count` and items"));
    }
    let count = request.tasks();
    match groups.last_mut() {
        Some(group) if group.is_open() && group.request == request => {
            group.count =
                group.count.checked_add(1).ok_or_else(|| refuse("tasks", "there are too many tasks"))?;
        }
        _ => groups.push(TaskGroup { request, count, position }),
    }
    Ok(())
}

/// A job without its tasks, and these in groups.
///
/// # Errors
/// When a group has too many tasks.
pub fn listed(request: JobRequest) -> Result<(JobFields, Vec<TaskGroup>), Problem> {
    let mut groups = Vec::new();
    let listed = request.tasks.len();
    for (position, task) in request.tasks.into_iter().enumerate() {
        push(&mut groups, task, position)?;
    }
    let fields = JobFields {
        tenant: request.tenant,
        name: request.name,
        labels: request.labels,
        parallel: request.parallel,
        max_failures: request.max_failures,
        within_quota: request.within_quota,
        after: request.after,
        after_any: request.after_any,
        after_failure: request.after_failure,
        webhook: webhook(request.notify, request.notify_secret)?,
        description: request.description,
        listed,
    };
    Ok((fields, groups))
}

/// The fields of a submission beside its tasks.
#[derive(Default)]
pub struct JobFields {
    pub tenant: Option<String>,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub parallel: Option<u32>,
    pub max_failures: Option<u32>,
    pub within_quota: bool,
    /// Jobs that must succeed first.
    pub after: Vec<String>,
    /// Jobs that must end first.
    pub after_any: Vec<String>,
    /// Jobs that must end without success first.
    pub after_failure: Vec<String>,
    pub webhook: Option<JobWebhook>,
    pub description: Option<String>,
    pub listed: usize,
}

/// Converts a request into a command of the time `wall_ms`.
///
/// # Errors
/// The refusal of an invalid value or dependency.
pub fn submission(
    tenant: TenantId,
    settings: &TenantSettings<'_>,
    key: Option<IdempotencyKey>,
    fields: JobFields,
    mut groups: Vec<TaskGroup>,
    wall_ms: u64,
) -> Result<Submit, Problem> {
    inherit_items(&mut groups)?;
    outputs::prepare(&mut groups)?;
    converted(tenant, settings, key, fields, groups, wall_ms)
}

fn converted(
    tenant: TenantId,
    settings: &TenantSettings<'_>,
    key: Option<IdempotencyKey>,
    fields: JobFields,
    groups: Vec<TaskGroup>,
    wall_ms: u64,
) -> Result<Submit, Problem> {
    groups.iter().try_for_each(check_placeholders)?;
    groups.iter().try_for_each(check_index)?;
    item_inputs::check(&groups)?;
    let (mut flow, links) = flow(&groups, fields.parallel, fields.max_failures)?;
    let mut sizes = groups.iter().map(parts_of);
    for stage in &mut flow.stages {
        stage.groups = sizes.by_ref().take(stage.groups as usize).sum();
    }
    let after = after_jobs(&fields)?;
    let after_failure = failing_jobs(&fields)?;
    let mut groups = specs(groups, links, settings)?;
    if let Some(first) = groups.first_mut() {
        first.spec.options.after_jobs = after;
        first.spec.options.after_failure = after_failure;
        first.spec.options.webhook = fields.webhook;
        first.spec.options.description = fields.description.map(Into::into);
    }
    Ok(Submit {
        tenant,
        submitter: String::new(),
        name: fields.name,
        labels: fields.labels.into_iter().collect(),
        key,
        groups,
        flow,
        wall_ms,
        within_quota: fields.within_quota,
    })
}

/// Converts each group. Neighbours share equal options, which are most of a large batch's memory otherwise.
fn specs(
    groups: Vec<TaskGroup>,
    links: Vec<Option<StageLinks>>,
    settings: &TenantSettings<'_>,
) -> Result<Vec<GroupSubmission>, Problem> {
    let mut converted: Vec<GroupSubmission> = Vec::with_capacity(groups.len());
    for (group, links) in groups.into_iter().zip(links.into_iter().chain(core::iter::repeat(None))) {
        let mut add = |request, count, part: Option<ArrayPart>| {
            let mut spec = spec(request, settings)?;
            // A change allocates the options.
            if links.is_some() || part.is_some() {
                spec.options.links.clone_from(&links);
                spec.options.array_part = part;
            }
            spec.options.share(converted.last().map(|previous| &previous.spec.options));
            converted.push(GroupSubmission { count, spec });
            Ok::<(), Problem>(())
        };
        match item_inputs::is_split(&group) {
            true => {
                item_inputs::split(group.request).try_for_each(|(task, part)| add(task, 1, Some(part)))?
            }
            false => add(group.request, group.count, None)?,
        }
    }
    Ok(converted)
}

/// The number of groups that a group becomes in a submission.
fn parts_of(group: &TaskGroup) -> u32 {
    u32::try_from(group.request.item_inputs.len().max(1)).unwrap_or(u32::MAX)
}

/// The position in the request of each group of the submission.
pub fn positions(groups: &[TaskGroup]) -> Vec<usize> {
    groups.iter().flat_map(|group| core::iter::repeat_n(group.position, parts_of(group) as usize)).collect()
}

/// The jobs that a job waits for. A job that is named twice counts once, and has to succeed if one list demands it.
fn after_jobs(fields: &JobFields) -> Result<Option<Vec<AfterJob>>, Problem> {
    let mut jobs: BTreeMap<JobId, bool> = BTreeMap::new();
    for (field, texts, any_result) in [
        ("after_any", &fields.after_any, true),
        ("after", &fields.after, false),
        ("after_failure", &fields.after_failure, false),
    ] {
        for text in texts {
            jobs.insert(value(field, text)?, any_result);
        }
    }
    let after = jobs.into_iter().map(|(job, any_result)| AfterJob { job, any_result, ended: None });
    let after: Vec<AfterJob> = after.collect();
    Ok((!after.is_empty()).then_some(after))
}

/// The jobs whose failure a job waits for.
fn failing_jobs(fields: &JobFields) -> Result<Option<Vec<JobId>>, Problem> {
    if let Some(job) = fields.after_failure.iter().find(|job| fields.after.contains(job)) {
        return Err(refuse(
            "after_failure",
            format!("job {job} cannot both succeed and fail; use `after_any`"),
        ));
    }
    let jobs = fields.after_failure.iter().map(|text| value("after_failure", text));
    let jobs = jobs.collect::<Result<BTreeSet<JobId>, Problem>>()?;
    Ok((!jobs.is_empty()).then(|| jobs.into_iter().collect()))
}

/// The webhook of a job.
fn webhook(url: Option<String>, secret: Option<String>) -> Result<Option<JobWebhook>, Problem> {
    match (url, secret) {
        (None, None) => Ok(None),
        (Some(url), secret) => Ok(Some(JobWebhook {
            url,
            secret: secret.unwrap_or_else(|| JobWebhook::DEFAULT_SECRET.to_owned()),
        })),
        (None, Some(_)) => {
            Err(refuse("notify_secret", "`notify_secret` needs `notify`, the URL of the webhook"))
        }
    }
}

/// Checks a job as every server does, apart from the limits of its cluster and of its tenant.
///
/// # Errors
/// The refusal.
pub fn check_job(request: JobRequest) -> Result<(), Problem> {
    let submission = checked(request)?;
    // The tenant's defaults and the submitter's name only make the entry larger.
    match (Entry { time_ms: 0, command: Command::Submit(submission) }).encode() {
        Err(EntryError::TooLarge { size_bytes, limit_bytes }) => {
            let [excess, limit] =
                [size_bytes.saturating_sub(limit_bytes), limit_bytes].map(|bytes| amount::size(bytes as u64));
            let detail =
                format!("the job takes {excess} more than the limit of {limit} in the cluster's log");
            Err(Problem::new(ErrorCode::TooLarge, detail).field("tasks").limit(limit_bytes as u64))
        }
        _ => Ok(()),
    }
}

/// The submission of a job within the limits of all clusters, without the settings of a tenant.
///
/// # Errors
/// The refusal.
pub fn checked(request: JobRequest) -> Result<Submit, Problem> {
    let (fields, groups) = listed(request)?;
    let positions = positions(&groups);
    let submission = submission(TenantId(0), &TenantSettings::free(&MIN_DEFAULTS), None, fields, groups, 0)?;
    validated(submission, &positions)
}

/// Like [`checked`], with the patterns of outputs as releases up to 0.5.0 took them. It is only for `grey verify`.
///
/// # Errors
/// The refusal.
pub fn checked_as_released(request: JobRequest) -> Result<Submit, Problem> {
    let (fields, mut groups) = listed(request)?;
    let positions = positions(&groups);
    inherit_items(&mut groups)?;
    let submission = converted(TenantId(0), &TenantSettings::free(&MIN_DEFAULTS), None, fields, groups, 0)?;
    validated(submission, &positions)
}

fn validated(submission: Submit, positions: &[usize]) -> Result<Submit, Problem> {
    let at = |group: usize| positions.get(group).copied().unwrap_or(group);
    validate::submission(&submission).map_err(|rejection| rejected(&placed(rejection, at)))?;
    Ok(submission)
}

fn check_index(TaskGroup { request, position, .. }: &TaskGroup) -> Result<(), Problem> {
    if !request.no_index || !names_index(request) {
        return Ok(());
    }
    let field = format!("tasks[{position}].no_index");
    Err(refuse(
        &field,
        format!(
            "`{field}` gives the task no index, but its command or `env` names GREY_INDEX; remove one of them"
        ),
    ))
}

fn check_placeholders(TaskGroup { request, position, .. }: &TaskGroup) -> Result<(), Problem> {
    let Some(placeholders) = placeholders(request) else { return Ok(()) };
    let wrong = |name: &str, problem: String| {
        let field = format!("tasks[{position}].{name}");
        Err(refuse(&field, format!("`{field}` {problem}")))
    };
    if !has_items(request) && !request.env.contains_key(grey_variables::ITEM) {
        return wrong(
            if request.placeholders { "placeholders" } else { "columns" },
            "needs items".to_owned(),
        );
    }
    if request.columns.len() > limits::ITEM_COLUMNS {
        return wrong("columns", format!("has more than {} columns", limits::ITEM_COLUMNS));
    }
    let mut variables = BTreeMap::new();
    for column in &request.columns {
        let variable = variable_of_column(column);
        // Names in other alphabets share a variable by accident, and go without it.
        let key = if column.is_ascii() { variable.clone() } else { column.clone() };
        if let Some(other) = variables.insert(key, column) {
            return wrong(
                "columns",
                format!("has the columns `{other}` and `{column}`, which are both {variable}; rename one"),
            );
        }
    }
    as_code(&request.command, &placeholders).map_or(Ok(()), |problem| wrong("command", problem))
}
