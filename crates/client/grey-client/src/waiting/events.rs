//! Follows the events of one job or of all jobs, across broken connections.

use std::time::Duration;

use grey_api::{Body, Client, ClientError, calls};
use serde_json::{Value as Json, json};

use crate::Reporter;
use crate::connection::retry::await_cluster;
use crate::error::Error;

/// Timeout of a silent stream. Servers send a keep-alive every 15 s.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(45);
/// The status by which a server says that a job has no further events.
const NO_CONTENT: u16 = 204;

/// A server-sent event.
#[derive(Debug, Default)]
pub struct Event {
    /// The kind of an `EventMessage`, `job` for the status of the job, or `lagged` for missing events.
    pub kind: String,
    /// A later stream can continue after it.
    pub id: String,
    pub data: Json,
}

/// The news of a follower.
#[derive(Debug)]
pub enum Heard {
    /// A server has accepted the stream.
    Connected,
    /// The stream has broken for this reason. The follower connects again.
    Broken(String),
    Event(Event),
}

/// The events of a job until it finishes, or those of all jobs forever.
pub struct EventFollower<'a> {
    client: &'a Client,
    job: Option<&'a str>,
    last_id: Option<String>,
    stream: Option<Stream>,
    /// Whether the cluster has answered before. An address that never did is probably wrong.
    was_reached: bool,
    was_connected: bool,
    has_gap: bool,
    has_ended: bool,
    tries: u32,
    /// The reason for the next try.
    error: Option<ClientError>,
}

impl<'a> EventFollower<'a> {
    /// Begins after the event with the id `after`, or else now.
    pub fn new(client: &'a Client, job: Option<&'a str>, after: Option<String>, was_reached: bool) -> Self {
        EventFollower {
            client,
            job,
            last_id: after,
            stream: None,
            was_reached,
            was_connected: false,
            has_gap: false,
            has_ended: false,
            tries: 0,
            error: None,
        }
    }

    /// Waits for the next news. Returns `None` once the job has finished.
    pub async fn next(&mut self, reporter: &dyn Reporter) -> Result<Option<Heard>, Error> {
        if self.has_ended {
            return Ok(None);
        }
        let Some(stream) = &mut self.stream else {
            self.connect(reporter).await?;
            return Ok(Some(Heard::Connected));
        };
        if std::mem::take(&mut self.has_gap) {
            let data = json!({ "missed": null });
            return Ok(Some(Heard::Event(Event { kind: "lagged".to_owned(), id: String::new(), data })));
        }
        match stream.next(self.client, &mut self.tries).await {
            Ok(event) => {
                if !event.id.is_empty() {
                    self.last_id = Some(event.id.clone());
                }
                let is_last =
                    event.kind == "job_ended" || (event.kind == "job" && event.data["ended"] == true);
                self.has_ended = is_last && self.job.is_some();
                Ok(Some(Heard::Event(event)))
            }
            Err(error) => {
                let reason = error.to_string();
                self.stream = None;
                self.error = Some(error);
                Ok(Some(Heard::Broken(reason)))
            }
        }
    }

    async fn connect(&mut self, reporter: &dyn Reporter) -> Result<(), Error> {
        loop {
            if let Some(error) = self.error.take() {
                await_cluster(self.client, &mut self.tries, error, reporter).await?;
            }
            let after = self.last_id.as_deref();
            let opened = match self.job {
                Some(job) => self.client.follow(calls::follow_job_events(job).after_event(after)).await,
                None => self.client.follow(calls::follow_events().after_event(after)).await,
            };
            match opened {
                Ok(body) => {
                    // The stream of a job begins with its status instead.
                    self.has_gap = self.was_connected && after.is_none() && self.job.is_none();
                    self.has_ended = body.status() == NO_CONTENT;
                    self.stream = Some(Stream { body, unread: Vec::new() });
                    self.was_connected = true;
                    self.was_reached = true;
                    return Ok(());
                }
                // The cluster was restored from a backup, and does not know the event.
                Err(ClientError::Refused(problem))
                    if self.was_connected && problem.field.as_deref() == Some("Last-Event-ID") =>
                {
                    self.last_id = None;
                }
                Err(error) if self.was_reached || error.problem().is_some() => self.error = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// One connection.
struct Stream {
    body: Body,
    unread: Vec<u8>,
}

impl Stream {
    /// Resets `tries` whenever the server sends anything, because such a stream was no failed try.
    async fn next(&mut self, client: &Client, tries: &mut u32) -> Result<Event, ClientError> {
        let broken = |reason: String| ClientError::Broken { address: client.address().to_string(), reason };
        let mut event = Event::default();
        loop {
            while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                let line = String::from_utf8_lossy(&line);
                match line.split_once(':') {
                    Some(("event", kind)) => event.kind = kind.trim().to_owned(),
                    Some(("id", id)) => event.id = id.trim().to_owned(),
                    Some(("data", data)) => {
                        event.data = serde_json::from_str(data).map_err(|error| broken(error.to_string()))?;
                    }
                    None if !event.data.is_null() => return Ok(event),
                    _ => {}
                }
            }
            let Ok(piece) = tokio::time::timeout(SILENCE_TIMEOUT, self.body.next()).await else {
                return Err(broken(format!("the server sent nothing for {} s", SILENCE_TIMEOUT.as_secs())));
            };
            // A server that stops closes its streams without an error.
            let piece = piece?.ok_or_else(|| broken("the server closed the stream".to_owned()))?;
            self.unread.extend_from_slice(&piece);
            *tries = 0;
        }
    }
}
