//! `grey submit`: a job from a task file, or any number of tasks one a line.

use std::io::Read;
use std::path::{Path, PathBuf};

use grey_api::{Client, JobRequest, StreamedJob, TaskRequest};
use grey_client::connection::names::Selection;
use grey_client::connection::session::{Target, connect};
use grey_client::connection::submit::Keyed;
use grey_client::connection::submit::submit_job;
use grey_client::environment::{Environments, advise_job, directory_of};
use grey_client::error::{ANSWER_IS_NO, Error, INTERRUPTED};
use grey_client::files::atomic_file::writable;
use grey_client::files::local_inputs::Reading;
use grey_client::results::destination::{Destination, with_way_to_results};
use grey_client::results::failures::next_step;
use grey_client::results::fetch::Fetch;
use grey_client::results::junit;
use grey_client::results::layout::{Layout, Remembered, key_of_task_file};
use grey_client::results::messages::warn_of_results;
use grey_client::submission::dry_run::stages;
use grey_client::submission::env_file::EnvFile;
use grey_client::submission::prepare::{Mode, Ready};
use grey_client::submission::standard_input::StandardInput;
use grey_client::submission::stream::StreamSettings;
use grey_client::submission::{Origin, Sent, Submission, stream};
use grey_client::system::{block_on, interrupts};
use grey_client::{NoticeKind, Progress, Reporter, units};
use grey_inputs::Inputs;
use grey_taskfile::{Context, DEFAULTS_FILE, FILES_SUBJECT, Overrides, PipedFile, Prepared, ProjectDefaults};
use serde::Serialize;

use super::dry_run;
use super::job::{wait, wait_for_one_of_many};
use crate::cli::flags::{ProjectArguments, ReadingArguments, StageArguments};
use crate::cli::output::Output;
use crate::cli::task_flags::{SubmitFlags, TaskArguments};

/// Arguments of `grey submit`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey submit job.toml                            submit without waiting
  grey submit job.toml --check                    print all problems of the file, and submit nothing
  grey submit job.toml --wait --results results   wait, and fetch the results
  grey submit job.toml --dry-run                  say which stages would run, and why
  grey submit job.toml --until train -e SEED=2    run up to a stage, with another variable
  grey submit job.toml --from train --gpu 1       run from a stage on, with other resources
  grey job rerun j7                               run the failed tasks again
  envsubst '$DATE' <job.yaml | grey submit -      a task file from a pipe
  produce | grey submit -                         any number of tasks, one per line: {\"command\": [\"true\"]}

A task file:
  version = 2
  name = \"compress\"
  [defaults]
  cpu = \"500m\"
  timeout = \"10m\"
  [[task]]
  each = { files = \"photos/*\" }                   or range = \"1..100\", lines = \"names\", items = [...]
  command = [\"gzip\", \"{}\"]
  outputs = [\"{}.gz\"]

A flag about resources, time, the environment or the worker replaces that key in every task of the file.")]
#[command(group = clap::ArgGroup::new("with_results").args(["wait", "dry_run"]).multiple(true))]
pub struct SubmitArguments {
    /// Task file in TOML, YAML or JSON; or one task per line in a file named .ndjson or .jsonl. `-` reads either from
    /// standard input
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Tenant of the tasks [default: the task file's, the context's, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT", help_heading = "Job")]
    pub tenant: Option<String>,
    /// Idempotency key: repeating the command with the same key returns the same job
    #[arg(long, value_parser = units::key, help_heading = "Job")]
    pub key: Option<String>,
    /// Refuse the job if the tenant's quota has no room now for all of its tasks, or for `parallel` of them
    #[arg(long, help_heading = "Job")]
    within_quota: bool,
    /// Start the job only after this one has succeeded, such as j12; may be repeated. If it fails, the job is cancelled
    #[arg(long, value_name = "JOB", help_heading = "Job")]
    after: Vec<String>,
    /// Start the job only after this one has finished, with any result; may be repeated
    #[arg(long, value_name = "JOB", help_heading = "Job")]
    after_any: Vec<String>,
    /// Start the job only after this one has failed; may be repeated. If it succeeds, the job is cancelled
    #[arg(long, value_name = "JOB", help_heading = "Job")]
    after_failure: Vec<String>,
    /// Use cached results for all tasks that do not set `cache` themselves; `always` includes tasks with secrets,
    /// mounts or a network. `refresh` runs all cached tasks again, and replaces their results. `off` caches none
    #[arg(long, value_name = "always|refresh|off", num_args = 0..=1, require_equals = true, default_missing_value = "on", value_parser = ["on", "always", "refresh", "off"], hide_possible_values = true, help_heading = "Job")]
    cache: Option<String>,
    /// Check the file and print all problems, without submitting it; exits with 1 if there are any
    #[arg(long, conflicts_with_all = ["wait", "key"], help_heading = "Job")]
    check: bool,
    #[command(flatten)]
    stages: StageArguments,
    #[command(flatten)]
    changes: TaskArguments<SubmitFlags>,
    #[command(flatten)]
    reading: ReadingArguments,
    #[command(flatten)]
    setting: ProjectArguments,
    /// Submit nothing. List the files that would be sent or left out, and say which stages would run, and why
    #[arg(long, conflicts_with = "check", help_heading = FILES_SUBJECT)]
    dry_run: bool,
    /// Wait until the job finishes; exits with 0 when all of its tasks succeeded
    #[arg(long, help_heading = "Results")]
    pub wait: bool,
    /// Directory or s3:// prefix for the results. With a version 2 task file, each stage gets a directory with the
    /// output files of its successful tasks. With version 1, each task gets one with its stdout, stderr, output files,
    /// result and proof
    #[arg(long, value_name = "DIR", requires = "with_results", help_heading = "Results")]
    results: Option<PathBuf>,
    /// Write results as in version 2: as DIR/STAGE/FILE, fetching only what has changed, and removing outdated files
    #[arg(long, requires = "results", help_heading = "Results")]
    by_stage: bool,
    /// Write a JUnit report of the tasks to this file
    #[arg(long, value_name = "FILE", requires = "wait", help_heading = "Results")]
    junit: Option<PathBuf>,
}

/// Result for a valid file.
#[derive(Serialize)]
struct Checked<'a> {
    file: &'a Path,
    tasks: u64,
}

/// Result for a file that has no tasks, and allows that.
#[derive(Serialize)]
struct NoJob {
    job: Option<String>,
    tasks: u64,
}

/// The tasks of a submission.
enum Source {
    /// A task file with this name.
    File,
    PipedFile(PipedFile),
    /// One task per line.
    Lines(Box<dyn Read + Send>),
}

impl Source {
    fn of(file: &Path) -> Result<Source, Error> {
        if file == Path::new("-") {
            return Ok(match StandardInput::read()? {
                StandardInput::TaskFile(piped) => Source::PipedFile(piped),
                StandardInput::Lines(lines) => Source::Lines(lines),
            });
        }
        if stream::is_one(file) { stream::open(file).map(Source::Lines) } else { Ok(Source::File) }
    }
}

impl SubmitArguments {
    fn defaults(&self, output: &Output) -> Result<Option<ProjectDefaults>, Error> {
        self.setting.defaults(directory_of(&self.file), output)
    }

    fn overrides(&self) -> Result<Overrides, grey_inputs::Error> {
        let mut overrides = self.changes.0.overrides(directory_of(&self.file))?;
        overrides.cache.clone_from(&self.cache);
        overrides.stages = self.stages.range();
        Ok(overrides)
    }

    /// Reads the task file with the defaults of its project.
    fn prepare(
        &self,
        source: &Source,
        defaults: Option<&ProjectDefaults>,
        inputs: Inputs,
    ) -> Result<Prepared, grey_inputs::Error> {
        let overrides = self.overrides()?;
        let context = Context { defaults, overrides: Some(&overrides), ..Context::default() };
        match source {
            Source::PipedFile(piped) => grey_taskfile::read_piped(piped, inputs, context),
            _ => grey_taskfile::read_in(&self.file, inputs, context),
        }
    }
}

/// Checks a file without submitting it.
fn check(arguments: &SubmitArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let file = &arguments.file;
    let reading = Reading::default();
    let checked = Source::of(file).and_then(|source| match source {
        Source::Lines(lines) => output.during_blocking("checking the tasks", || stream::check(lines, file)),
        source => {
            let defaults = arguments.defaults(output)?;
            let inputs = reading.inputs(None, output).without_content();
            let prepared = output.during_blocking("reading the inputs", || {
                arguments.prepare(&source, defaults.as_ref(), inputs)
            })?;
            prepared.notes.iter().for_each(|note| output.notify(NoticeKind::DoubtfulJob, note));
            Environments::of(&prepared, &reading)?.describe(target, output)?;
            Ok(prepared.request.tasks.iter().map(|task| u64::from(task.tasks())).sum())
        }
    });
    let tasks = checked.map_err(|error| Error { exit_status: ANSWER_IS_NO, ..error })?;
    if output.is_for_programs() {
        output.must_not_be_names()?;
        output.result(&Checked { file, tasks }, String::new)?;
    } else {
        output.note(&format!("{}: valid, with {tasks} task(s)", file.display()));
    }
    Ok(0)
}

/// Ends the fetch of all jobs.
fn finish(results: Option<&Destination>, output: &Output) -> Result<(), Error> {
    results.map_or(Ok(()), |results| results.finish(Ok(()), output))
}

/// Refuses the options that only a single job can have.
fn check_stream_options(arguments: &SubmitArguments) -> Result<(), Error> {
    if !arguments.after.is_empty() || !arguments.after_any.is_empty() || !arguments.after_failure.is_empty() {
        let error = Error::usage("a stream of tasks cannot wait for jobs");
        return Err(error.hint("submit a task file"));
    }
    if arguments.dry_run {
        return Err(
            Error::usage("--dry-run needs a task file").hint("--check reads a stream without submitting it")
        );
    }
    if let Some(EnvFile::Named(_)) = arguments.reading.env_file() {
        return Err(Error::usage("--env-file needs a task file").hint("add \"secret_env\" to each line"));
    }
    if arguments.by_stage {
        return Err(
            Error::usage("--by-stage needs a task file").hint("leave it out for a directory per task")
        );
    }
    if arguments.cache.is_some() {
        return Err(Error::usage("--cache needs a task file").hint("add \"cache\": true to each line"));
    }
    if !arguments.overrides()?.is_empty() {
        let error = Error::usage("flags about stages and about the keys of tasks need a task file");
        return Err(error.hint("add the keys to each line"));
    }
    if arguments.junit.is_some() {
        let error = Error::usage("--junit needs a single job, and a stream of tasks can become several");
        return Err(error.hint("`grey job result JOB --junit FILE` writes the report of one job"));
    }
    if arguments.within_quota {
        let error =
            Error::usage("--within-quota needs a single job, and a stream of tasks can become several");
        return Err(error.hint("submit a task file"));
    }
    Ok(())
}

/// Reads a task file and the files that it names, and applies the flags. A preview has no digests.
fn read(
    arguments: &SubmitArguments,
    source: &Source,
    mode: Mode,
    target: &Target,
    output: &Output,
) -> Result<Ready, Error> {
    let defaults = arguments.defaults(output)?;
    let preparation = arguments.reading.preparation(arguments.results.as_deref(), mode, target)?;
    let ready = preparation.run(output, |inputs| arguments.prepare(source, defaults.as_ref(), inputs));
    let mut ready = ready.map_err(|error| match source {
        Source::File if !arguments.file.exists() => no_file(error, arguments),
        _ => error,
    })?;
    let request = &mut ready.prepared.request;
    request.tenant = arguments.tenant.clone().or(request.tenant.take());
    Ok(ready)
}

/// Submits a task file.
pub fn submit(arguments: &SubmitArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    if arguments.check {
        return check(arguments, target, output);
    }
    writable("--junit", arguments.junit.as_deref())?;
    let source = Source::of(&arguments.file)?;
    if let Source::Lines(lines) = source {
        check_stream_options(arguments)?;
        return stream(lines, arguments, target, output);
    }
    let results = arguments.results.as_deref().map(Destination::of).transpose()?;
    let mode = if arguments.dry_run { Mode::Preview } else { Mode::Submit };
    let mut ready = read(arguments, &source, mode, target, output)?;
    let prepared = &mut ready.prepared;
    prepared.notes.iter().for_each(|note| output.notify(NoticeKind::DoubtfulJob, note));
    let reading = arguments.reading.settings();
    if arguments.dry_run {
        Environments::of(prepared, &reading)?.describe(target, output)?;
        grey_client::data::describe(prepared, target, output)?;
        let with_digests = || {
            let ready = read(arguments, &source, Mode::DryRun, target, output)?;
            Submission::new(ready, &reading, results.as_ref(), Origin::Submit)
        };
        let stages = stages(&prepared.request, with_digests, &arguments.setting.build(), target, output)?;
        return dry_run::print_with_stages(&prepared.inputs, &stages, output);
    }
    prepared.request.within_quota |= arguments.within_quota;
    prepared.request.after.extend_from_slice(&arguments.after);
    prepared.request.after_any.extend_from_slice(&arguments.after_any);
    prepared.request.after_failure.extend_from_slice(&arguments.after_failure);
    if prepared.schedule.is_some() {
        output.note(
            "the job runs once; `grey schedule create NAME FILE` runs it as the file's `schedule` says",
        );
    }
    prepared.results_by_stage |= arguments.by_stage;
    let layout = prepared.results_by_stage.then_some(Layout::ByStage);
    let task_file = prepared.file.as_deref().map(key_of_task_file);
    let submission = Submission::new(ready, &reading, results.as_ref(), Origin::Submit)?;
    if submission.request.tasks.is_empty() {
        return nothing(arguments, submission.request, target, output);
    }
    block_on(async {
        let sent = submission.send(&arguments.setting.build(), target, output).await?;
        let created = sent.submit(arguments.key.as_deref(), arguments.wait).await?;
        let Sent { client, request, .. } = sent;
        let grows = request.tasks.iter().any(|task| task.items_from.is_some());
        let least = if grows { "at least " } else { "" };
        let text =
            format!("{}: {least}{} task(s) from {} on", created.job, created.tasks, created.first_task);
        if !arguments.wait {
            output.result(&created, || format!("{}\n", created.job))?;
            output.note(&text);
            output.note(&format!("next: grey job wait {}", created.job));
            return Ok(0);
        }
        output.note(&text);
        // The results of a job that continues would be those of a part.
        let Some(status) = wait(&client, &created.job, output).await? else {
            if let Some(results) = &results {
                let is_forgotten =
                    layout.is_some() && Remembered::of(&request.labels).layout == Layout::ByTask;
                let (job, layout) = (&created.job, if is_forgotten { " --by-stage" } else { "" });
                output.note(&format!(
                    "`grey job result {job} --results {results}{layout}` fetches its results later"
                ));
            }
            return Ok(INTERRUPTED);
        };
        let selection = &Selection::whole(&created.job);
        let fetch = Fetch { selection, state: None, layout, task_file, rehashes: reading.rehashes() };
        if save(&client, fetch, arguments.junit.as_deref(), results.as_ref(), output).await?.is_none() {
            return Ok(INTERRUPTED);
        }
        finish(results.as_ref(), output)?;
        if status != 0 {
            advise_job(&client, &created.job, &request.tasks, directory_of(&arguments.file), output).await;
            output.note(&format!("next: {}", next_step(&client, &created.job).await?));
        }
        Ok(status)
    })
}

/// Writes the report and the results of an ended job. `None` after an interrupt.
async fn save(
    client: &Client,
    fetch: Fetch<'_>,
    report: Option<&Path>,
    results: Option<&Destination>,
    output: &Output,
) -> Result<Option<()>, Error> {
    let selection = fetch.selection;
    let job = &selection.job;
    let saving = async {
        // The report comes first, so that CI has it even if object storage fails.
        if let Some(path) = report {
            output.during("writing the JUnit report", junit::write(client, selection, path)).await?;
        }
        let Some(results) = results else {
            warn_of_results(client, job, output).await;
            return Ok(());
        };
        let fetching = output.during("fetching the results", fetch.save(client, results, output, |_| {}));
        fetching.await.or_else(|error| results.finish(Err(with_way_to_results(error, job)), output))
    };
    // The wait has replaced the default action of the signal for good.
    let mut interrupts = interrupts()?;
    tokio::select! {
        saved = saving => saved.map(Some),
        _ = interrupts.recv() => {
            output.note(&format!("{job} has finished; `grey job result {job}` has its results"));
            Ok(None)
        }
    }
}

/// Advice for a missing file whose name looks like a command.
fn no_file(error: Error, arguments: &SubmitArguments) -> Error {
    match arguments.file.to_str().filter(|text| text.contains(' ')) {
        Some(line) => error.hint(format!("for one command: grey run -- {line}")),
        None => error,
    }
}

/// Ends a submission without tasks, as the file allows.
fn nothing(
    arguments: &SubmitArguments,
    request: JobRequest,
    target: &Target,
    output: &Output,
) -> Result<u8, Error> {
    if let Some(path) = &arguments.junit {
        junit::write_empty(path)?;
    }
    // A script passes the id on, and a `job` command without one would take the latest job.
    if output.must_not_be_names().is_err() || !(arguments.wait || output.is_for_programs()) {
        let task = TaskRequest {
            name: Some("no-tasks".to_owned()),
            executor: Some("noop".to_owned()),
            ..TaskRequest::default()
        };
        let tenant = request.tenant.or_else(|| target.tenant());
        let request = JobRequest { tasks: vec![task], tenant, ..request };
        let created = block_on(async {
            let client = connect(target, output).await?;
            let keyed = arguments.key.as_deref().map(|key| Keyed { key, fingerprint: None });
            submit_job(target, &client, &request, keyed.as_ref(), false, output).await
        })?;
        output.result(&created, || format!("{}\n", created.job))?;
        output.note(&format!("there are no tasks, so {} has only one that does nothing", created.job));
        return Ok(0);
    }
    if output.is_for_programs() {
        output.result(&NoJob { job: None, tasks: 0 }, String::new)?;
    }
    output.note("there are no tasks, so no job was submitted");
    Ok(0)
}

/// Submits a stream of tasks. With `--wait`, waits for its jobs.
fn stream(
    lines: Box<dyn Read + Send>,
    arguments: &SubmitArguments,
    target: &Target,
    output: &Output,
) -> Result<u8, Error> {
    if arguments.defaults(output)?.is_some_and(|defaults| defaults.has_file()) {
        output.note(&format!("a stream of tasks sends no files, so {DEFAULTS_FILE} does not apply to it"));
    }
    block_on(async {
        let results = arguments.results.as_deref().map(Destination::of).transpose()?;
        if let Some(results) = &results {
            results.check().await?;
        }
        let client = connect(target, output).await?;
        let settings = StreamSettings {
            file: &arguments.file,
            tenant: arguments.tenant.clone().or_else(|| target.tenant()),
            key: arguments.key.clone(),
            waits: arguments.wait,
        };
        // With `--wait`, the jobs are printed after they have finished.
        let print = |job: &StreamedJob| {
            if arguments.wait { Ok(()) } else { output.item(job, || format!("{}\n", job.job)) }
        };
        let Some(jobs) = stream::send(lines, &client, settings, output, print).await? else {
            return Ok(INTERRUPTED);
        };
        if !arguments.wait {
            return Ok(0);
        }
        let mut worst = 0;
        for job in &jobs {
            let Some(status) = wait_for_one_of_many(&client, job, output).await? else {
                return Ok(INTERRUPTED);
            };
            worst = worst.max(status);
            let selection = &Selection::whole(job);
            let fetch = Fetch { selection, state: None, layout: None, task_file: None, rehashes: false };
            if save(&client, fetch, None, results.as_ref(), output).await?.is_none() {
                return Ok(INTERRUPTED);
            }
        }
        finish(results.as_ref(), output).map(|()| worst)
    })
}
