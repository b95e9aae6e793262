//! `grey events` and `grey job events`: print the events of jobs as they occur.

use grey_api::{Client, EventMessage, JobStatus};
use grey_client::connection::session::{Target, connect};
use grey_client::connection::stop_signals::interrupts_while_printing;
use grey_client::error::Error;
use grey_client::outcome::failure;
use grey_client::system::block_on;
use grey_client::waiting::events::{Event, EventFollower, Heard};
use grey_client::{Reporter, harmless};
use serde::Deserialize;

use crate::cli::output::Output;
use crate::cli::output::jobs::jobs_table;

pub const EXAMPLES: &str = "\
Examples:
  grey events
  grey events --json | grep job_ended

After an interruption, the command continues after its last event. It says so if the servers no longer have some.";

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

/// Prints an event, with its job unless all belong to one.
fn show(event: &Event, names_job: bool, output: &Output) -> Result<(), Error> {
    if let Ok(message) = EventMessage::deserialize(&event.data) {
        let job = if names_job { format!("{} ", harmless(&message.job)) } else { String::new() };
        return output.item(&message, || format!("{job}{}\n", told(&message)));
    }
    if let Ok(job) = JobStatus::deserialize(&event.data) {
        return output.item(&job, || jobs_table(core::slice::from_ref(&job), output));
    }
    // The server drops events for slow readers, and sends their number.
    match event.data["missed"].as_u64() {
        Some(missed) => output.note(&format!("{missed} event(s) are missing, because they came too fast")),
        None if event.kind == "lagged" => {
            output.note(
                "events since the interruption may be missing: the server has restarted or removed them",
            );
        }
        None => output.note(&harmless(&event.data.to_string())),
    }
    Ok(())
}

/// Prints the events of all jobs until the reader of stdout closes the pipe.
async fn listen(client: &Client, output: &Output) -> Result<(), Error> {
    let mut follower = EventFollower::new(client, None, None, false);
    let mut greeting = "listening until Ctrl-C";
    while !output.is_closed() {
        match follower.next(output).await? {
            Some(Heard::Connected) => output.note(greeting),
            Some(Heard::Broken(reason)) => {
                output.note(&format!("the stream of events broke; connecting again: {}", harmless(&reason)));
                greeting = "listening again";
            }
            Some(Heard::Event(event)) => show(&event, true, output)?,
            None => break,
        }
    }
    Ok(())
}

/// Prints the status and the events of a job until it finishes.
pub async fn of_job(client: &Client, job: &str, output: &Output) -> Result<u8, Error> {
    let mut follower = EventFollower::new(client, Some(job), None, true);
    while !output.is_closed() {
        match follower.next(output).await? {
            Some(Heard::Event(event)) => show(&event, false, output)?,
            Some(Heard::Connected | Heard::Broken(_)) => {}
            None => break,
        }
    }
    Ok(0)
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
}
