//! The request for a job, its submission, and the wait for its end.

use std::path::{Component, PathBuf};

use grey_api::{
    BlobRequest, Capacity, ErrorCode, InputRequest, JobCreated, JobRequest, RetriesRequest, TaskRequest,
    calls,
};
use grey_request::limits;
use grey_sbatch::{Condition, JobOptions};
use rustix::fs::Mode;
use rustix::process::{getgid, getuid};

use super::placement::{Placement, place};
use super::{environment, partitions, singleton};
use crate::cluster::Cluster;
use crate::error::{Result, SlurmError, io, refuse};
use crate::inside::random_key;
use crate::limits::Limits;
use crate::plan::{
    JobPlan, KEY_VARIABLE, KILL_WAIT_SECONDS, LIVE_INPUT_VARIABLE, Labels, POSITION_VARIABLE, Program,
    SCRIPT, Streams,
};
use crate::queue::{Row, Selection, State, number};
use crate::text::{host_name, note, user_name, variable};

/// A warning that would be due before the start comes this long after it, as with Slurm's periodic check. The program
/// needs the time to set up its handler.
const EARLY_WARNING_SECONDS: u64 = 30;
/// Grey's usual priority, from which `--nice` subtracts.
const PRIORITY: i32 = 100;

/// A job that is ready for the cluster.
pub(crate) struct Submission {
    request: JobRequest,
    is_singleton: bool,
}

/// The absolute path of the working directory. Only the workers need to have it.
fn workdir(options: &JobOptions, current: &std::path::Path) -> Result<String> {
    let mut path: PathBuf = current.join(options.text("chdir").unwrap_or_default()).components().collect();
    // The mount around a directory is found by its path.
    if path.components().any(|part| part == Component::ParentDir) {
        path = path.canonicalize().map_err(io("find", path.display()))?;
    }
    path.into_os_string()
        .into_string()
        .or_else(|path| refuse(format!("the path {} is not UTF-8", path.display())))
}

fn umask() -> u16 {
    let mask = rustix::process::umask(Mode::RWXG | Mode::RWXO);
    rustix::process::umask(mask);
    u16::try_from(u64::from(mask.bits())).unwrap_or(0o22)
}

fn task(options: &JobOptions, plan: &JobPlan, placement: &Placement) -> TaskRequest {
    let (shape, may_requeue) = (plan.shape, options.may_requeue.unwrap_or(true));
    // The limit of a partition need not be whole minutes.
    let most_ms = placement.partition.max_timeout_ms.unwrap_or(limits::TIMEOUT_MS);
    let limit_ms = if plan.minutes == 0 { most_ms } else { most_ms.min(plan.minutes * 60_000) };
    let limit_seconds = limit_ms / 1_000;
    let before_seconds = plan.warning.map(|warning| match u64::from(warning.before_seconds) {
        before if before < limit_seconds => before.max(1),
        _ => limit_seconds.saturating_sub(EARLY_WARNING_SECONDS).max(1),
    });
    TaskRequest {
        command: plan.command(),
        channel: matches!(plan.program, Program::Terminal(_)),
        workdir: Some(plan.workdir.clone()),
        cpu_millicores: Some(placement.cpu_millicores),
        memory_bytes: shape.memory_mib.map(|size| size.saturating_mul(1 << 20)),
        disk_bytes: options.disk_mib.map(|size| size.saturating_mul(1 << 20)),
        gpu_milli: (shape.gpus > 0).then(|| u64::from(shape.gpus) * 1_000),
        gpu_model: options.gpu_model.clone().filter(|_| shape.gpus > 0),
        devices: options.devices.clone(),
        constraints: Some(placement.constraints.clone()),
        gang: (shape.nodes > 1).then_some(shape.nodes),
        priority: options.nice.and_then(|nice| PRIORITY.saturating_sub(nice).clamp(0, 255).try_into().ok()),
        timeout_ms: Some(limit_ms),
        warn_before_ms: before_seconds.map(|seconds| seconds * 1_000),
        stop_grace_ms: Some(KILL_WAIT_SECONDS * 1_000),
        requeue: may_requeue,
        at_most_once: !may_requeue,
        retries: (!may_requeue).then_some(RetriesRequest { failure: 0, infrastructure: 0 }),
        ..TaskRequest::default()
    }
}

/// The tasks for all elements. A gang cannot be an array, so each of those is listed.
fn elements(task: TaskRequest, plan: &JobPlan) -> Result<Vec<TaskRequest>> {
    let count = plan.array.as_ref().map(grey_sbatch::Array::count);
    match (count, task.gang) {
        (Some(count), Some(_)) if count > limits::BATCH_TASKS as u64 => refuse(format!(
            "an array of jobs with several nodes has at most {} elements",
            limits::BATCH_TASKS
        )),
        (Some(count), Some(_)) => Ok((0..count)
            .map(|position| {
                let mut task = task.clone();
                task.env.insert(POSITION_VARIABLE.to_owned(), position.to_string());
                task
            })
            .collect()),
        _ => Ok(vec![TaskRequest { count: count.and_then(|count| count.try_into().ok()), ..task }]),
    }
}

fn add_dependencies(cluster: &Cluster, options: &JobOptions, request: &mut JobRequest) -> Result<()> {
    for (condition, id) in &options.dependencies {
        let job = match Selection::of_id(id).jobs(cluster)?.pop() {
            Some((job, None)) => job.status.id.clone(),
            Some(_) => {
                return refuse(format!("Job dependency problem: {id} is an element; name its whole array"));
            }
            None => return refuse(format!("Job dependency problem: there is no job {id}")),
        };
        match condition {
            Condition::Ok => request.after.push(job),
            Condition::NotOk => request.after_failure.push(job),
            Condition::Any => request.after_any.push(job),
        }
    }
    Ok(())
}

/// The ways in which Grey treats the options differently from Slurm.
fn notes(options: &JobOptions, plan: &JobPlan) -> impl Iterator<Item = String> {
    let logs = plan.streams.output.iter().chain(&plan.streams.error);
    let mut directories = logs.filter_map(|pattern| Some(pattern.rsplit_once('/')?.0));
    let workdir = std::path::Path::new(&plan.workdir);
    let missing = directories.find(|directory| matches!(workdir.join(directory).try_exists(), Ok(false)));
    let notes = [
        (!options.ignored.is_empty()).then(|| format!("Grey ignores --{}", options.ignored.join(", --"))),
        options.nice.filter(|nice| *nice < 0).map(|_| {
            "a negative --nice puts the job before those of your colleagues; Slurm would refuse it".to_owned()
        }),
        options.shards.map(|_| "Grey reserves a whole GPU for --gres=shard".to_owned()),
        options
            .has("workdir")
            .then(|| "Grey takes --workdir as --chdir, as early versions of Slurm did".to_owned()),
        missing
            .map(|directory| format!("Grey creates the directory {directory} for the log if it is missing")),
    ];
    notes.into_iter().flatten()
}

fn capacity_of_account(cluster: &Cluster, account: Option<&str>) -> Result<Capacity> {
    let invalid = [ErrorCode::UnknownTenant, ErrorCode::Forbidden];
    match (cluster.capacity(account), account) {
        (Err(SlurmError::Cluster(error)), Some(name))
            if error.problem().is_some_and(|problem| invalid.contains(&problem.code)) =>
        {
            let advice = match variable(grey_api::TASK_CONTEXT) {
                Some(_) => "a job can submit only to its own account",
                None => "`sacctmgr list account` lists yours",
            };
            refuse(format!(
                "Batch job submission failed: Invalid account or account/partition combination specified: \
                 --account={name}: {error}; {advice}"
            ))
        }
        (capacity, _) => capacity,
    }
}

impl Submission {
    /// Prepares a job that is called `name` unless an option names it. Notes are those of the command `tool`.
    pub(crate) fn of(
        cluster: &Cluster,
        tool: &str,
        options: &JobOptions,
        name: &str,
        (program, streams): (Program, Streams),
    ) -> Result<Submission> {
        let account = options.text("account").filter(|name| !name.is_empty());
        let capacity = capacity_of_account(cluster, account)?;
        cluster.client.act_for(account);
        if capacity.enforces_ownership && options.nice.is_some_and(|nice| nice < 0) {
            return refuse(
                "Invalid --nice value: a negative one would put the job before those of your colleagues",
            );
        }
        let alias = account.map(str::to_ascii_lowercase).filter(|alias| *alias != capacity.tenant);
        let logs_in = program.is_batch() && environment::logs_in(options);
        let soft_limits = Limits::of(options)?;
        let mut placement = place(options, &capacity)?;
        let current = std::env::current_dir().map_err(io("find", "the current directory"))?;
        let text = |name| options.text(name).map(str::to_owned);
        let plan = JobPlan {
            program,
            workdir: workdir(options, &current)?,
            shape: placement.shape,
            array: options.array.clone(),
            minutes: partitions::minutes(options, &placement.partition),
            warning: options.warning,
            streams,
            appends: options.appends == Some(true),
            umask: umask(),
            comment: text("comment"),
            dependency: text("dependency"),
            least_cpus: Some(placement.least_cpus),
            logs_in,
            gid: capacity
                .user
                .as_ref()
                .filter(|user| user.uid == getuid().as_raw())
                .map(|_| getgid().as_raw()),
            has_unasked_gpus: options.gpus.is_none() && placement.shape.gpus > 0,
            limits: soft_limits,
        };
        let name = options.text("job-name").unwrap_or(name);
        let user = capacity.user.as_ref().map_or_else(user_name, |user| user.name.clone());
        let mut task = task(options, &plan, &placement);
        let variables = [
            ("JOB_NAME", name.to_owned()),
            ("JOB_USER", user.clone()),
            ("JOB_ACCOUNT", alias.as_ref().unwrap_or(&capacity.tenant).clone()),
            ("JOB_PARTITION", placement.partition.name.clone()),
            ("JOB_QOS", options.text("qos").unwrap_or("normal").to_owned()),
            ("SUBMIT_DIR", current.display().to_string()),
            ("SUBMIT_HOST", host_name()),
        ];
        let variables = variables.into_iter().chain(environment::of_options(options, &plan.shape));
        task.env = variables.map(|(name, value)| (format!("SLURM_{name}"), value)).collect();
        task.secret_env = environment::secret_env(
            options,
            cluster.token.as_deref(),
            capacity.user.is_some(),
            plan.is_batch(),
        );
        task.env.extend(logs_in.then(|| ("SLURM_GET_USER_ENV".to_owned(), "1".to_owned())));
        task.api_access = true;
        if task.gang.is_some() {
            task.secret_env.insert(KEY_VARIABLE.to_owned(), random_key()?);
        }
        task.network = (capacity.host_network || task.gang.is_some()).then(|| "host".to_owned());
        let mut request = JobRequest {
            name: name.get(..name.floor_char_boundary(limits::NAME_BYTES)).unwrap_or_default().to_owned(),
            tenant: Some(capacity.tenant),
            labels: Labels::of(&plan, &user, &placement.partition.name, alias),
            parallel: plan
                .array
                .as_ref()
                .and_then(|array| array.limit)
                .map(|limit| limit.saturating_mul(plan.shape.nodes)),
            tasks: elements(task, &plan)?,
            ..JobRequest::default()
        };
        add_dependencies(cluster, options, &mut request)?;
        placement.warnings.iter().for_each(|warning| note(&format!("{tool}: warning: {warning}")));
        placement.notes.extend(notes(options, &plan));
        if !options.has("quiet") {
            placement.notes.iter().for_each(|line| note(&format!("{tool}: note: {line}")));
        }
        Ok(Submission { request, is_singleton: options.is_singleton })
    }

    pub(crate) fn add_script(&mut self, cluster: &Cluster, script: Vec<u8>) -> Result<()> {
        let blob = cluster.call(calls::upload_blob().with_bytes(script.into()))?;
        let input = InputRequest {
            path: SCRIPT.to_owned(),
            digest: blob.digest,
            size_bytes: blob.size_bytes,
            executable: true,
        };
        self.request.tasks.iter_mut().for_each(|task| task.inputs.push(input.clone()));
        Ok(())
    }

    pub(crate) fn add_stdin(&mut self, cluster: &Cluster, input: Vec<u8>) -> Result<()> {
        let blob = cluster.call(calls::upload_blob().with_bytes(input.into()))?;
        let stdin = BlobRequest { digest: blob.digest, size_bytes: blob.size_bytes };
        self.request.tasks.iter_mut().for_each(|task| task.stdin = Some(stdin.clone()));
        Ok(())
    }

    pub(crate) fn expect_live_input(&mut self) {
        for task in &mut self.request.tasks {
            task.env.insert(LIVE_INPUT_VARIABLE.to_owned(), "1".to_owned());
        }
    }

    pub(crate) fn submit(&self, cluster: &Cluster) -> Result<JobCreated> {
        let created = match self.is_singleton {
            true => singleton::submit(cluster, &self.request),
            false => {
                cluster.call(calls::submit_job(&self.request, Some(&random_key()?)).refuse_unplaceable(true))
            }
        };
        created.or_else(|error| refuse(format!("Batch job submission failed: {error}")))
    }
}

/// Waits for the end of a job, also through outages. Returns its elements that have not succeeded.
pub(crate) fn wait(cluster: &Cluster, job: &JobCreated) -> Result<Vec<Row>> {
    loop {
        match cluster.call(calls::get_job(&job.job).wait_ms(60_000)) {
            Ok(status) if status.ended && status.state == "completed" => return Ok(Vec::new()),
            Ok(status) if status.ended => break,
            Ok(_) => {}
            Err(error) => cluster.block_on(cluster.outlast(error))?,
        }
    }
    let rows = Selection::of_id(number(&job.first_task)).rows(cluster)?;
    Ok(rows.into_iter().filter(|row| row.state != State::Completed).collect())
}
