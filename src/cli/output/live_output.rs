//! Prints the output of a task while it runs, and completes it from the result when the task has ended.
//!
//! A task whose attempt is lost or fails can run again. Output that the next attempt repeats is not printed twice. If
//! the next attempt writes something else, a terminal shows it below a line that says so. A pipe or file cannot take
//! back what it got, so the command ends with an error there, unless the task resumes: then the attempts add up.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::time::Duration;

use futures_util::future::try_join_all;
use grey_api::{Client, ContentStatus, OUTAGE_PAUSE, StreamName, TaskResult, calls};
use grey_client::connection::retry::BROKEN_RETRIES;
use grey_client::error::{Error, RUN_FAILED};
use grey_client::{NoticeKind, Reporter, harmless};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::logs::lacks_order;
use super::streams::streams_are_joined;
use super::transcript::{Differs, Transcript};
use super::{Output, write_fully};

/// Time until the streams are followed: the output of shorter tasks is fetched with their results, in fewer requests.
const FOLLOW_AFTER: Duration = Duration::from_millis(100);

/// The output of a task that runs.
pub struct LiveOutput<'a> {
    place: Place<'a>,
    streams: Vec<Copy>,
}

/// Where the output comes from and goes to.
struct Place<'a> {
    client: &'a Client,
    task: &'a str,
    output: &'a Output,
    stdout_is_terminal: bool,
    /// Whether an attempt continues the work of the one before it.
    resumes: bool,
    /// The last attempt whose beginning was announced.
    announced: Cell<u32>,
}

/// One stream, and how much of it was printed.
struct Copy {
    stream: StreamName,
    transcript: Transcript,
    /// The attempt that is being printed; 0 before the first.
    attempt: u32,
    /// Whether the attempt's stream was printed to its end.
    is_complete: bool,
    /// Grey's reason for the end of the attempt before it, if there is one.
    earlier_end: String,
    /// The write of the last piece. It has a thread of its own, so that a stalled reader does not delay signals.
    writing: Option<JoinHandle<io::Result<()>>>,
}

impl<'a> LiveOutput<'a> {
    /// The output of a task, without stdout if that is for a result in another format.
    pub fn new(client: &'a Client, task: &'a str, resumes: bool, output: &'a Output) -> LiveOutput<'a> {
        let stdout_is_terminal = io::stdout().is_terminal();
        let place = Place { client, task, output, stdout_is_terminal, resumes, announced: Cell::new(0) };
        let streams = if output.is_for_programs() {
            vec![Copy::new(StreamName::Stderr)]
        } else if streams_are_joined() {
            vec![Copy::new(StreamName::Combined)]
        } else {
            Copy::apart()
        };
        LiveOutput { place, streams }
    }

    /// Prints both streams as they are written, until the task has ended. The caller may drop the future at any time.
    pub async fn follow(&mut self) -> Result<(), Error> {
        tokio::time::sleep(FOLLOW_AFTER).await;
        let place = &self.place;
        if let [stream] = self.streams.as_mut_slice() {
            match stream.follow(place).await {
                Err(error) if lacks_order(error.refusal.as_deref()) => self.streams = Copy::apart(),
                followed => return followed,
            }
        }
        try_join_all(self.streams.iter_mut().map(|stream| stream.follow(place))).await.map(drop)
    }

    /// Prints the rest of the result's output.
    pub async fn complete(&mut self, result: &TaskResult) -> Result<(), Error> {
        if let [stream] = self.streams.as_mut_slice() {
            match stream.complete(&self.place, result).await {
                Err(error) if lacks_order(error.refusal.as_deref()) => self.streams = Copy::apart(),
                completed => return completed,
            }
        }
        for stream in &mut self.streams {
            stream.complete(&self.place, result).await?;
        }
        Ok(())
    }
}

impl Copy {
    fn apart() -> Vec<Copy> {
        vec![Copy::new(StreamName::Stderr), Copy::new(StreamName::Stdout)]
    }

    /// Whether the printed output is that of a result.
    fn has_printed(&self, result: &TaskResult) -> bool {
        let is = |content: &ContentStatus| self.transcript.is_content(content.size_bytes, &content.digest);
        match self.stream {
            StreamName::Stdout => is(&result.stdout),
            StreamName::Stderr => is(&result.stderr),
            // No digest covers both streams.
            StreamName::Combined => {
                (self.attempt == result.attempt || self.attempt == 0)
                    && self.transcript.has_caught_up()
                    && self.transcript.offset() == result.stdout.size_bytes + result.stderr.size_bytes
            }
        }
    }

    fn new(stream: StreamName) -> Copy {
        Copy {
            stream,
            transcript: Transcript::default(),
            attempt: 0,
            is_complete: false,
            earlier_end: String::new(),
            writing: None,
        }
    }

    async fn begin(&mut self, place: &Place<'_>, attempt: u32) {
        if self.attempt > 0 && self.stream == StreamName::Stdout {
            let result = place.client.call(calls::get_task_result(place.task).attempt(self.attempt)).await;
            self.earlier_end = result.map(|result| harmless(&result.message)).unwrap_or_default();
        }
        (self.attempt, self.is_complete) = (attempt, false);
        self.transcript.restart();
    }

    /// A reader that has closed the pipe needs no more.
    fn has_reader(&self, place: &Place<'_>) -> bool {
        self.stream == StreamName::Stderr || !place.output.is_closed()
    }

    async fn follow(&mut self, place: &Place<'_>) -> Result<(), Error> {
        while self.has_reader(place) {
            let (after, offset) = match self.is_complete {
                true => (self.attempt, 0),
                false => (self.attempt.saturating_sub(1), self.transcript.offset()),
            };
            let logs = calls::get_task_logs(place.task).stream(self.stream);
            // After any failure, the end of the task completes the output.
            let mut body = match place.client.follow(logs.follow(true).after(after).offset(offset)).await {
                Ok(body) => body,
                Err(error) if lacks_order(error.problem()) => return Err(error.into()),
                Err(_) => {
                    tokio::time::sleep(OUTAGE_PAUSE).await;
                    continue;
                }
            };
            // Without an attempt, the task has ended.
            let Some(attempt) = body.attempt() else { return Ok(()) };
            if attempt != self.attempt {
                self.begin(place, attempt).await;
                if offset > 0 {
                    // The offset was for the earlier attempt.
                    continue;
                }
            }
            loop {
                match body.next().await {
                    Ok(Some(piece)) => {
                        if self.print(place, &piece).await?.is_err() {
                            break;
                        }
                    }
                    Ok(None) => {
                        self.is_complete = true;
                        break;
                    }
                    Err(_) => {
                        tokio::time::sleep(OUTAGE_PAUSE).await;
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    async fn complete(&mut self, place: &Place<'_>, result: &TaskResult) -> Result<(), Error> {
        let attempt = result.attempt;
        self.end_write(place).await?;
        let mut retries = 0..BROKEN_RETRIES;
        while self.has_reader(place) && !self.has_printed(result) {
            if attempt != self.attempt {
                self.begin(place, attempt).await;
            }
            let logs = calls::get_task_logs(place.task).stream(self.stream).attempt(attempt);
            let mut body = place.client.open(logs.offset(self.transcript.offset())).await?;
            let is_at_end = loop {
                match body.next().await {
                    Ok(None) => break true,
                    Ok(Some(piece)) if self.print(place, &piece).await?.is_ok() => {}
                    Err(error) if retries.next().is_none() => return Err(error.into()),
                    Ok(Some(_)) | Err(_) => break false,
                }
            };
            if is_at_end {
                if self.transcript.has_caught_up() {
                    return Ok(());
                }
                self.start_over(place)?;
            }
        }
        Ok(())
    }

    /// Prints the new part of a piece. After a different piece, the attempt must be printed from its beginning.
    async fn print(&mut self, place: &Place<'_>, piece: &[u8]) -> Result<Result<(), Differs>, Error> {
        let Ok(new) = self.transcript.take(piece) else {
            return self.start_over(place).map(|()| Err(Differs));
        };
        if !new.is_empty() {
            let (stream, new) = (self.stream, new.to_vec());
            let is_for_terminal = if stream != StreamName::Stderr {
                place.stdout_is_terminal
            } else {
                io::stderr().is_terminal()
            };
            place.output.before_bytes(&new, is_for_terminal);
            self.writing = Some(tokio::task::spawn_blocking(move || {
                // Both streams may lead to 1 pipe, which would mix 2 writes at any byte.
                static WRITING: Mutex<()> = Mutex::new(());
                let _alone = WRITING.lock();
                match stream {
                    StreamName::Stdout | StreamName::Combined => write_fully(io::stdout().lock(), &new),
                    StreamName::Stderr => write_fully(io::stderr().lock(), &new),
                }
            }));
        }
        self.end_write(place).await.map(Ok)
    }

    async fn end_write(&mut self, place: &Place<'_>) -> Result<(), Error> {
        let Some(writing) = &mut self.writing else { return Ok(()) };
        let written = writing.await.unwrap_or_else(|error| Err(error.into()));
        self.writing = None;
        if self.stream == StreamName::Stderr { Ok(()) } else { place.output.after_stdout(written) }
    }

    /// Announces an attempt whose output differs from the printed one, or fails if stdout cannot tell them apart.
    fn start_over(&mut self, place: &Place<'_>) -> Result<(), Error> {
        let (task, attempt) = (place.task, self.attempt);
        if self.stream == StreamName::Stdout && !place.stdout_is_terminal && !place.resumes {
            let end = match self.earlier_end.as_str() {
                "" => String::new(),
                reason => format!(". That attempt ended because {reason}"),
            };
            let error = Error::failed(format!(
                "attempt {attempt} of task {task} writes other output than the attempt before it, whose output is \
                 already on stdout{end}"
            ));
            return Err(Error { exit_status: RUN_FAILED, tells_fate: true, ..error }
                .hint("`grey run --buffered` prints only the output of the last attempt"));
        }
        if place.announced.replace(attempt) != attempt {
            let how = if place.resumes {
                "resuming from the last checkpoint if there is one"
            } else {
                "with different output"
            };
            place
                .output
                .notify(NoticeKind::TaskDisturbed, &format!("attempt {attempt} of {task} begins, {how}"));
        }
        self.transcript = Transcript::default();
        self.is_complete = false;
        Ok(())
    }
}
