//! `grey attach`: follows a task that an earlier command has submitted.

use std::path::PathBuf;

use grey_api::calls;
use grey_client::connection::names::{Names, Purpose};
use grey_client::connection::session::{Target, connect};
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::Error;
use grey_client::inside::forwarding::Forwarding;
use grey_client::inside::ports::Mapping;
use grey_client::results::destination::Destination;
use grey_client::run::record::Record;
use grey_client::waiting::task::OnSignal;

use super::following::{Following, block_on_run};
use super::interactive::{is_wrapped, must_have_terminal};
use crate::cli::commands::work::inside::port::mapping;
use crate::cli::output::Output;

/// Arguments of `grey attach`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey run --detach python train.py
  grey attach
  grey attach t42 --port 6006

It prints the output from its start, or returns to the terminal of `grey shell`. On the machine where you started
the task, it also fetches the files and the proof that you asked for. It exits with the task's status.
Ctrl-C leaves the task running.")]
pub struct AttachArguments {
    /// The task, such as t42 or the name of its job [default: the only task of your latest job]
    task: Option<String>,
    /// Forward a local port to the task; may be repeated [default: those given to `grey run`]
    #[arg(long, short, value_parser = mapping, value_name = "[LOCAL:]PORT")]
    port: Vec<Mapping>,
    /// Directory or s3:// prefix for the output files [default: the one given to `grey run`]
    #[arg(long, value_name = "DIR")]
    results: Option<PathBuf>,
}

pub fn attach(arguments: &AttachArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on_run(async {
        let client = &connect(target, output).await?;
        let task = Names { client, target, reporter: output }
            .task(arguments.task.as_deref(), Purpose::Continue)
            .await?;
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
            results.note_earlier_job(client, &status.job).await;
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
