//! `grey job rerun`: runs tasks of a job again, as they were or with other values.

use std::path::{Path, PathBuf};

use grey_api::{Client, ClientError, ConstraintsRequest, JobRequest, RerunRequest, TaskRequest, calls};
use grey_client::connection::names::{Selection, kind_of_id};
use grey_client::connection::routes::segment;
use grey_client::connection::session::Target;
use grey_client::connection::submit::{note_duplicate, warn_of};
use grey_client::environment::{Environments, decide_as_recorded};
use grey_client::error::Error;
use grey_client::files::local_inputs::Reading;
use grey_client::files::upload;
use grey_client::random::fresh_key;
use grey_client::submission::{description_of, stored_text};
use grey_client::{Progress, Reporter, units};
use grey_request::BUILDS_LABEL;
use grey_taskfile::{Prepared, RESULTS_SUBJECT};

use super::{destination, wait_and_fetch};
use crate::cli::flags::{ProjectArguments, StageArguments};
use crate::cli::output::Output;
use crate::cli::task_flags::{RerunFlags, TaskArguments};

const TASKS_SUBJECT: &str = "Tasks";

/// Arguments of `grey job rerun`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey job rerun j7                                 run the failed tasks again
  grey job rerun j7 --memory 64GiB                  give them more memory
  grey job rerun j7 --all -e SEED=2                 run all tasks with another variable
  grey job rerun j7 --from train --cache=refresh    run a stage and those after it, although they are cached

The tasks get the files that the job got, also if yours have changed since. With a flag about the environment, they get
the one that `grey run` would have here with the same flags.")]
#[command(mut_args = |argument: clap::Arg| match argument.get_id().as_str() {
    "from" | "until" => argument.conflicts_with_all(["failed", "all", "tasks"]).help_heading(TASKS_SUBJECT),
    "cache" => argument.value_name("always|refresh|off").help(CACHE_HELP),
    _ => argument,
})]
pub struct RerunArguments {
    /// The job
    pub(super) job: String,
    /// Failed and cancelled tasks; this is the default
    #[arg(long, conflicts_with_all = ["all", "tasks"], help_heading = TASKS_SUBJECT)]
    failed: bool,
    /// All tasks
    #[arg(long, conflicts_with = "tasks", help_heading = TASKS_SUBJECT)]
    all: bool,
    /// Only these tasks, such as t7,t9..t12, STAGE or STAGE/ITEM
    #[arg(long = "task", value_delimiter = ',', value_name = "TASKS", help_heading = TASKS_SUBJECT)]
    tasks: Vec<String>,
    #[command(flatten)]
    stages: StageArguments,
    #[command(flatten)]
    changes: TaskArguments<RerunFlags>,
    #[command(flatten)]
    setting: ProjectArguments,
    /// Idempotency key: repeating the command with the same key returns the same job
    #[arg(long, value_parser = units::key, help_heading = RESULTS_SUBJECT)]
    key: Option<String>,
    /// Wait until the new job finishes, as `grey job wait` does
    #[arg(long, help_heading = RESULTS_SUBJECT)]
    wait: bool,
    /// Directory or s3:// prefix for the results, as with `grey job result`
    #[arg(long, value_name = "DIR", requires = "wait", help_heading = RESULTS_SUBJECT)]
    results: Option<PathBuf>,
}

const CACHE_HELP: &str =
    "Use the cache; `refresh` runs the tasks and replaces their cached results, and `off` only runs them";

pub(super) async fn rerun(
    arguments: &RerunArguments,
    job: &str,
    client: &Client,
    target: &Target,
    output: &Output,
) -> Result<u8, Error> {
    let results = destination(arguments.results.as_deref()).await?;
    let mut tasks = None;
    if !arguments.tasks.is_empty() {
        tasks = Some(ranges(&with_ids(client, job, &arguments.tasks).await?)?);
    }
    let key = arguments.key.clone().map_or_else(fresh_key, Ok)?;
    let request = request(arguments, job, client, target, output).await?;
    // Servers of 0.5.0 have only the first of these calls.
    let call = if request == RerunRequest::default() {
        calls::rerun_job(job, Some(&key))
    } else {
        calls::rerun_job_with_changes(job, &request, Some(&key))
    };
    let call = call.which(arguments.all.then_some("all")).tasks(tasks.as_deref());
    let created = client.call(call.refuse_unplaceable(arguments.wait)).await?;
    note_duplicate(&created, output);
    warn_of(&created.notes, output);
    if arguments.wait {
        output.note(&format!("job {} with {} task(s)", created.job, created.tasks));
        return wait_and_fetch(client, &created.job, results.as_ref(), output).await;
    }
    output.result(&created, || format!("{}\n", created.job))?;
    output.note(&format!("{} task(s); next: grey job wait {}", created.tasks, created.job));
    Ok(0)
}

/// The ways in which the flags change the job.
async fn request(
    arguments: &RerunArguments,
    job: &str,
    client: &Client,
    target: &Target,
    output: &Output,
) -> Result<RerunRequest, Error> {
    let flags = &arguments.changes.0;
    let stages = arguments.stages.range();
    let mut changes = flags.changes()?;
    if let Some(name) = changes.secret_env.keys().next() {
        let error = Error::usage(format!("{name} looks like a credential, and a rerun cannot pass one on"));
        return Err(error.hint("submit the job again with this flag"));
    }
    let mut request =
        RerunRequest { from_stages: stages.from, until_stages: stages.until, ..RerunRequest::default() };
    if flags.chooses_packages() || arguments.setting.build().refresh {
        let (task, builds) = build_environment(arguments, job, client, target, output).await?;
        request.without_environment = task.environment_layers.is_empty();
        request.labels.insert(BUILDS_LABEL.to_owned(), builds);
        changes.environment_layers = task.environment_layers;
        changes.architecture = task.architecture;
    }
    if changes != TaskRequest::default() {
        request.changes = Some(changes);
    }
    if request != RerunRequest::default()
        && let Some(mut description) = description_of(client, job).await?
    {
        let top = grey_inputs::work_tree_around(Path::new("."));
        let directory = top.map(|top| top.join(&description.directory)).filter(|path| path.is_dir());
        let mut overrides = flags.overrides(directory.as_deref().unwrap_or(Path::new(".")))?;
        overrides.drop_cache_option();
        description.add_overrides(&overrides);
        request.description = stored_text(&description);
    }
    Ok(request)
}

/// A task with the layers of the environment that the flags choose, and the tasks that have built those.
async fn build_environment(
    arguments: &RerunArguments,
    job: &str,
    client: &Client,
    target: &Target,
    output: &Output,
) -> Result<(TaskRequest, String), Error> {
    let status = client.call(calls::get_job(job)).await?;
    let first = client.call(calls::get_task(&status.first_task)).await?.resources;
    let flags = arguments.setting.flags(&arguments.changes.0, output)?.without_files();
    let reading = Reading::default();
    let of_tenant = JobRequest { tenant: Some(status.tenant), ..JobRequest::default() };
    let read = || flags.prepare(&[], &of_tenant, reading.inputs(None, output));
    let mut prepared = output.during_blocking("reading the inputs", read)?;
    decide_as_recorded(&mut prepared, target.is_local())?;
    let environments = Environments::of(&prepared, &reading)?;
    let Prepared { mut request, inputs, .. } = prepared;
    // A build needs the isolation and the architecture of the tasks that get it.
    if let Some((task, first)) = request.tasks.first_mut().zip(first) {
        let sandbox = Some(first.sandbox).filter(|level| level != "none");
        task.constraints =
            Some(ConstraintsRequest { labels: first.labels, sandbox, ..ConstraintsRequest::default() });
        task.architecture = first.architecture;
    }
    client.act_for(request.tenant.as_deref());
    upload::send(&inputs, client, output).await?;
    let built =
        environments.provide(&mut request, &arguments.setting.build(), target, client, output).await?;
    let builds =
        Vec::from_iter(built.iter().flat_map(|one| &one.evidence.builds).map(String::as_str)).join(" ");
    Ok((request.tasks.pop().unwrap_or_default(), builds))
}

/// Replaces the stages and items among the tasks of a job by their ids.
async fn with_ids(client: &Client, job: &str, tasks: &[String]) -> Result<Vec<String>, Error> {
    let mut ids = Vec::new();
    for task in tasks {
        if task.is_empty()
            || task.parse::<u64>().is_ok()
            || task.split("..").any(|end| kind_of_id(end).is_some())
        {
            ids.push(task.clone());
        } else {
            ids.extend(
                Selection::part_of(job, task)
                    .tasks(client, usize::MAX)
                    .await?
                    .into_iter()
                    .map(|task| task.id),
            );
        }
    }
    Ok(ids)
}

/// Checks tasks and ranges of tasks, and joins them to a query parameter. Neighbours become 1 range.
fn ranges(tasks: &[String]) -> Result<String, Error> {
    let number = |task: &str| task.strip_prefix('t')?.parse::<u64>().ok();
    let mut ranges: Vec<(&str, &str)> = Vec::new();
    for task in tasks {
        let (first, last) = task.split_once("..").unwrap_or((task, task));
        let first = segment(first)?;
        let last = segment(last)?;
        let ascends =
            |first, last| number(first).zip(number(last)).is_some_and(|(first, last)| first <= last);
        match ranges.last_mut() {
            Some((begin, end))
                if ascends(begin, end)
                    && ascends(first, last)
                    && number(end).and_then(|end| end.checked_add(1)) == number(first) =>
            {
                *end = last
            }
            _ => ranges.push((first, last)),
        }
    }
    let text = |(first, last): &(&str, &str)| {
        if first == last { (*first).to_owned() } else { format!("{first}..{last}") }
    };
    let text = ranges.iter().map(text).collect::<Vec<_>>().join(",");
    grey_request::ranges(&text).map_err(|problem| ClientError::Refused(Box::new(problem)))?;
    Ok(text)
}
