//! Tells open pages that they have changed. The page then loads itself again, and shows the differences.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Path;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use grey_api::{Body, Call, calls};
use serde::Deserialize;
use tokio::time::Instant;

use crate::query::Query;
use crate::session::{Failure, Session, id};

/// The shortest time between 2 messages to a page, however much happens.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a page loads itself again although nothing has happened, for times such as "5 min ago".
const QUIET_INTERVAL_S: u64 = 5;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LiveQuery {
    /// Seconds after which the page changes without an event of a job, as the load of workers does.
    every: Option<u64>,
}

/// The changes behind a page.
struct Changes {
    /// Events of the API.
    events: Body,
    quiet: Duration,
    /// The time of the last message; `None` before the first one.
    last: Option<Instant>,
    begun: Instant,
    has_ended: bool,
}

impl Changes {
    /// Waits for an event; `false` at the end of the stream.
    async fn event(&mut self) -> bool {
        while let Ok(Some(piece)) = self.events.next().await {
            // Lines that begin with a colon only keep the connection open.
            if !piece.starts_with(b":") {
                return true;
            }
        }
        false
    }

    /// Takes events until the end of the stream.
    async fn rest(&mut self) {
        while self.event().await {}
    }

    /// The next message to the page.
    async fn next(mut self) -> Option<(Result<Event, Infallible>, Changes)> {
        if self.has_ended {
            return None;
        }
        // The first message comes soon. The page may have changed before this stream began.
        let quiet_until = self.last.map_or(self.begun + MIN_INTERVAL, |last| last + self.quiet);
        let goes_on = tokio::time::timeout_at(quiet_until, self.event()).await.unwrap_or(true);
        // Further events of this time are part of the same change.
        let until = self.last.unwrap_or(self.begun) + MIN_INTERVAL;
        let goes_on = goes_on && tokio::time::timeout_at(until, self.rest()).await.is_err();
        self.has_ended = !goes_on;
        self.last = Some(Instant::now());
        let event = Event::default().event(if goes_on { "changed" } else { "ended" }).data("now");
        Some((Ok(event), self))
    }
}

async fn changes(session: &Session, events: Call<Bytes>, every_s: Option<u64>) -> Result<Response, Failure> {
    let events = session.client.open(events).await?;
    let quiet = Duration::from_secs(every_s.unwrap_or(QUIET_INTERVAL_S).clamp(2, QUIET_INTERVAL_S));
    let changes = Changes { events, quiet, last: None, begun: Instant::now(), has_ended: false };
    Ok(Sse::new(stream::unfold(changes, Changes::next)).keep_alive(KeepAlive::default()).into_response())
}

/// `GET /ui/live`: for pages about all jobs, and about the cluster.
pub(crate) async fn of_all(session: Session, Query(query): Query<LiveQuery>) -> Result<Response, Failure> {
    changes(&session, calls::follow_events(), query.every).await
}

/// `GET /ui/jobs/{id}/live`. It ends with the job.
pub(crate) async fn of_job(session: Session, Path(job): Path<String>) -> Result<Response, Failure> {
    let job = id(&job, 'j', "job")?;
    changes(&session, calls::follow_job_events(job), None).await
}
