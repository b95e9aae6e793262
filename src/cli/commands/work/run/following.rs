//! Follows a task from its submission, or from a later moment, until its results are here.

use std::time::Duration;

use futures_util::FutureExt;
use grey_api::{Client, TaskRequest};
use grey_client::Reporter;
use grey_client::connection::retry::has_ended;
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::{Error, INTERRUPTED};
use grey_client::results::landing::CONFLICT;
use grey_client::system::runtime;

use super::ending::end;
use super::interactive::follow_terminal;
use super::record::{Record, Wishes};
use super::waiting::{OnSignal, follow_until_end, wait};
use crate::cli::commands::work::inside::forwarding::Forwarding;
use crate::cli::output::Output;
use crate::cli::output::live_output::LiveOutput;

/// Runs a command that follows a task.
pub fn block_on_run(work: impl Future<Output = Result<u8, Error>>) -> Result<u8, Error> {
    let runtime = runtime()?;
    let ran = runtime.block_on(work.boxed_local());
    // A write to a stalled reader may be left.
    runtime.shutdown_background();
    ran
}

pub struct Following<'a> {
    pub client: &'a Client,
    pub task: &'a str,
    /// The request, if this command has submitted it.
    pub asked: Option<&'a TaskRequest>,
    pub has_terminal: bool,
    pub wishes: &'a Wishes,
    pub record: Option<Record>,
    pub output: &'a Output,
}

impl Following<'_> {
    /// Returns the exit status of the command.
    pub async fn until_end(self, ports: Forwarding, mut stops: StopSignals) -> Result<u8, Error> {
        let Following { client, task, asked, has_terminal, wishes, record, output } = self;
        let on_signal = if asked.is_some() { OnSignal::Cancel } else { OnSignal::Detach };
        let mut live = LiveOutput::new(client, task, wishes.view.resumes, output);
        ports.announce(task, output);
        let ended = async {
            if has_terminal {
                follow_terminal(client, task, &mut stops, on_signal, output).await
            } else if wishes.view.is_buffered {
                wait(client, task, &mut stops, on_signal, output).await
            } else {
                let grace = Duration::from_millis(wishes.view.stop_grace_ms);
                follow_until_end(client, task, &mut stops, on_signal, &mut live, grace, output).await
            }
        };
        let status = tokio::select! {
            status = ended => status,
            never = ports.serve(client, task, has_terminal, output) => never,
        };
        let explain =
            |error| if has_ended(client) { cluster_stopped(error, task) } else { still_running(error, task) };
        let Some(status) = status.map_err(explain)? else {
            output.note(&format!(
                "detached; `grey task wait {task}` waits for the task, and `grey attach {task}` follows it again"
            ));
            return Ok(INTERRUPTED);
        };
        // An error from here on would make the user run the command a second time.
        client.outlast_restarts();
        let finished = tokio::select! {
            finished = end(client, &status, wishes, asked, &mut live, output) => finished,
            () = stops.recv() => {
                output.note(&format!("the task has finished; `grey job result {}` has its results", status.job));
                return Ok(INTERRUPTED);
            }
        };
        if finished.as_ref().err().is_none_or(|error| error.code == Some(CONFLICT)) {
            record.iter().for_each(Record::remove);
        }
        finished.map_err(|error| if has_ended(client) { cluster_stopped(error, task) } else { error })
    }
}

fn cluster_stopped(error: Error, task: &str) -> Error {
    Error { message: format!("the local cluster stopped: {}", error.message), ..error }.hint(format!(
        "{task} is not lost; `grey attach {task}` starts the cluster again, follows the task and fetches its files"
    ))
}

/// Adds to an error that the task goes on, so that the user does not start it again.
fn still_running(error: Error, task: &str) -> Error {
    let continues = format!(
        "{task} continues: `grey task wait {task}` waits for it, and `grey attach {task}` also fetches its files"
    );
    match &error.hint {
        _ if error.tells_fate => error,
        Some(hint) => Error { hint: Some(format!("{hint}; {continues}")), ..error },
        None => error.hint(continues),
    }
}
