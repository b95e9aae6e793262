//! Runs `@inspect`, the program that a worker provides inside of every task.

use std::time::{Duration, Instant};

use bytes::Bytes;
use grey_api::{
    Client, ErrorCode, ExecEnd, ExecFrame, ExecFrames, ExecRequest, ExecTerminal, TaskStatus, calls,
};

use super::stream::{broken, open};
use crate::error::{Error, RUN_FAILED, UNREACHABLE};
use crate::{NoticeKind, Reporter, harmless};

const PROGRAM: &str = "@inspect";
const MAX_MESSAGE_BYTES: usize = 16 * 1024;
/// How long a command that needs a running task waits for an assigned one.
pub const START_LIMIT: Duration = Duration::from_secs(5);
/// The bounds of the pause before the next look at a task that does not run yet.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Passes the program's output to `take`, and reports its warnings.
pub async fn inspect(
    client: &Client,
    task: &str,
    arguments: &[&str],
    terminal: Option<ExecTerminal>,
    mut take: impl AsyncFnMut(Bytes) -> Result<(), Error>,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    let command = [PROGRAM].iter().chain(arguments).map(|word| (*word).to_owned()).collect();
    let (_input, mut body) =
        open(client, task, &ExecFrame::Request(ExecRequest { command, terminal }), reporter).await?;
    let mut frames = ExecFrames::default();
    let mut messages = Vec::new();
    let ExecEnd { exit_code, problem } = loop {
        match frames.next_frame().map_err(|error| Error::failed(error.to_string()))? {
            Some(ExecFrame::Stdout(piece)) => take(piece).await?,
            Some(ExecFrame::Stderr(piece)) => {
                messages.extend_from_slice(&piece);
                messages.drain(..messages.len().saturating_sub(MAX_MESSAGE_BYTES));
            }
            Some(ExecFrame::End(end)) => break end,
            Some(_) => {}
            None => frames
                .push(&body.next().await?.ok_or_else(|| Error { exit_status: UNREACHABLE, ..broken() })?),
        }
    };
    let mut messages: Vec<String> = String::from_utf8_lossy(&messages).lines().map(harmless).collect();
    let reason = problem.as_deref().map(harmless).or_else(|| messages.pop_if(|_| exit_code != 0));
    messages.iter().for_each(|warning| reporter.notify(NoticeKind::Failure, warning));
    let failure =
        Error::failed(format!("in {task}: {}", reason.unwrap_or_else(|| format!("exit code {exit_code}"))));
    match exit_code {
        0 => Ok(()),
        RUN_FAILED => Err(Error { code: Some(ErrorCode::Conflict.name()), ..failure }),
        _ => Err(failure),
    }
}

/// Enters a task as soon as its program runs, also after an outage. It never returns for a task that has finished.
pub async fn once_running<T>(
    client: &Client,
    task: &str,
    mut enter: impl AsyncFnMut(TaskStatus) -> Result<T, Error>,
) -> Result<T, Error> {
    let begun = Instant::now();
    loop {
        if let Ok(status) = client.call(calls::get_task(task)).await
            && status.state == "running"
        {
            match enter(status).await {
                Err(error)
                    if error.exit_status == UNREACHABLE || error.code == Some(ErrorCode::Conflict.name()) => {
                }
                entered => return entered,
            }
        }
        tokio::time::sleep((begun.elapsed() / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}
