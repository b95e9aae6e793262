//! `grey attach`: follows a task that an earlier command has submitted.

use std::path::{Path, PathBuf};

use grey_api::{Client, JobStatus, calls};
use grey_client::Reporter;
use grey_client::connection::names::{Names, Purpose, Selection, kind_of_id};
use grey_client::connection::session::{Target, connect};
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::Error;
use grey_client::inside::forwarding::Forwarding;
use grey_client::inside::ports::Mapping;
use grey_client::results::destination::Destination;
use grey_client::results::layout::{Layout, Remembered};
use grey_client::run::record::Record;
use grey_client::waiting::task::OnSignal;

use super::following::{Following, block_on_run};
use super::interactive::{is_wrapped, must_have_terminal};
use crate::cli::commands::work::inside::port::mapping;
use crate::cli::commands::work::job::{destination, wait_and_fetch};
use crate::cli::output::Output;
use crate::cli::output::logs::{Route, follow_selection};

/// Arguments of `grey attach`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey run --detach python train.py
  grey attach
  grey attach t42 --port 6006

It prints the output from its start, or returns to the terminal of `grey shell`. On the machine where you started
the task, it also fetches the files and the proof that you asked for. It exits with the task's status.
For a job of several tasks, it prints their output one after another, and fetches as `grey job result` does.
Ctrl-C leaves the task running.")]
pub struct AttachArguments {
    /// The task or the job, such as t42, j17 or its name [default: your latest job]
    task: Option<String>,
    /// Forward a local port to the task; may be repeated [default: those given to `grey run`]
    #[arg(long, short, value_parser = mapping, value_name = "[LOCAL:]PORT")]
    port: Vec<Mapping>,
    /// Directory or s3:// prefix for the output files [default: the one given to `grey run`]
    #[arg(long, value_name = "DIR")]
    results: Option<PathBuf>,
}

enum Subject {
    Task(String),
    /// One with several tasks, or with a layout for its results.
    Job(Box<JobStatus>),
}

async fn subject(names: Names<'_>, name: Option<&str>) -> Result<Subject, Error> {
    if let Some(task) = name.filter(|name| kind_of_id(name) == Some("task")) {
        return Ok(Subject::Task(task.to_owned()));
    }
    let mut selection = names.selection(name, Purpose::Continue).await?;
    if !selection.is_whole() {
        return selection.only_task(names.client, name).await.map(Subject::Task);
    }
    let job = names.client.call(calls::get_job(&selection.job)).await?;
    let is_plain = job.tasks == 1 && Remembered::of(&job.labels).layout == Layout::ByTask;
    Ok(if is_plain { Subject::Task(job.first_task) } else { Subject::Job(Box::new(job)) })
}

async fn attach_job(
    client: &Client,
    job: &JobStatus,
    named: Option<&Path>,
    output: &Output,
) -> Result<u8, Error> {
    let id = &job.id;
    // A sweep has recorded its directory.
    let record = if named.is_none() { Record::of(client, id, &job.first_task).await.ok() } else { None };
    let results = match &record {
        Some(record) => record.read()?.results,
        None => destination(named).await?,
    };
    if results.is_none() {
        output.note(&format!("the files of {id} stay on the cluster, unless --results names a directory"));
    }
    let selection = Selection::whole(id).with_reruns(client).await?;
    let exit_status = match follow_selection(client, &selection, &Route::of_results(), output).await? {
        0 => wait_and_fetch(client, id, results.as_ref(), output).await?,
        interrupted => interrupted,
    };
    if exit_status == 0
        && let Some(record) = record
    {
        record.remove();
    }
    Ok(exit_status)
}

pub fn attach(arguments: &AttachArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on_run(async {
        let client = &connect(target, output).await?;
        let names = Names { client, target, reporter: output };
        let task = match subject(names, arguments.task.as_deref()).await? {
            Subject::Task(task) => task,
            Subject::Job(job) => return attach_job(client, &job, arguments.results.as_deref(), output).await,
        };
        let status = client.call(calls::get_task(&task)).await?;
        let has_terminal = is_wrapped(&status.command) && !status.ended();
        if has_terminal {
            must_have_terminal()
                .map_err(|error| error.hint(format!("`grey cancel {task}` stops it, and keeps its files")))?;
        }
        let mut record = Record::of(client, &status.job, &task).await.ok();
        let mut wishes = record.as_ref().map(Record::read).transpose()?.unwrap_or_default();
        let recorded = wishes.results.as_ref().and_then(Destination::directory);
        if let Some(path) = &arguments.results
            && (recorded.is_none() || path.canonicalize().ok() != recorded)
        {
            let results = Destination::of(path)?;
            results.check().await?;
            results.note_earlier_job(client, &Selection::whole(&status.job)).await;
            // The record stays, because its directory still lacks the files.
            (wishes.results, record) = (Some(results), None);
        }
        let ports = match &arguments.port[..] {
            _ if status.ended() => Forwarding::default(),
            [] => Forwarding::bind(&wishes.view.ports).await?,
            ports => Forwarding::bind(ports).await?,
        };
        let following = Following {
            client,
            task: &task,
            asked: None,
            input: None,
            has_terminal,
            on_signal: OnSignal::Detach,
            wishes: &wishes,
            record,
            output,
        };
        following.until_end(ports, StopSignals::watch()?).await
    })
}
