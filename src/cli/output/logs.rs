//! The output streams of tasks: all of a stream, or as it is written.

use std::time::{Duration, Instant};

use grey_api::{Client, ClientError, Patience, StreamName, TaskStatus, calls};
use grey_client::Reporter;
use grey_client::connection::names::Selection;
use grey_client::connection::retry::{BROKEN_RETRIES, has_ended};
use grey_client::connection::stop_signals::interrupts_while_printing;
use grey_client::error::{Error, INTERRUPTED};
use grey_client::results::expired::Expired;
use grey_client::results::task_results::task_page;

use super::Output;

/// A stream of a task, and the stream of this process on which it is printed.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    from: StreamName,
    to: StreamName,
}

impl Route {
    /// Both streams, each on its own; or only stderr, which is the result then.
    pub fn of(only_stderr: bool) -> &'static [Route] {
        const STDOUT: Route = Route { from: StreamName::Stdout, to: StreamName::Stdout };
        const STDERR: Route = Route { from: StreamName::Stderr, to: StreamName::Stderr };
        if only_stderr {
            &[Route { from: StreamName::Stderr, to: StreamName::Stdout }]
        } else {
            &[STDOUT, STDERR]
        }
    }

    fn print(self, bytes: &[u8], output: &Output) -> Result<(), Error> {
        match self.to {
            StreamName::Stdout => output.bytes(bytes),
            StreamName::Stderr => {
                output.error_bytes(bytes);
                Ok(())
            }
        }
    }
}

/// Prints streams of an attempt, or what a running attempt has written so far.
pub async fn print(
    client: &Client,
    task: &str,
    routes: &[Route],
    attempt: Option<u32>,
    output: &Output,
) -> Result<(), Error> {
    let expired = Expired::default();
    for route in routes {
        expired.tolerate(print_stream(client, task, *route, attempt, output).await)?;
    }
    expired.finish()
}

async fn print_stream(
    client: &Client,
    task: &str,
    route: Route,
    attempt: Option<u32>,
    output: &Output,
) -> Result<(), Error> {
    let logs = calls::get_task_logs(task).stream(route.from).attempt(attempt);
    let (mut body, mut offset, mut retries) = (client.open(logs.clone()).await?, 0, 0..BROKEN_RETRIES);
    loop {
        match body.next().await {
            Ok(None) => break,
            Ok(Some(piece)) => {
                route.print(&piece, output)?;
                offset += piece.len() as u64;
            }
            Err(error) if retries.next().is_some() => {
                let rest = client.open(logs.clone().offset(offset)).await?;
                // The printed bytes belong to one attempt.
                if offset > 0 && rest.attempt() != body.attempt() {
                    return Err(error.into());
                }
                body = rest;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Prints streams of one of several tasks. Skips a task without output.
pub async fn print_one_of_many(
    client: &Client,
    task: &TaskStatus,
    routes: &[Route],
    expired: &Expired,
    output: &Output,
) -> Result<(), Error> {
    let of_result = task.result.as_ref().filter(|result| result.attempt == task.attempt);
    for route in routes {
        let size_bytes = of_result.map(|result| match route.from {
            StreamName::Stdout => result.stdout.size_bytes,
            StreamName::Stderr => result.stderr.size_bytes,
        });
        // Without a result, a task that has run can still have output.
        if size_bytes == Some(0) || task.attempt == 0 || expired.is_deleted() {
            continue;
        }
        match print_stream(client, &task.id, *route, None, output).await {
            Err(error) if matches!(error.code, Some("not_found" | "not_ended")) => {}
            printed => expired.tolerate(printed)?,
        }
    }
    Ok(())
}

/// Maximum retries after the local cluster has ended, which only another command starts again.
const RETRIES_WHEN_ENDED: u32 = 20;
/// A request that was open for so long before it broke is no failed retry: a server had accepted it.
const ACCEPTED_AFTER: Duration = Duration::from_secs(5);

/// Position in a stream that is followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Followed {
    /// The last attempt whose stream was printed to its end.
    after: u32,
    /// The attempt whose stream is being printed.
    attempt: u32,
    /// Printed bytes of it.
    offset: u64,
}

/// Outcome of one request for a stream.
enum Copied {
    /// There is another attempt, or more of this one.
    More,
    /// The task has ended, and everything was printed.
    All,
    /// The connection broke, or the worker is unreachable.
    Broken(ClientError),
}

/// Prints a stream until it ends or breaks. Only the first of several streams announces attempts.
async fn copy_followed(
    client: &Client,
    (task, route, is_first): (&str, Route, bool),
    followed: &mut Followed,
    output: &Output,
) -> Result<Copied, Error> {
    let Followed { after, offset, .. } = *followed;
    let logs = calls::get_task_logs(task).stream(route.from);
    let mut body = match client.follow(logs.clone().follow(true).after(after).offset(offset)).await {
        Ok(body) => body,
        // The next leader continues the stream, even if the task has not started.
        Err(error) if error.pause(Patience::Wait).is_some() => return Ok(Copied::Broken(error)),
        Err(error) => return Err(error.into()),
    };
    let Some(attempt) = body.attempt() else { return Ok(Copied::All) };
    if after == 0 && (1..attempt).contains(&followed.attempt) {
        // With `after=0`, the server has chosen the latest attempt. A lost one has no stored rest.
        let earlier = followed.attempt;
        match client.open(logs.attempt(earlier).offset(offset)).await {
            Ok(mut rest) => loop {
                match rest.next().await {
                    Ok(Some(piece)) => {
                        route.print(&piece, output)?;
                        followed.offset = followed.offset.saturating_add(piece.len() as u64);
                    }
                    Ok(None) => break,
                    Err(error) => return Ok(Copied::Broken(error)),
                }
            },
            Err(error) if error.pause(Patience::Wait).is_some() => return Ok(Copied::Broken(error)),
            Err(_) => {}
        }
        *followed = Followed { after: earlier, attempt: earlier, offset: 0 };
        return Ok(Copied::More);
    }
    if attempt != followed.attempt {
        if attempt > 1 && is_first {
            output.note(&format!("attempt {attempt}"));
        }
        let from_its_beginning = Followed { after: attempt.saturating_sub(1), attempt, offset: 0 };
        *followed = from_its_beginning;
        if offset > 0 {
            // The offset was for an earlier attempt. Request this one from its beginning.
            return Ok(Copied::More);
        }
    }
    loop {
        match body.next().await {
            Ok(Some(piece)) => {
                route.print(&piece, output)?;
                followed.offset = followed.offset.saturating_add(piece.len() as u64);
            }
            Ok(None) => {
                *followed = Followed { after: attempt, attempt, offset: 0 };
                return Ok(Copied::More);
            }
            Err(error) => return Ok(Copied::Broken(error)),
        }
    }
}

/// Prints a stream while it is written, attempt after attempt. Resumes a broken stream at the same position.
async fn follow_one(client: &Client, source: (&str, Route, bool), output: &Output) -> Result<(), Error> {
    let (mut followed, mut in_vain, mut in_touch) = (Followed::default(), 0, false);
    loop {
        let (before, asked) = (followed, Instant::now());
        let copied = copy_followed(client, source, &mut followed, output).await?;
        let is_unreachable = matches!(copied, Copied::Broken(ClientError::Unreachable { .. }));
        let was_held = asked.elapsed() >= ACCEPTED_AFTER && !is_unreachable;
        in_vain = if followed == before && !was_held { in_vain + 1 } else { 0 };
        match copied {
            Copied::All => return Ok(()),
            // No server has ever answered, so a retry is pointless.
            Copied::Broken(error) if is_unreachable && !in_touch => return Err(error.into()),
            Copied::Broken(error) if in_vain >= RETRIES_WHEN_ENDED && has_ended(client) => {
                return Err(error.into());
            }
            // The task goes on during an outage, so retries have no limit.
            Copied::Broken(error) => tokio::time::sleep(error.pause(Patience::Wait).ok_or(error)?).await,
            Copied::More => {}
        }
        in_touch |= !is_unreachable;
    }
}

/// Prints streams of a task while they are written. Returns the exit status: 130 after an interrupt.
pub async fn follow(client: &Client, task: &str, routes: &[Route], output: &Output) -> Result<u8, Error> {
    until_stopped(follow_streams(client, task, routes, output), output).await
}

/// Prints until the end, an interrupt or a closed pipe. Returns the exit status.
async fn until_stopped(
    printing: impl Future<Output = Result<(), Error>>,
    output: &Output,
) -> Result<u8, Error> {
    let mut interrupts = interrupts_while_printing(INTERRUPTED)?;
    tokio::select! {
        ended = printing => ended.map(|()| 0),
        () = output.until_closed() => Ok(0),
        _ = interrupts.recv() => Ok(INTERRUPTED),
    }
}

async fn follow_streams(client: &Client, task: &str, routes: &[Route], output: &Output) -> Result<(), Error> {
    if let [first, second] = routes {
        let (first, second) = ((task, *first, true), (task, *second, false));
        return tokio::try_join!(follow_one(client, first, output), follow_one(client, second, output))
            .map(drop);
    }
    for route in routes {
        follow_one(client, (task, *route, true), output).await?;
    }
    Ok(())
}

/// Whether all output of a task is stored.
fn has_all_output(task: &TaskStatus) -> bool {
    match task.state.as_str() {
        "completed" | "failed" => true,
        "cancelled" => task.attempt == 0 || task.result.is_some(),
        _ => false,
    }
}

/// The time after which a list of tasks is requested again.
const LIST_LIFETIME: Duration = Duration::from_secs(1);

/// Prints streams of a job's tasks, one task after another, while they are written. Returns the exit status as
/// [`follow`] does.
pub async fn follow_job(client: &Client, job: &str, routes: &[Route], output: &Output) -> Result<u8, Error> {
    follow_selection(client, &Selection::whole(job), routes, output).await
}

/// Like [`follow_job`], for some of its tasks.
pub async fn follow_selection(
    client: &Client,
    selection: &Selection,
    routes: &[Route],
    output: &Output,
) -> Result<u8, Error> {
    until_stopped(follow_tasks(client, selection, routes, output), output).await
}

async fn follow_tasks(
    client: &Client,
    selection: &Selection,
    routes: &[Route],
    output: &Output,
) -> Result<(), Error> {
    let (mut from, expired) = (None, Expired::default());
    loop {
        let listed = Instant::now();
        let list = client.call(task_page(&selection.job, None, from.as_deref())).await?;
        let (mut tasks, mut next) = (list.tasks.into_iter(), list.next);
        while let Some(task) = tasks.find(|task| selection.has(task)) {
            if has_all_output(&task) {
                print_one_of_many(client, &task, routes, &expired, output).await?;
                continue;
            }
            follow_streams(client, &task.id, routes, output).await?;
            // Many of the next tasks may have ended meanwhile. Only tasks with output need requests of their own then.
            if listed.elapsed() >= LIST_LIFETIME
                && let Some(following) = tasks.next()
            {
                next = Some(following.id);
                break;
            }
        }
        match next {
            Some(next) => from = Some(next),
            None => return expired.finish(),
        }
    }
}
