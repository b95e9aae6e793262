//! The output streams of tasks: all of a stream, or as it is written.

use std::time::{Duration, Instant};

use grey_api::{Client, Problem, StreamName, TaskResult, TaskStatus, calls};
use grey_client::Reporter;
use grey_client::connection::names::Selection;
use grey_client::connection::retry::BROKEN_RETRIES;
use grey_client::connection::stop_signals::interrupts_while_printing;
use grey_client::error::{Error, INTERRUPTED};
use grey_client::results::expired::Expired;
use grey_client::results::last_lines::start_of_last_lines;
use grey_client::results::task_results::task_page;
use grey_client::waiting::logs::{LogEvent, LogFollower};

use super::Output;
use super::streams::streams_are_joined;

/// A stream of a task, and the stream of this process on which it is printed.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    from: StreamName,
    is_for_stderr: bool,
    /// The number of last lines with which the output begins.
    tail: Option<u64>,
}

/// Whether a cluster has refused to show both streams as one, because it has not recorded their order.
pub(super) fn lacks_order(problem: Option<&Problem>) -> bool {
    problem.is_some_and(|problem| problem.field.as_deref() == Some("stream"))
}

impl Route {
    /// Both streams, as one if they lead to the same place; or only stderr, which is the result then.
    pub fn of(only_stderr: bool, tail: Option<u64>) -> Vec<Route> {
        let route = |from| Route { from, is_for_stderr: false, tail };
        if only_stderr {
            vec![route(StreamName::Stderr)]
        } else if streams_are_joined() {
            vec![route(StreamName::Combined)]
        } else {
            route(StreamName::Combined).apart().to_vec()
        }
    }

    fn apart(self) -> [Route; 2] {
        [
            Route { from: StreamName::Stdout, ..self },
            Route { from: StreamName::Stderr, is_for_stderr: true, ..self },
        ]
    }

    fn size_bytes(self, result: &TaskResult) -> u64 {
        match self.from {
            StreamName::Stdout => result.stdout.size_bytes,
            StreamName::Stderr => result.stderr.size_bytes,
            StreamName::Combined => result.stdout.size_bytes + result.stderr.size_bytes,
        }
    }

    fn print(self, bytes: &[u8], output: &Output) -> Result<(), Error> {
        if self.is_for_stderr {
            output.error_bytes(bytes);
            return Ok(());
        }
        output.bytes(bytes)
    }

    /// The attempt and the offset at which the output begins, if it has only the last lines of a task that has started.
    async fn start(
        self,
        client: &Client,
        task: &str,
        attempt: Option<u32>,
    ) -> Result<Option<(u32, u64)>, Error> {
        let Some(lines) = self.tail else { return Ok(None) };
        let status = client.call(calls::get_task(task)).await?;
        let number = attempt.unwrap_or(status.attempt);
        let size_bytes =
            status.result.filter(|result| result.attempt == number).map(|result| self.size_bytes(&result));
        let logs = calls::get_task_logs(task).stream(self.from).attempt(attempt);
        match start_of_last_lines(client, logs, size_bytes, lines).await {
            Ok(offset) => Ok(Some((number, offset))),
            Err(error) if matches!(error.code, Some("not_found" | "not_ended")) => Ok(None),
            Err(error) => Err(error),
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
    match copy_stream(client, task, route, attempt, output).await {
        Err(error) if lacks_order(error.refusal.as_deref()) => {
            for route in route.apart() {
                copy_stream(client, task, route, attempt, output).await?;
            }
            Ok(())
        }
        copied => copied,
    }
}

async fn copy_stream(
    client: &Client,
    task: &str,
    route: Route,
    attempt: Option<u32>,
    output: &Output,
) -> Result<(), Error> {
    let logs = calls::get_task_logs(task).stream(route.from).attempt(attempt);
    let mut offset = route.start(client, task, attempt).await?.map_or(0, |(_, offset)| offset);
    let mut body = client.open(logs.clone().offset(Some(offset).filter(|offset| *offset > 0))).await?;
    let mut retries = 0..BROKEN_RETRIES;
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
        let size_bytes = of_result.map(|result| route.size_bytes(result));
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

/// Prints a stream while it is written, attempt after attempt. Only the first of several streams announces attempts.
async fn follow_one(
    client: &Client,
    (task, route, is_first): (&str, Route, bool),
    output: &Output,
) -> Result<(), Error> {
    let mut follower = LogFollower::new(client, task, route.from);
    if let Some((attempt, offset)) = route.start(client, task, None).await? {
        follower.begin_at(Some(attempt), offset);
    }
    while let Some(event) = follower.next().await? {
        match event {
            LogEvent::Piece(piece) => route.print(&piece, output)?,
            LogEvent::Began(attempt) if attempt > 1 && is_first => output.note(&format!("attempt {attempt}")),
            LogEvent::Began(_) | LogEvent::Ended => {}
        }
    }
    Ok(())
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
    let [first, second] = match *routes {
        [first, second] => [first, second],
        [route] => match follow_one(client, (task, route, true), output).await {
            Err(error) if lacks_order(error.refusal.as_deref()) => route.apart(),
            followed => return followed,
        },
        _ => return Ok(()),
    };
    let (first, second) = ((task, first, true), (task, second, false));
    tokio::try_join!(follow_one(client, first, output), follow_one(client, second, output)).map(drop)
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
    if selection.set().has_reruns() {
        for task in selection.set().tasks(client).await?.iter().filter(|task| selection.has(task)) {
            if has_all_output(task) {
                print_one_of_many(client, task, routes, &expired, output).await?;
            } else {
                follow_streams(client, &task.id, routes, output).await?;
            }
        }
        return expired.finish();
    }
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
