//! `grey job`: tasks that were submitted together.

mod compare;
mod publish;
mod queue;
mod rerun;
mod waiting;

use std::path::PathBuf;

use grey_api::{Client, JobStatus, calls};
use grey_client::connection::job_filters::JobFilters;
use grey_client::connection::names::{Names, Purpose, Selection};
use grey_client::connection::routes::segment;
use grey_client::connection::session::{Target, connect};
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::{ANSWER_IS_NO, Error};
use grey_client::files::commit::commit_line;
use grey_client::files::local_inputs::Reading;
use grey_client::results::bundle::{save_bundle, tasks_of_job};
use grey_client::results::cache::hits;
use grey_client::results::destination::Destination;
use grey_client::results::fetch::Fetch;
use grey_client::results::job_results::save_proofs;
use grey_client::results::junit;
use grey_client::results::layout::Layout;
use grey_client::results::missing::Missing;
use grey_client::results::task_results::every_task;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter, harmless, units};

pub use self::waiting::{destination, wait, wait_and_fetch, wait_for_one_of_many};
use super::events;
use super::listing::TaskPrinter;
use super::task::{cancel, change_timeout};
use super::verification::verdicts::{self, VerdictsArguments};
use crate::cli::output::jobs::{jobs_table, note_stopping};
use crate::cli::output::logs::Route;
use crate::cli::output::result_table::print_csv;
use crate::cli::output::{Output, logs, paging};

/// Subcommands of `grey job`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum JobCommand {
    /// Show a job and the state of its tasks
    #[command(alias = "show")]
    Status {
        /// The job, such as j17 or its name, or some of its tasks as JOB/STAGE [default: your latest job]
        job: Option<String>,
    },
    /// List jobs, newest first
    List(ListArguments),
    /// Show who runs and waits for which resources, in all tenants if the queue is public
    Queue,
    /// Print what the tasks of a job wrote to stdout and stderr, one task after another
    Logs {
        /// The job, such as j17 or its name, or some of its tasks as JOB/STAGE [default: your latest job]
        job: Option<String>,
        /// Print only their stderr, on stdout
        #[arg(long)]
        stderr: bool,
        /// Wait for each task, and print its output as it is written
        #[arg(long, short)]
        follow: bool,
        /// Begin with the last lines of each task
        #[arg(long, short = 'n', value_name = "LINES")]
        tail: Option<u64>,
    },
    /// Show the results of a job's tasks
    Result(ResultArguments),
    /// Compare runs in one table: their commits, the parameters in which they differ, and their metrics
    Compare(compare::CompareArguments),
    /// Write a directory with the results and proofs of a job, which a reader checks with `grey verify`
    Publish(publish::PublishArguments),
    /// Compare the resources that a job has requested with those that it has used, and suggest a request
    Usage {
        /// The job [default: your latest job]
        job: Option<String>,
    },
    /// Print the events of a job's tasks until it finishes
    Events {
        /// The job [default: your latest job]
        job: Option<String>,
    },
    /// Write the signed proofs of a job's tasks
    Proof {
        /// The job [default: your latest job]
        job: Option<String>,
        /// Directory or s3:// prefix for the proofs, one file per task
        #[arg(long, value_name = "DIR", required_unless_present = "bundle", conflicts_with = "bundle")]
        out: Option<PathBuf>,
        /// One file for `grey verify`, with all proofs and the digests of the tasks' inputs
        #[arg(long, value_name = "FILE")]
        bundle: Option<PathBuf>,
        /// Include commands and environment variables in the bundle
        #[arg(long, requires = "bundle")]
        commands: bool,
    },
    /// Wait until a job finishes; exits with 0 when all of its tasks succeeded
    Wait {
        /// The job [default: your latest job]
        job: Option<String>,
        /// Directory or s3:// prefix for the results, as with `grey job result`
        #[arg(long, value_name = "DIR")]
        results: Option<PathBuf>,
    },
    /// Count the verdicts of re-executions, and list contradicted results; exits with 1 if there is one, and with 3 if
    /// verdicts are missing or inconclusive
    Verdicts(VerdictsArguments),
    /// Run failed and cancelled tasks again, as a new job with the same inputs
    Rerun(Box<rerun::RerunArguments>),
    /// Delete the logs, output files and inputs of finished jobs. Their records, hashes and proofs remain
    #[command(after_help = "An input stays on the servers while another job uses it.")]
    Delete {
        /// The jobs
        #[arg(required = true)]
        jobs: Vec<String>,
    },
    /// Cancel the remaining tasks of jobs; exits with 1 if there are none
    Cancel {
        /// The jobs
        #[arg(required = true, value_name = "JOB")]
        jobs: Vec<String>,
    },
    /// Change the timeout of a job's unfinished tasks, including running ones
    Timeout {
        /// The job
        job: String,
        /// Maximum run time of an attempt from its start, such as 2h
        #[arg(value_parser = units::duration_ms, value_name = "TIME")]
        time: u64,
    },
}

/// Arguments of `grey job result`.
#[derive(clap::Args, Default)]
pub struct ResultArguments {
    /// The job, such as j17 or its name, or some of its tasks as JOB/STAGE [default: your latest job]
    job: Option<String>,
    /// Show only tasks in this state
    #[arg(long, value_parser = units::state)]
    state: Option<String>,
    /// Write a JUnit report of all tasks to this file
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Directory or s3:// prefix for the results. A pipeline, an array and `grey map` keep their layout; other jobs get
    /// that of --by-task
    #[arg(long, value_name = "DIR")]
    results: Option<PathBuf>,
    /// Write only output files, as DIR/STAGE/FILE, and fetch only what has changed. JOB/STAGE implies this
    #[arg(long, requires = "results")]
    by_stage: bool,
    /// Write a directory for each task, with its logs, output files, result and proof
    #[arg(long, requires = "results", conflicts_with = "by_stage")]
    by_task: bool,
    /// Print one table in CSV, with each task's item, outcome and short output
    #[arg(long, conflicts_with = "results")]
    csv: bool,
}

/// Arguments of `grey job list`. All filters must match.
#[derive(clap::Args)]
pub struct ListArguments {
    #[command(flatten)]
    filters: FilterArguments,
    /// Maximum number of jobs; 0 for all [default: 20 in a table, else all]
    #[arg(long, help_heading = "Pages")]
    limit: Option<u64>,
}

#[derive(clap::Args)]
struct FilterArguments {
    /// Only jobs of this name
    #[arg(long, help_heading = "Filters")]
    name: Option<String>,
    /// Only jobs whose id, name (or else command), submitter or labels contain this text
    #[arg(long, value_name = "TEXT", help_heading = "Filters")]
    search: Option<String>,
    /// Only jobs in this state: active, completed, failed or cancelled
    #[arg(long, value_parser = units::state, help_heading = "Filters")]
    state: Option<String>,
    /// Only jobs with this label, such as team=a, or team for any value; may be repeated
    #[arg(long = "label", value_name = "KEY[=VALUE]", help_heading = "Filters")]
    labels: Vec<String>,
    /// Only jobs of this tenant
    #[arg(long, short, help_heading = "Filters")]
    tenant: Option<String>,
    /// Only jobs that this schedule has submitted
    #[arg(long, value_name = "NAME", help_heading = "Filters")]
    schedule: Option<String>,
    /// Only jobs before this one
    #[arg(long, help_heading = "Pages")]
    before: Option<String>,
}

impl FilterArguments {
    fn filters(&self) -> Result<JobFilters, Error> {
        self.before.as_deref().map(segment).transpose()?;
        let schedule = self.schedule.as_ref().map(|name| format!("schedule={name}"));
        Ok(JobFilters {
            name: self.name.clone(),
            search: self.search.clone(),
            state: self.state.clone(),
            labels: schedule.into_iter().chain(self.labels.clone()).collect(),
            tenant: self.tenant.clone(),
            before: self.before.clone(),
        })
    }
}

/// Explains a job that makes progress while none of its tasks runs.
fn only_assigned(assigned: u64, running: u64) -> Option<String> {
    (assigned > 0 && running == 0).then(|| {
        format!(
            "{assigned} waiting task(s) are on workers: they are fetching their inputs, or finish too quickly to count as running"
        )
    })
}

/// A line for each kind of work that the submitter has counted.
fn tally_lines(job: &JobStatus) -> String {
    let Some(tally) = &job.tally else { return String::new() };
    let parts = tally.parts.iter().map(|part| {
        format!("{}: {} {}(s) completed, {} failed", part.name, part.completed, tally.unit, part.failed)
    });
    let spare =
        (job.spare_tasks() > 0).then(|| format!("{} spare task(s) were not needed", job.spare_tasks()));
    parts.chain(spare).map(|line| harmless(&line) + "\n").collect()
}

/// The delivery of a job's webhook, as a line; empty without one.
fn webhook(status: &JobStatus) -> String {
    let Some(webhook) = &status.webhook else { return String::new() };
    let state = match webhook.state.as_str() {
        "waiting" => "sent when the job has ended",
        "pending" if webhook.failures == 0 => "being sent",
        "pending" => "not delivered so far, and sent again",
        "failed" => "not delivered, and not sent again",
        "unknown" => "the cluster does not store the outcome",
        other => other,
    };
    let failures = match &webhook.error {
        Some(error) => format!("; {} request(s) failed, the last one: {}", webhook.failures, harmless(error)),
        None => String::new(),
    };
    format!("webhook to {}: {state}{failures}\n", harmless(&webhook.host))
}

/// The job that a subcommand is about; it has no id if the subcommand is about several.
async fn subject(command: &JobCommand, names: Names<'_>) -> Result<Selection, Error> {
    let (name, purpose) = match command {
        JobCommand::List(_)
        | JobCommand::Compare(_)
        | JobCommand::Queue
        | JobCommand::Delete { .. }
        | JobCommand::Cancel { .. } => {
            return Ok(Selection::whole(""));
        }
        JobCommand::Status { job }
        | JobCommand::Logs { job, .. }
        | JobCommand::Result(ResultArguments { job, .. }) => {
            return names.selection(job.as_deref(), Purpose::Read).await;
        }
        JobCommand::Usage { job }
        | JobCommand::Events { job }
        | JobCommand::Verdicts(VerdictsArguments { job, .. })
        | JobCommand::Proof { job, .. }
        | JobCommand::Wait { job, .. } => (job.as_ref(), Purpose::Read),
        JobCommand::Rerun(arguments) => (Some(&arguments.job), Purpose::Continue),
        JobCommand::Publish(arguments) => (arguments.job.as_ref(), Purpose::Read),
        JobCommand::Timeout { job, .. } => (Some(job), Purpose::Change),
    };
    Ok(Selection::whole(&names.job(name.map(String::as_str), purpose).await?))
}

/// Runs a subcommand of `grey job`.
pub fn job(command: &JobCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = connect(target, output).await?;
        let names = Names { client: &client, target, reporter: output };
        let selection = &subject(command, names).await?;
        let job = selection.job.as_str();
        match command {
            JobCommand::Status { .. } if !selection.is_whole() => {
                result(&client, selection, &ResultArguments::default(), output).await.map(|_| 0)
            }
            JobCommand::Status { .. } => show(&client, job, output).await,
            JobCommand::Queue => queue::show(&client, output).await,
            JobCommand::List(arguments) => {
                let jobs = arguments.filters.filters()?.request();
                let next =
                    paging::print(&client, jobs, output.row_limit(arguments.limit, 20), output).await?;
                if let Some(next) = next {
                    output.note(&format!("there are more: add --before {next}, or --limit 0 for all"));
                }
                Ok(0)
            }
            JobCommand::Logs { stderr, follow, tail, .. } => {
                let routes = &Route::of(*stderr, *tail);
                if *follow {
                    return logs::follow_selection(&client, selection, routes, output).await;
                }
                tokio::select! {
                    printed = logs::print_selection(&client, selection, routes, output) => printed.map(|()| 0),
                    () = output.until_closed() => Ok(0),
                }
            }
            JobCommand::Usage { .. } => super::job_usage::usage(&client, job, output).await,
            JobCommand::Verdicts(arguments) => {
                verdicts::of_job(&client, job, arguments, output).await.map_err(verdicts::as_refusal)
            }
            JobCommand::Events { .. } => events::of_job(&client, job, output).await,
            JobCommand::Result(arguments) => result(&client, selection, arguments, output).await,
            JobCommand::Proof { bundle: Some(path), commands, .. } => {
                let tasks = tasks_of_job(&client, job, output).await?;
                save_bundle(&client, tasks, (path, *commands), output).await.map(|()| 0)
            }
            JobCommand::Proof { out, .. } => {
                proofs(&client, job, &out.clone().unwrap_or_default(), output).await
            }
            JobCommand::Wait { results, .. } => {
                let results = destination(results.as_deref()).await?;
                // `wait` retries, which would hide a wrong address. The local cluster has answered `connect`.
                if matches!(target, Target::Remote(_)) {
                    client.call(calls::get_job(job)).await?;
                }
                wait_and_fetch(&client, job, results.as_ref(), output).await
            }
            JobCommand::Rerun(arguments) => rerun::rerun(arguments, job, &client, target, output).await,
            JobCommand::Compare(arguments) => compare::compare(arguments, names, output).await,
            JobCommand::Publish(arguments) => publish::publish(arguments, job, &client, output).await,
            JobCommand::Delete { jobs } => {
                for job in &names.jobs(jobs, Purpose::Delete).await? {
                    let deleted = client.call(calls::delete_job_content(job)).await?;
                    output.item(&deleted, || {
                        let size = units::shown_size(deleted.deleted_bytes);
                        format!("deleted the content of {} (charged: {size})\n", deleted.job)
                    })?;
                }
                Ok(0)
            }
            JobCommand::Cancel { jobs } => {
                cancel(&client, calls::cancel_job, &names.jobs(jobs, Purpose::Change).await?, output).await
            }
            JobCommand::Timeout { time, .. } => {
                change_timeout(&client, calls::set_job_timeout, job, *time, output).await
            }
        }
    })
}

async fn show(client: &Client, job: &str, output: &Output) -> Result<u8, Error> {
    let status = client.call(calls::get_job(job)).await?;
    output.result(&status, || {
        let table = jobs_table(core::slice::from_ref(&status), output);
        let deleted =
            if status.content_deleted { "its logs, output files and inputs are deleted\n" } else { "" };
        table
            + &hits(&status).map(|hits| hits + "\n").unwrap_or_default()
            + &tally_lines(&status)
            + &status
                .user
                .as_ref()
                .map(|user| format!("runs as {}\n", harmless(&user.to_string())))
                .unwrap_or_default()
            + deleted
            + &commit_line(&status.labels)
            + &grey_client::data::data_line(&status.labels)
            + &verdicts::line(&status)
            + &webhook(&status)
    })?;
    verdicts::warn_of_job(client, &status, output).await;
    note_stopping(core::slice::from_ref(&status), output);
    if let Some(note) = only_assigned(status.counts.assigned, status.counts.running) {
        output.note(&note);
    }
    Ok(0)
}

async fn result(
    client: &Client,
    selection: &Selection,
    arguments: &ResultArguments,
    output: &Output,
) -> Result<u8, Error> {
    let ResultArguments { job: _, state, junit, results, by_stage, by_task, csv } = arguments;
    let job = selection.job.as_str();
    let results = destination(results.as_deref()).await?;
    let status = selection.status(client).await;
    let least = match &status {
        Some(status) => verdicts::warn_of_job(client, status, output).await,
        None => 0,
    };
    if let Some(path) = junit {
        // The report may lie among the results.
        if let Some(directory) = &results.as_ref().and_then(Destination::directory) {
            client.call(calls::get_job(job)).await?;
            std::fs::create_dir_all(directory)
                .map_err(|error| Error::io("write", directory.display(), &error))?;
        }
        junit::write(client, selection, path).await?;
    }
    let state = state.as_ref().map(|state| segment(state)).transpose()?;
    if *csv {
        print_csv(client, selection, state, output).await?;
        if status.is_some_and(|status| status.content_deleted) {
            output.notify(
                NoticeKind::ResultIncomplete,
                &format!("the output of {job} is deleted, so the table lacks it"),
            );
            return Ok(ANSWER_IS_NO);
        }
        return Ok(least);
    }
    let mut tasks = TaskPrinter::new(output);
    let missing = Missing::default();
    if let Some(results) = &results {
        results.note_earlier_job(client, selection).await;
        // The default action of a signal would leave a part of a file.
        let mut stops = StopSignals::watch_for_cleanup()?;
        let layout = by_stage.then_some(Layout::ByStage).or(by_task.then_some(Layout::ByTask));
        let fetch =
            Fetch { selection, state, layout, task_file: None, rehashes: Reading::default().rehashes() };
        let saving = fetch.save(client, results, output, |task| tasks.add([task.clone()]));
        tokio::select! {
            saved = saving => missing.tolerate(results.finish(saved, output))?,
            () = stops.recv() => return Ok(stops.exit_status),
        }
    } else {
        let listing = every_task(client, selection, state, async |task| {
            tasks.add(selection.has(&task).then_some(task));
            Ok(())
        });
        missing.tolerate(listing.await)?;
    }
    let finished = missing.finish();
    // Without tasks, the record of the job itself has expired.
    if finished.is_ok() || !tasks.is_empty() {
        tasks.finish()?;
    }
    finished.map(|()| least)
}

async fn proofs(
    client: &Client,
    job: &str,
    directory: &std::path::Path,
    output: &Output,
) -> Result<u8, Error> {
    let to = Destination::of(directory)?;
    to.check().await?;
    to.create(std::path::Path::new(""))?;
    let selection = Selection::whole(job).with_reruns(client).await?;
    let written = save_proofs(client, &selection, &to, output).await?;
    Ok(if written == 0 { ANSWER_IS_NO } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_explains_assigned_tasks_only_while_none_runs() {
        assert!(only_assigned(29, 0).unwrap().starts_with("29 waiting task(s) are on workers"));
        assert_eq!([only_assigned(29, 1), only_assigned(0, 0)], [None, None]);
    }
}
