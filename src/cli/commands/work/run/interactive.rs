//! `grey shell` and `grey run -it`: a task whose program has a terminal.

use std::io::{self, IsTerminal};
use std::time::Duration;

use grey_api::{Client, RetriesRequest, TaskRequest, TaskStatus, calls};
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::Error;
use grey_client::waiting::task::{OnSignal, wait};
use grey_client::{NoticeKind, Reporter, units};
use grey_terminal::{ARGUMENT, LINGER_VARIABLE};

use crate::cli::commands::work::inside::terminal::{Keyboard, Parting, RemoteTerminal};
use crate::cli::output::Output;

/// A working day. The default of a tenant is meant for tasks that nobody watches.
const DEFAULT_TIMEOUT_MS: u64 = 8 * 60 * 60 * 1_000;
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

pub fn must_have_terminal() -> Result<(), Error> {
    if io::stdin().is_terminal() {
        return Ok(());
    }
    Err(Error::usage("an interactive task needs a terminal as standard input")
        .hint("`grey run COMMAND` without -it passes on a file or a pipe"))
}

/// Gives a task the settings of a session, and refuses those that rule one out.
pub fn adapt(task: &mut TaskRequest, linger_ms: Option<u64>) -> Result<(), Error> {
    let obstacles = [
        (task.stdin.is_some(), "--stdin"),
        (task.gang.is_some(), "--gang"),
        (task.enter == Some(false), "--enter=false"),
        (task.verify.is_some(), "--verify"),
        (task.executor.as_deref() == Some("noop"), "--executor noop"),
        (
            task.command.first().is_some_and(|program| program == "@entrypoint"),
            "@entrypoint; name the program",
        ),
    ];
    let found: Vec<&str> =
        obstacles.into_iter().filter_map(|(is_there, name)| is_there.then_some(name)).collect();
    if !found.is_empty() {
        return Err(Error::usage(format!("an interactive task cannot have {}", found.join(" or "))));
    }
    // A project's defaults may ask for these. Another attempt would only show a new prompt, without the files.
    (task.cache, task.retries) = (None, Some(RetriesRequest { failure: 0, infrastructure: 0 }));
    (task.channel, task.keep_on_cancel) = (true, true);
    task.cap_time(DEFAULT_TIMEOUT_MS);
    task.env.extend(linger_ms.map(|linger_ms| (LINGER_VARIABLE.to_owned(), linger_ms.to_string())));
    if task.command.is_empty() {
        task.name.get_or_insert_with(|| "shell".to_owned());
    }
    Ok(())
}

/// Puts the holder of the terminal before the program.
pub fn wrap(command: &mut Vec<String>) {
    command.splice(..0, [TaskRequest::OWN_BINARY, ARGUMENT].map(str::to_owned));
}

pub fn is_wrapped(command: &[String]) -> bool {
    matches!(command, [program, argument, ..] if program == TaskRequest::OWN_BINARY && argument == ARGUMENT)
}

/// Connects this terminal to the task, again after each loss, until the task has finished. `None` if it goes on.
pub async fn follow_terminal(
    client: &Client,
    task: &str,
    stops: &mut StopSignals,
    mut on_signal: OnSignal,
    output: &Output,
) -> Result<Option<TaskStatus>, Error> {
    let (mut keyboard, mut attempt) = (Keyboard::default(), None);
    loop {
        let connected = tokio::select! {
            status = wait(client, task, stops, on_signal, output) => return status,
            connected = RemoteTerminal::connect(client, task) => connected,
        };
        let (terminal, status) = match connected {
            // Nobody has worked in it yet, and it would hold its resources for nothing.
            Err(error) if on_signal == OnSignal::Cancel => {
                client.call(calls::cancel_task(task)).await?;
                return Err(Error {
                    message: format!("{}; the task is cancelled", error.message),
                    tells_fate: true,
                    ..error
                });
            }
            connected => connected?,
        };
        greet(&status, attempt.replace(status.attempt), output);
        // From here on, a Ctrl-C that was meant for the program must not cancel the session.
        on_signal = OnSignal::Detach;
        let parting = tokio::select! {
            parting = terminal.converse(&mut keyboard, output) => parting?,
            () = stops.recv() => return Ok(None),
        };
        match parting {
            Parting::Exited => return wait(client, task, stops, on_signal, output).await,
            Parting::Lost => {
                output.notify(NoticeKind::Failure, &format!("the terminal of {task} is disconnected"))
            }
            Parting::Left(reason) => {
                output.notify(NoticeKind::Failure, &reason);
                return Ok(None);
            }
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

fn greet(status: &TaskStatus, earlier_attempt: Option<u32>, output: &Output) {
    output.progress("");
    if earlier_attempt.unwrap_or(1) != status.attempt {
        output.notify(
            NoticeKind::TaskDisturbed,
            &format!("{} has started again, without the work of its earlier attempt", status.id),
        );
    }
    let timeout = status
        .resources
        .as_ref()
        .map(|asked| format!(", whose timeout is {}", units::shown_span(asked.timeout_ms)));
    output.note(&format!("connected to {}{}", status.id, timeout.unwrap_or_default()));
}
