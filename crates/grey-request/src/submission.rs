//! Jobs and tasks of a request become one command.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{
    ConstraintsRequest, DirectoryRequest, ErrorCode, InputRequest, JobRequest, Problem, TaskRequest,
};
use grey_core::{
    AfterJob, BlobReference, Command, Constraints, DirectoryReference, Entry, EntryError, ExecutorKind,
    GroupSubmission, IdempotencyKey, InputDirectory, InputFile, JobId, JobWebhook, Placeholders, Resources,
    Retries, SandboxLevel, Submit, TaskDefaults, TaskLimits, TaskNetwork, TaskOptions, TaskSecrets, TaskSpec,
    TenantId, Tier, TimeoutWarning, amount, limits, validate,
};
use grey_proof::Digest;

use crate::devices::devices;
use crate::following::inherit_items;
use crate::parse::{named, refuse, value};
use crate::placeholders::{as_code, variable_of_column};
use crate::rejection::{placed, rejected};
use crate::stages::{flow, has_items};
use crate::surroundings;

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
    pub listed: usize,
}

/// A tenant's settings for its tasks.
pub struct TenantSettings<'a> {
    /// The tenant's name.
    pub tenant: &'a str,
    /// Values for the fields that a task leaves unset.
    pub defaults: &'a TaskDefaults,
    pub least_isolation: SandboxLevel,
}

impl<'a> TenantSettings<'a> {
    /// Settings that demand no isolation.
    pub fn free(defaults: &'a TaskDefaults) -> TenantSettings<'a> {
        TenantSettings { tenant: "", defaults, least_isolation: SandboxLevel::None }
    }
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
    groups.iter().try_for_each(check_placeholders)?;
    let (flow, links) = flow(&groups, fields.parallel, fields.max_failures)?;
    let (after, after_failure) = (after_jobs(&fields)?, failing_jobs(&fields)?);
    let mut groups = specs(groups, settings)?;
    for (group, links) in groups.iter_mut().zip(links).filter(|(_, links)| links.is_some()) {
        group.spec.options.links = links;
    }
    let verified = groups.iter().filter(|group| group.spec.options.reexecutions.is_some());
    let (count, limit) =
        (verified.map(|group| u64::from(group.count)).sum::<u64>(), limits::TENANT_VERIFICATIONS);
    if count > limit {
        let detail = format!("the job has {count} verified tasks, and a tenant can have {limit}");
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("tasks").limit(limit);
        return Err(problem.hint("set `verify` for fewer tasks"));
    }
    if let Some(first) = groups.first_mut() {
        first.spec.options.after_jobs = after;
        first.spec.options.after_failure = after_failure;
        first.spec.options.webhook = fields.webhook;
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
fn specs(groups: Vec<TaskGroup>, settings: &TenantSettings<'_>) -> Result<Vec<GroupSubmission>, Problem> {
    let mut converted: Vec<GroupSubmission> = Vec::with_capacity(groups.len());
    for TaskGroup { request, count, .. } in groups {
        let mut spec = spec(request, settings)?;
        spec.options.share(converted.last().map(|previous| &previous.spec.options));
        converted.push(GroupSubmission { count, spec });
    }
    Ok(converted)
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
    let defaults =
        TaskDefaults { resources: Resources::default(), timeout_ms: 1, output_limit_bytes: 1, priority: 0 };
    let (fields, groups) = listed(request)?;
    let positions: Vec<usize> = groups.iter().map(|group| group.position).collect();
    let submission = submission(TenantId(0), &TenantSettings::free(&defaults), None, fields, groups, 0)?;
    let at = |group: usize| positions.get(group).copied().unwrap_or(group);
    validate::submission(&submission).map_err(|rejection| rejected(&placed(rejection, at)))?;
    Ok(submission)
}

fn placeholders(request: &TaskRequest) -> Option<Placeholders> {
    let placeholders = Placeholders { columns: request.columns.clone(), paths: request.placeholders };
    (placeholders != Placeholders::default()).then_some(placeholders)
}

fn check_placeholders(TaskGroup { request, position, .. }: &TaskGroup) -> Result<(), Problem> {
    let Some(placeholders) = placeholders(request) else { return Ok(()) };
    let wrong = |name: &str, problem: String| {
        let field = format!("tasks[{position}].{name}");
        Err(refuse(&field, format!("`{field}` {problem}")))
    };
    if !has_items(request) && !request.env.contains_key("GREY_ITEM") {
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
        if let Some(other) = variables.insert(variable.clone(), column) {
            return wrong(
                "columns",
                format!("has the columns `{other}` and `{column}`, which are both {variable}; rename one"),
            );
        }
    }
    as_code(&request.command, &placeholders).map_or(Ok(()), |problem| wrong("command", problem))
}

/// The inputs of a task that the key of the result cache cannot cover, if it has any.
pub fn uncovered_input(request: &TaskRequest) -> Option<&'static str> {
    if !request.secrets.is_empty() || !request.secret_files.is_empty() || !request.secret_env.is_empty() {
        Some("secrets")
    } else if request.workdir.as_ref().is_some_and(|path| path.starts_with('/')) {
        Some("a directory of the worker")
    } else if !request.mounts.is_empty() {
        Some("mounts")
    } else {
        request.network.as_ref().filter(|network| *network != TaskNetwork::None.name()).map(|_| "a network")
    }
}

fn is_cached(request: &TaskRequest) -> Result<bool, Problem> {
    match request.cache.as_deref() {
        None | Some("off") => Ok(false),
        Some("on") => Ok(uncovered_input(request).is_none()),
        Some("always" | "refresh") => Ok(true),
        Some(other) => {
            let shown: String = other.chars().take(64).collect();
            Err(refuse("cache", format!("`{shown}` is not a policy; use `on`, `off`, `always` or `refresh`")))
        }
    }
}

fn reference(field: &str, digest: &str, size_bytes: u64) -> Result<BlobReference, Problem> {
    Ok(BlobReference { digest: value(field, digest)?, size_bytes })
}

fn input(request: InputRequest) -> Result<InputFile, Problem> {
    let blob = reference("inputs", &request.digest, request.size_bytes)?;
    Ok(InputFile { path: request.path, blob, executable: request.executable })
}

fn directory(request: DirectoryRequest) -> Result<InputDirectory, Problem> {
    let index = reference("directories", &request.index_digest, request.index_size_bytes)?;
    let BlobReference { digest, size_bytes } = reference("directories", &request.digest, request.size_bytes)?;
    let content = DirectoryReference { digest, files: request.files, size_bytes, index };
    Ok(InputDirectory { path: request.path, content })
}

fn constraints(request: Option<ConstraintsRequest>) -> Result<Constraints, Problem> {
    let request = request.unwrap_or_default();
    let unset = Constraints::default();
    Ok(Constraints {
        labels: request.labels.into_iter().collect(),
        tier: named("constraints.tier", request.tier, &Tier::ASKED_FOR, Tier::name)?.unwrap_or(unset.tier),
        sandbox: named("constraints.sandbox", request.sandbox, &SandboxLevel::ALL, SandboxLevel::name)?
            .unwrap_or(unset.sandbox),
    })
}

/// The caps of a task at the level `limits`: the amounts that its author wrote. An amount of 0 reserves nothing, and
/// caps nothing.
fn caps(request: &TaskRequest) -> TaskLimits {
    let written = |amount: Option<u64>| amount.filter(|amount| *amount > 0);
    TaskLimits {
        cpu_millicores: written(request.cpu_millicores),
        memory_bytes: written(request.memory_bytes),
        disk_bytes: written(request.disk_bytes),
        processes: request.processes,
        open_files: request.open_files,
    }
}

/// The secrets of a task. A name that is given twice counts once.
fn secrets(variables: Vec<String>, files: Vec<String>) -> Option<TaskSecrets> {
    let sorted = |names: Vec<String>| names.into_iter().collect::<BTreeSet<_>>().into_iter().collect();
    let secrets = TaskSecrets { variables: sorted(variables), files: sorted(files) };
    (secrets != TaskSecrets::default()).then_some(secrets)
}

/// Checks the secret variables of a task. Their id is a stand-in until a server encrypts them.
fn secret_env(request: &TaskRequest) -> Result<Option<Digest>, Problem> {
    let mut size_bytes = 0;
    for (name, value) in &request.secret_env {
        size_bytes += name.len() + value.len();
        let problem = if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            "has an empty name, a `=` in a name, or a NUL byte".to_owned()
        } else if name.starts_with("GREY_") {
            "sets a GREY_ variable, which Grey sets itself".to_owned()
        } else if request.env.contains_key(name) || request.secrets.contains(name) {
            format!("must not set `{name}`, which `env` or `secrets` sets as well")
        } else if size_bytes > limits::SECRET_ENV_BYTES {
            format!(
                "has more than {}; leave some variables out",
                amount::size(limits::SECRET_ENV_BYTES as u64)
            )
        } else {
            continue;
        };
        return Err(refuse("secret_env", format!("`secret_env` {problem}")));
    }
    Ok((size_bytes > 0).then_some(Digest([0; 32])))
}

fn warning(request: &TaskRequest) -> Result<Option<TimeoutWarning>, Problem> {
    let signal =
        named("warn_signal", request.warn_signal.clone(), &TimeoutWarning::SIGNALS, |(name, _)| name)?;
    Ok((signal.is_some() || request.warn_before_ms.is_some()).then(|| TimeoutWarning {
        signal: signal.map_or(TimeoutWarning::DEFAULT.signal, |(_, number)| number),
        before_ms: request.warn_before_ms.unwrap_or(TimeoutWarning::DEFAULT.before_ms),
    }))
}

fn spec(request: TaskRequest, settings: &TenantSettings<'_>) -> Result<TaskSpec, Problem> {
    let defaults = settings.defaults;
    let executor = match request.executor.as_deref() {
        None | Some("process") => ExecutorKind::Process,
        Some("noop") => ExecutorKind::Noop,
        Some(other) => {
            let shown: String = other.chars().take(64).collect();
            return Err(refuse("executor", format!("`{shown}` is not an executor; use `process` or `noop`")));
        }
    };
    // A `noop` task runs no process, so it needs no resources unless the request names some.
    let unset = match executor {
        ExecutorKind::Process => defaults.resources,
        ExecutorKind::Noop => Resources::default(),
    };
    let limits = caps(&request);
    let (secret_env, warning) = (secret_env(&request)?, warning(&request)?);
    let own_binary = request.command.first().filter(|program| *program == TaskRequest::OWN_BINARY).map(drop);
    let (placeholders, cache) =
        (placeholders(&request), is_cached(&request)? && executor == ExecutorKind::Process);
    let sized_pools = limits.cpu_millicores.filter(|_| executor == ExecutorKind::Process).map(drop);
    let (devices, card_part) = devices(&request)?;
    let mut constraints = constraints(request.constraints)?;
    // A task without processes sees nothing.
    let mounts =
        surroundings::mounts(request.mounts, settings.tenant)?.filter(|_| executor == ExecutorKind::Process);
    let trees =
        surroundings::trees(request.trees, request.image)?.filter(|_| executor == ExecutorKind::Process);
    let image_layers =
        surroundings::layers(&request.image_layers)?.filter(|_| executor == ExecutorKind::Process);
    let network = named("network", request.network.clone(), &TaskNetwork::ALL, TaskNetwork::name)?;
    // Only the level `full` can keep a task from the network of its worker, and enforce the settings of directories.
    let own = match network {
        Some(TaskNetwork::None | TaskNetwork::Internet) => SandboxLevel::Full,
        Some(TaskNetwork::Host) | None if mounts.is_some() || trees.is_some() => SandboxLevel::Full,
        Some(TaskNetwork::Host) | None => SandboxLevel::None,
    };
    let least = constraints.sandbox.max(settings.least_isolation).max(own);
    let demands = least >= SandboxLevel::Limits || limits.processes.or(limits.open_files).is_some();
    let limits = Some(limits).filter(|_| executor == ExecutorKind::Process && demands);
    let full = executor == ExecutorKind::Process && least >= SandboxLevel::Full;
    // The options state what the levels `limits` and `full` add.
    constraints.sandbox = constraints.sandbox.min(SandboxLevel::PidNamespace);
    let reexecutions = match request.verify.as_deref() {
        None => None,
        Some("always") => Some(1),
        Some(other) => {
            let shown: String = other.chars().take(64).collect();
            return Err(refuse(
                "verify",
                format!("`{shown}` is not a policy; use `always`, or leave it out"),
            ));
        }
    };
    let secrets = secrets(request.secrets, request.secret_files);
    let directories = request.directories.into_iter().map(directory).collect::<Result<Vec<_>, Problem>>()?;
    let has_outputs = !request.outputs.is_empty()
        || !request.optional_outputs.is_empty()
        || !request.output_paths.is_empty();
    let output_paths: BTreeSet<String> = request.output_paths.into_iter().collect();
    let retries = request.retries.map_or_else(Retries::default, |retries| Retries {
        failure: retries.failure,
        infrastructure: retries.infrastructure,
    });
    Ok(TaskSpec {
        name: request.name.unwrap_or_default(),
        executor,
        command: request.command,
        environment: request.env.into_iter().collect(),
        stdin: request.stdin.map(|stdin| reference("stdin", &stdin.digest, stdin.size_bytes)).transpose()?,
        inputs: request.inputs.into_iter().map(input).collect::<Result<Vec<_>, Problem>>()?,
        outputs: request.outputs,
        resources: Resources {
            cpu_millicores: request.cpu_millicores.unwrap_or(unset.cpu_millicores),
            memory_bytes: request.memory_bytes.unwrap_or(unset.memory_bytes),
            disk_bytes: request.disk_bytes.unwrap_or(unset.disk_bytes),
        },
        devices,
        constraints,
        priority: request.priority.unwrap_or(defaults.priority),
        retries,
        timeout_ms: request.timeout_ms.unwrap_or(defaults.timeout_ms),
        output_limit_bytes: request.output_limit_bytes.unwrap_or(defaults.output_limit_bytes),
        options: TaskOptions {
            stop_grace_ms: request.stop_grace_ms,
            disconnect_ms: request.disconnect_ms,
            sized_pools,
            directories: Some(directories).filter(|directories| !directories.is_empty()),
            optional_outputs: Some(request.optional_outputs).filter(|patterns| !patterns.is_empty()),
            large_outputs: has_outputs.then_some(()),
            limits,
            full_isolation: full.then_some(()),
            mounts,
            secrets,
            internet: (full && network == Some(TaskNetwork::Internet)).then_some(()),
            host_network: (executor == ExecutorKind::Process && network == Some(TaskNetwork::Host))
                .then_some(()),
            trees,
            reexecutions,
            image_layers,
            placeholders,
            cache: cache.then_some(()),
            refresh: (cache && request.cache.as_deref() == Some("refresh")).then_some(()),
            output_paths: (!output_paths.is_empty()).then(|| output_paths.into_iter().collect()),
            gang: request.gang,
            resume: (request.resume && executor == ExecutorKind::Process).then_some(()),
            non_preemptible: (request.preemptible == Some(false)).then_some(()),
            preempts: request.preempt.then_some(()),
            card_part,
            gpu_model: request.gpu_model,
            gpu_memory_bytes: request.gpu_memory_bytes,
            workdir: request.workdir,
            warning,
            requeue: request.requeue.then_some(()),
            secret_env,
            own_binary,
            ..TaskOptions::default()
        }
        .into(),
    })
}
