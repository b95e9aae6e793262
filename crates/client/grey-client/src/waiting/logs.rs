//! Follows a stream of a task while it is written, attempt after attempt and through outages.

use std::time::{Duration, Instant};

use bytes::Bytes;
use grey_api::{Body, Client, ClientError, Patience, StreamName, calls};

use crate::connection::retry::has_ended;

/// Maximum retries after the local cluster has ended, which only another command starts again.
const RETRIES_WHEN_ENDED: u32 = 20;
/// A request that was open for so long before it broke is no failed retry: a server had accepted it.
const ACCEPTED_AFTER: Duration = Duration::from_secs(5);

pub enum LogEvent {
    /// The pieces from here on belong to this attempt.
    Began(u32),
    Piece(Bytes),
    /// The attempt has no further piece.
    Ended,
}

/// A position in the stream, and the response that continues there.
pub struct LogFollower<'a> {
    client: &'a Client,
    task: &'a str,
    stream: StreamName,
    /// The last attempt whose stream was read to its end.
    after: u32,
    /// The attempt whose stream is being read; 0 before the first.
    attempt: u32,
    offset: u64,
    body: Option<Body>,
    asked: Instant,
    /// The requests in a row that have brought nothing.
    in_vain: u32,
    was_reached: bool,
}

impl<'a> LogFollower<'a> {
    /// It begins with the latest attempt.
    pub fn new(client: &'a Client, task: &'a str, stream: StreamName) -> LogFollower<'a> {
        LogFollower {
            client,
            task,
            stream,
            after: 0,
            attempt: 0,
            offset: 0,
            body: None,
            asked: Instant::now(),
            in_vain: 0,
            was_reached: false,
        }
    }

    /// Leaves out the first bytes of this attempt, or of the latest one.
    pub fn begin_at(&mut self, attempt: Option<u32>, offset: u64) {
        self.attempt = attempt.unwrap_or(0);
        self.after = self.attempt.saturating_sub(1);
        self.offset = offset;
    }

    /// `None` once the task has ended, and everything was read.
    pub async fn next(&mut self) -> Result<Option<LogEvent>, ClientError> {
        loop {
            let error = match self.advance().await {
                Ok(event) => {
                    self.in_vain = 0;
                    return Ok(event);
                }
                Err(error) => error,
            };
            self.body = None;
            let is_unreachable = matches!(error, ClientError::Unreachable { .. });
            let was_held = self.asked.elapsed() >= ACCEPTED_AFTER && !is_unreachable;
            self.in_vain = if was_held { 0 } else { self.in_vain + 1 };
            self.was_reached |= !is_unreachable;
            // The task goes on during an outage, so retries have no limit once a server has answered.
            if !self.was_reached || (self.in_vain >= RETRIES_WHEN_ENDED && has_ended(self.client)) {
                return Err(error);
            }
            tokio::time::sleep(error.pause(Patience::Wait).ok_or(error)?).await;
        }
    }

    async fn advance(&mut self) -> Result<Option<LogEvent>, ClientError> {
        loop {
            if let Some(body) = &mut self.body {
                let Some(piece) = body.next().await? else { return Ok(Some(self.end_attempt())) };
                self.offset = self.offset.saturating_add(piece.len() as u64);
                return Ok(Some(LogEvent::Piece(piece)));
            }
            self.asked = Instant::now();
            let logs = calls::get_task_logs(self.task).stream(self.stream);
            let body =
                self.client.follow(logs.clone().follow(true).after(self.after).offset(self.offset)).await?;
            self.was_reached = true;
            let Some(attempt) = body.attempt() else { return Ok(None) };
            if attempt == self.attempt {
                self.body = Some(body);
            } else if self.after == 0 && (1..attempt).contains(&self.attempt) {
                // With `after=0`, the server has chosen the latest attempt. A lost one has no stored rest.
                match self.client.open(logs.attempt(self.attempt).offset(self.offset)).await {
                    Ok(rest) => self.body = Some(rest),
                    Err(error) if error.pause(Patience::Wait).is_some() => return Err(error),
                    Err(_) => return Ok(Some(self.end_attempt())),
                }
            } else {
                if self.attempt == 0 || self.offset == 0 {
                    self.body = Some(body);
                } else {
                    // The offset was for an earlier attempt, so this one is requested again from its beginning.
                    self.offset = 0;
                }
                self.attempt = attempt;
                self.after = attempt.saturating_sub(1);
                return Ok(Some(LogEvent::Began(attempt)));
            }
        }
    }

    fn end_attempt(&mut self) -> LogEvent {
        self.body = None;
        self.after = self.attempt;
        self.offset = 0;
        LogEvent::Ended
    }
}
