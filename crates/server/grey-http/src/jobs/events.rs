//! Events as they happen (server-sent events).
//!
//! A client that reconnects sends the id of its last event in `Last-Event-ID`, and gets every event after it. If the
//! server has removed some of them, the stream has an event `lagged`.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Path, State};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, Stream, StreamExt};
use grey_api::{ErrorCode, Problem};
use grey_core::{Event as CoreEvent, EventKind, JobId, TenantId};
use grey_replica::Replica;
use grey_server::auth::{Principal, Scope, Visible};
use grey_server::node::{ActivityGuard, LiveState, Monitoring, Node, StoredWork};
use grey_server::threads::{EventId, event_message};
use grey_server::views;

use crate::open_stream::Session;
use crate::reply::{Refusal, value};

/// Jobs whose tenant a listener remembers. For further jobs it reads the tenant again at each event.
const JOBS_KNOWN: usize = 10_000;
/// Events that are read at once.
const EVENTS_READ: usize = 256;
/// A stream ends after this many consecutive checks that found no leader.
const CHECKS_WITHOUT_LEADER: u32 = 3;
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

type Sent = Result<Event, Infallible>;

fn event<T: serde::Serialize>(name: &str, id: EventId, data: &T) -> Event {
    let text = serde_json::to_string(data).unwrap_or_default();
    Event::default().event(name).id(id.to_string()).data(text)
}

/// The place at which a stream begins.
struct Place {
    /// The reader's place in the log of events.
    reader: u64,
    /// Whether events are missing between the client's last one and the place.
    has_gap: bool,
}

/// The place after the client's last event, if it names one.
async fn place(node: &Node, headers: &HeaderMap) -> Result<Option<Place>, Refusal> {
    let Some(after) = headers.get(LAST_EVENT_ID) else { return Ok(None) };
    let after: EventId = value("Last-Event-ID", after.to_str().unwrap_or_default())?;
    // This server may have become the leader a moment ago, and must have applied the entry of the event.
    let applied = node.live.control.read_linearizable(|replica| replica.state().applied_index()).await?;
    if after.index > applied {
        let detail = format!("`Last-Event-ID` is {after}, and the cluster's last entry is {applied}");
        let problem = Problem::new(ErrorCode::InvalidRequest, detail).field("Last-Event-ID");
        return Err(Refusal(problem.hint("leave the header out to follow from now on")));
    }
    Ok(Some(match node.monitoring.events.resume(after) {
        Some(reader) => Place { reader, has_gap: false },
        None => Place { reader: node.monitoring.events.now(), has_gap: true },
    }))
}

/// The jobs whose events a stream has.
enum Topic {
    /// One job. The stream ends with it.
    Job(JobId),
    /// All jobs of a scope. `known` has jobs with events that have not ended, and whether the scope covers them.
    Scope { scope: Visible, known: BTreeMap<JobId, bool> },
}

/// The tenant of a job of which this server has applied an event. The read is local, because a stream continues after its
/// server has stopped leading.
async fn tenant_of(stored: &StoredWork, job: JobId) -> Result<Option<TenantId>, Problem> {
    let read = move |replica: &Replica| {
        let state = replica.state();
        (state.jobs().get(&job).map(|job| job.info.tenant), state.applied_index())
    };
    match stored.live.control.read_local(read).await? {
        (Some(tenant), _) => Ok(Some(tenant)),
        (None, index) => {
            stored.live.control.wait_for_history(index).await?;
            stored.live.control.wait_for_missing_history().await?;
            views::tenant_of_ended_job(stored, job)
        }
    }
}

/// A stream of events.
struct Listener {
    node: Arc<Node>,
    topic: Topic,
    reader: u64,
    /// Events that were read and not sent.
    read: VecDeque<(EventId, CoreEvent)>,
    has_ended: bool,
    /// An open stream keeps the node from being idle.
    _open: ActivityGuard,
}

impl Listener {
    fn new(node: &Arc<Node>, topic: Topic, reader: u64) -> Listener {
        let (node, open) = (node.clone(), node.monitoring.activity.enter());
        Listener { node, topic, reader, read: VecDeque::new(), has_ended: false, _open: open }
    }

    /// Whether an event belongs to the stream.
    async fn hears(&mut self, event: &CoreEvent) -> Result<bool, Problem> {
        let (scope, known) = match &mut self.topic {
            Topic::Job(job) => return Ok(*job == event.job),
            Topic::Scope { scope: Visible { scope: Scope::All, .. }, .. } => return Ok(true),
            Topic::Scope { scope, known } => (&*scope, known),
        };
        let is_covered = match known.get(&event.job) {
            Some(is_covered) => *is_covered,
            None => tenant_of(&self.node.stored, event.job).await?.is_some_and(|tenant| scope.has(tenant)),
        };
        if matches!(event.kind, EventKind::Ended(_)) || known.len() >= JOBS_KNOWN {
            known.remove(&event.job);
        } else {
            known.insert(event.job, is_covered);
        }
        Ok(is_covered)
    }

    /// The next event of the stream, or how many events a slow client has missed; `None` at the stream's end.
    async fn next(&mut self) -> Option<Event> {
        loop {
            while let Some((id, found)) = self.read.pop_front() {
                match self.hears(&found).await {
                    Ok(true) => {}
                    Ok(false) => continue,
                    // The event may belong to the stream.
                    Err(_) => return Some(event("lagged", id, &serde_json::json!({ "missed": null }))),
                }
                self.has_ended = matches!((&self.topic, &found.kind), (Topic::Job(_), EventKind::Ended(_)));
                let message = event_message(&found);
                return Some(event(&message.kind, id, &message));
            }
            if self.has_ended {
                return None;
            }
            self.node.monitoring.events.wait(self.reader).await;
            let news = self.node.monitoring.events.read(&mut self.reader, EVENTS_READ);
            let before = self.reader.saturating_sub(news.events.len() as u64);
            self.read.extend(news.events);
            if news.missed > 0 {
                return self.after_gap(before, news.missed).await;
            }
        }
    }

    /// Tells of missed events. If the end of the stream's job is among them, its status ends the stream.
    async fn after_gap(&mut self, before: u64, missed: u64) -> Option<Event> {
        if let Topic::Job(job) = self.topic {
            // After an error the client reconnects, and gets the status for the same gap.
            let status = views::job(&self.node.stored, job).await.ok()?;
            let has_rest = self.read.iter().any(|(_, event)| is_news(event, job));
            if status.ended && !has_rest && !has_news(&self.node.monitoring, self.reader, job) {
                self.has_ended = true;
                return Some(event("job", self.node.monitoring.events.id_before(before), &status));
            }
        }
        Some(lagged(&self.node.monitoring, before, Some(missed)))
    }

    fn stream(self) -> impl Stream<Item = Sent> {
        stream::unfold(self, |mut listener| async move {
            let next = if listener.has_ended { None } else { listener.next().await };
            next.map(|event| (Ok(event), listener))
        })
    }
}

/// Says that events before a reader's place are missing. `missed` is their number, if it is known.
fn lagged(monitoring: &Monitoring, reader: u64, missed: Option<u64>) -> Event {
    event("lagged", monitoring.events.id_before(reader), &serde_json::json!({ "missed": missed }))
}

/// Resolves when this server has had no leader for longer than an election takes. A server that is blocked or cut off
/// applies no entries, so its streams would stay silent while the cluster works.
async fn until_cut_off(live: Arc<LiveState>) {
    let mut checks_without_leader = 0;
    while checks_without_leader < CHECKS_WITHOUT_LEADER {
        tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        let leads = live.leads();
        let follows = |replica: &Replica| replica.leader() != 0 && !replica.is_leader_silent();
        let has_leader = leads || live.control.read_local(follows).await.unwrap_or(false);
        checks_without_leader = if has_leader { 0 } else { checks_without_leader + 1 };
    }
}

fn response(
    live: &Arc<LiveState>,
    events: impl Stream<Item = Sent> + Send + 'static,
    session: Session,
) -> Response {
    let events = events.take_until(session.over()).take_until(until_cut_off(live.clone()));
    Sse::new(events).keep_alive(KeepAlive::default()).into_response()
}

/// `GET /v1/events`.
pub(crate) async fn all(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let session = Session::open(&node, principal.clone()).await?;
    let place = place(&node, &headers).await?;
    let Place { reader, has_gap } =
        place.unwrap_or(Place { reader: node.monitoring.events.now(), has_gap: false });
    let gap = has_gap.then(|| Ok(lagged(&node.monitoring, reader, None)));
    let topic = Topic::Scope { scope: principal.visible(), known: BTreeMap::new() };
    Ok(response(&node.live, stream::iter(gap).chain(Listener::new(&node, topic, reader).stream()), session))
}

/// `GET /v1/jobs/{id}/events`: the job's status, then its events. A client that reconnects gets the events after its
/// last one, or the status again if some of them are missing.
pub(crate) async fn of_job(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    let session = Session::open(&node, principal).await?;
    let resumed = place(&node, &headers).await?;
    // The status may already show the first events after this place.
    let reader = resumed.as_ref().map_or_else(|| node.monitoring.events.now(), |place| place.reader);
    let status = views::job(&node.stored, id).await?;
    let is_continued = resumed.as_ref().is_some_and(|place| !place.has_gap);
    let first = (!is_continued).then(|| Ok(event("job", node.monitoring.events.id_before(reader), &status)));
    if status.ended && !has_news(&node.monitoring, reader, id) {
        return Ok(match first {
            Some(first) => Sse::new(stream::iter([first])).into_response(),
            // Clients reconnect at the end of a stream until they get this status.
            None => StatusCode::NO_CONTENT.into_response(),
        });
    }
    let events = Listener::new(&node, Topic::Job(id), reader).stream();
    Ok(response(&node.live, stream::iter(first).chain(events), session))
}

/// Whether an event belongs to a job's stream. Verdicts do not count: they can follow the job's end.
fn is_news(event: &CoreEvent, job: JobId) -> bool {
    event.job == job && !matches!(event.kind, EventKind::Verified { .. })
}

/// Whether there are events of a job after a reader's place.
fn has_news(monitoring: &Monitoring, mut reader: u64, job: JobId) -> bool {
    loop {
        let news = monitoring.events.read(&mut reader, EVENTS_READ);
        if news.events.iter().any(|(_, event)| is_news(event, job)) {
            return true;
        }
        if news.events.is_empty() {
            return false;
        }
    }
}
