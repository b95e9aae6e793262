//! `grey events` and `grey job events`: print the events of jobs as they occur.

use std::time::{Duration, Instant};

use grey_api::{Body, Client, ClientError, EventMessage, JobStatus, Patience, calls};
use grey_client::connection::retry::await_cluster;
use grey_client::connection::session::{Target, connect};
use grey_client::connection::stop_signals::interrupts_while_printing;
use grey_client::error::Error;
use grey_client::outcome::failure;
use grey_client::system::block_on;
use grey_client::{Reporter, harmless};

use crate::cli::output::Output;
use crate::cli::output::jobs::jobs_table;

pub const EXAMPLES: &str = "\
Examples:
  grey events
  grey events --json | grep job_ended

After an interruption, the command continues after its last event. It says so if the servers no longer have some.";

/// Timeout of a silent stream. Servers send a keep-alive every 15 s.
const SILENT_FOR: Duration = Duration::from_secs(45);

/// Calls `show` with the data of each event, until the stream ends or the reader of stdout closes the pipe. `last` is
/// the id of the last event, after which another stream can continue. Returns the error of a broken stream.
async fn each(
    client: &Client,
    last: &mut Option<String>,
    body: &mut Body,
    output: &Output,
    mut show: impl FnMut(&str) -> Result<(), Error>,
) -> Result<Option<ClientError>, Error> {
    let mut id = None;
    let mut unread = Vec::new();
    while !output.is_closed() {
        let piece = match tokio::time::timeout(SILENT_FOR, body.next()).await {
            Ok(Ok(Some(piece))) => piece,
            Ok(Ok(None)) => break,
            Ok(Err(error)) => return Ok(Some(error)),
            Err(_) => {
                let reason = format!("the server sent nothing for {} s", SILENT_FOR.as_secs());
                return Ok(Some(interrupted(client, &reason)));
            }
        };
        unread.extend_from_slice(&piece);
        while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = unread.drain(..=end).collect();
            let text = String::from_utf8_lossy(&line);
            if let Some(given) = text.strip_prefix("id:") {
                id = Some(given.trim().to_owned());
            } else if let Some(data) = text.strip_prefix("data:") {
                show(data.trim())?;
                *last = id.take().or(last.take());
            }
        }
    }
    Ok(None)
}

/// An event in a few words, without its job.
pub fn told(event: &EventMessage) -> String {
    let task = event.task.as_deref().unwrap_or_default();
    let tasks = event.tasks.unwrap_or(0);
    let line = match (event.kind.as_str(), event.outcome.as_deref()) {
        ("attempt_started", _) => format!("{task} started"),
        ("attempt_ended", Some("exited")) if event.exit_code.is_none_or(|code| code == 0) => {
            format!("{task} completed")
        }
        ("attempt_ended", Some("interrupted")) => format!("{task} was interrupted"),
        ("preempted", _) => {
            let (other, lost_ms) =
                (event.for_task.as_deref().unwrap_or_default(), event.lost_ms.unwrap_or(0));
            format!(
                "{task} was preempted for {other}, and lost {} of work",
                grey_request::amount::time(lost_ms)
            )
        }
        ("attempt_ended", Some("lost")) => format!("{task} lost its worker"),
        ("attempt_ended", Some("cancelled")) => format!("{task} has stopped after its cancel"),
        ("attempt_ended", Some(outcome)) => {
            format!("{task} failed: {}", failure(outcome, event.exit_code.unwrap_or(0)))
        }
        ("cancelled", _) => format!("cancelled, {tasks} task(s)"),
        ("verified", _) => format!("{task} verified: {}", event.verdict.as_deref().unwrap_or_default()),
        ("job_ended", _) => match event.failed {
            Some(failed) if failed > 0 => format!("job failed: {failed} of {tasks} task(s)"),
            _ => format!("job ended, {tasks} task(s)"),
        },
        (kind, _) => kind.replace('_', " "),
    };
    let retry = if event.retry == Some(true) { ", another attempt follows" } else { "" };
    harmless(&format!("{line}{retry}"))
}

fn show(data: &str, output: &Output) -> Result<(), Error> {
    if let Ok(event) = serde_json::from_str::<EventMessage>(data) {
        return output.item(&event, || format!("{} {}\n", harmless(&event.job), told(&event)));
    }
    // The server drops events for slow readers, and sends their number.
    let other = serde_json::from_str::<serde_json::Value>(data).unwrap_or_default();
    match other["missed"].as_u64() {
        Some(missed) => output.note(&format!("{missed} event(s) are missing, because they came too fast")),
        None if other.get("missed").is_some() => {
            output.note(
                "events since the interruption may be missing: the server has restarted or removed them",
            );
        }
        None => output.note(&harmless(data)),
    }
    Ok(())
}

/// The pause until the next try; `None` if that is pointless. An address that never answered is probably wrong.
fn pause_after(error: &ClientError, listened: bool) -> Option<Duration> {
    if listened || error.problem().is_some() { error.pause(Patience::Wait) } else { None }
}

/// Prints events until the reader of stdout closes the pipe. Reconnects to any server that answers.
async fn listen(client: &Client, output: &Output) -> Result<(), Error> {
    let (mut listened, mut lost, mut last) = (false, false, None);
    while !output.is_closed() {
        let failed = match client.follow(calls::follow_events().after_event(last.as_deref())).await {
            Ok(mut body) => {
                output.note(if lost { "listening again" } else { "listening until Ctrl-C" });
                if lost && listened && last.is_none() {
                    output.note("events since the interruption may be missing");
                }
                (listened, lost) = (true, false);
                let ended = each(client, &mut last, &mut body, output, |data| show(data, output)).await?;
                ended.map_or_else(|| "the server closed it".to_owned(), |error| error.to_string())
            }
            // The cluster was restored from a backup, and does not know the event.
            Err(ClientError::Refused(problem)) if problem.field.as_deref() == Some("Last-Event-ID") => {
                last = None;
                output.note("events since the interruption are missing");
                continue;
            }
            Err(error) => {
                let Some(pause) = pause_after(&error, listened) else { return Err(error.into()) };
                tokio::time::sleep(pause).await;
                error.to_string()
            }
        };
        if !lost && !output.is_closed() {
            output.note(&format!("the stream of events broke; connecting again: {}", harmless(&failed)));
        }
        lost = true;
    }
    Ok(())
}

/// Prints an event of one job, or its status. Returns whether the job has ended.
fn show_of_job(data: &str, output: &Output) -> Result<bool, Error> {
    if let Ok(event) = serde_json::from_str::<EventMessage>(data) {
        output.item(&event, || format!("{}\n", told(&event)))?;
        return Ok(event.kind == "job_ended");
    }
    let Ok(job) = serde_json::from_str::<JobStatus>(data) else { return show(data, output).map(|()| false) };
    output.item(&job, || jobs_table(core::slice::from_ref(&job), output))?;
    Ok(job.ended)
}

/// Prints the status and the events of a job until it ends. Reconnects to any server that answers.
pub async fn of_job(client: &Client, job: &str, output: &Output) -> Result<u8, Error> {
    let (mut last, mut tries, mut has_ended) = (None, 0, false);
    loop {
        let (before, begun) = (last.clone(), Instant::now());
        let error = match client.follow(calls::follow_job_events(job).after_event(last.as_deref())).await {
            Ok(mut body) => {
                let shown = |data: &str| show_of_job(data, output).map(|ended| has_ended |= ended);
                let broken = each(client, &mut last, &mut body, output, shown).await?;
                if has_ended || output.is_closed() {
                    return Ok(0);
                }
                // A server that stops closes its streams without an error.
                broken.unwrap_or_else(|| {
                    interrupted(client, "the server closed the stream before the job's end")
                })
            }
            Err(error) => error,
        };
        // A stream that lasted was no failed try, even if the job had no event.
        if last != before || begun.elapsed() > SILENT_FOR * 2 {
            tries = 0;
        }
        await_cluster(client, &mut tries, error, output).await?;
    }
}

fn interrupted(client: &Client, reason: &str) -> ClientError {
    ClientError::Broken { address: client.address().to_string(), reason: reason.to_owned() }
}

/// Prints the events of all jobs that the token may see, until an interrupt.
pub fn events(target: &Target, output: &Output) -> Result<u8, Error> {
    output.must_not_be_names()?;
    block_on(async {
        let mut interrupts = interrupts_while_printing(0)?;
        let client = connect(target, output).await?;
        tokio::select! {
            ended = listen(&client, output) => ended.map(|()| 0),
            _ = interrupts.recv() => Ok(0),
        }
    })
}

#[cfg(test)]
mod tests {
    use grey_api::{ErrorCode, Problem};

    use super::*;

    #[test]
    fn event_text_names_kind_task_and_outcome() {
        let event = EventMessage {
            index: 7,
            job: "j1".to_owned(),
            kind: "attempt_ended".to_owned(),
            task: Some("t2".to_owned()),
            outcome: Some("lost".to_owned()),
            exit_code: None,
            retry: Some(true),
            attempt: None,
            tasks: None,
            failed: None,
            verdict: None,
            for_task: None,
            lost_ms: None,
        };
        assert_eq!(told(&event), "t2 lost its worker, another attempt follows");
        for (outcome, exit_code, expected) in [
            ("exited", 0, "t2 completed"),
            ("exited", 7, "t2 failed: exit code 7"),
            ("signaled", 137, "t2 failed: signal 9"),
            ("timed_out", 124, "t2 failed: timed out"),
        ] {
            let outcome = Some(outcome.to_owned());
            let ended = EventMessage { outcome, exit_code: Some(exit_code), retry: None, ..event.clone() };
            assert_eq!(told(&ended), expected);
        }
        let ended =
            EventMessage { kind: "job_ended".to_owned(), task: None, outcome: None, retry: None, ..event };
        for (failed, expected) in [(0, "job ended, 3 task(s)"), (1, "job failed: 1 of 3 task(s)")] {
            assert_eq!(
                told(&EventMessage { tasks: Some(3), failed: Some(failed), ..ended.clone() }),
                expected
            );
        }
    }

    #[test]
    fn event_listener_retries_lost_server_and_stops_when_unauthorized() {
        let refused = |problem: Problem| ClientError::Refused(Box::new(problem));
        let forbidden = refused(Problem::new(ErrorCode::Unauthorized, "no"));
        let nobody_leads = refused(Problem::new(ErrorCode::Unavailable, "wait").retry_after_ms(300));
        let gone = ClientError::Unreachable { address: "a".to_owned(), reason: "b".to_owned(), tls: None };
        for (error, listened, expected) in [
            (&forbidden, true, None),
            (&nobody_leads, false, Some(Duration::from_millis(300))),
            (&gone, true, Some(grey_api::OUTAGE_PAUSE)),
            // An address that never answered is probably wrong.
            (&gone, false, None),
        ] {
            assert_eq!(pause_after(error, listened), expected, "{error}");
        }
    }
}
