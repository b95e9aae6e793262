//! Counters and histograms that are updated where an event happens: for each request, proposal or sync, never
//! for each task.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::{Method, StatusCode};
use grey_api::{CommitTimes, ErrorCode};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use super::exposition::Exposition;
use super::lookups::Lookups;

/// Labels whose values are known when the binary is built: looking one up allocates nothing.
type Fixed<const LABELS: usize> = Family<[(&'static str, &'static str); LABELS], Counter>;

/// Number of the latest commits whose times are kept.
const KEPT_COMMITS: usize = 1_024;

/// The upper bounds of durations, in seconds: 0.25 ms, doubled up to about 4 s.
fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.000_25, 2.0, 15))
}

/// The outcome of a finished span's export.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpanFate {
    /// The collector accepted the span.
    Exported,
    /// The queue was full.
    Dropped,
    /// The collector did not accept the span.
    Failed,
}

impl SpanFate {
    const ALL: [SpanFate; 3] = [SpanFate::Exported, SpanFate::Dropped, SpanFate::Failed];

    fn name(self) -> &'static str {
        match self {
            SpanFate::Exported => "exported",
            SpanFate::Dropped => "dropped",
            SpanFate::Failed => "failed",
        }
    }
}

/// Counters and histograms of one node.
#[derive(Debug)]
pub struct Meters {
    started_at: SystemTime,
    commits: Histogram,
    /// Microseconds of the latest commits, in a ring; 0 for a free place.
    latest_commits: [AtomicU32; KEPT_COMMITS],
    next_commit: AtomicU64,
    syncs: Histogram,
    turns: Histogram,
    /// The longest turn since the last scrape, in microseconds.
    stall_us: AtomicU64,
    requests: Fixed<2>,
    answers: Histogram,
    refusals: Fixed<1>,
    spans: Fixed<1>,
    cache_hits: Counter,
    cache_misses: Counter,
    pub lookups: Lookups,
}

impl Default for Meters {
    fn default() -> Meters {
        let refusals = Fixed::<1>::default();
        // Create all counters at 0, so that a rate shows the first event too.
        for code in ErrorCode::ALL {
            drop(refusals.get_or_create(&[("code", code.name())]));
        }
        let spans = Fixed::<1>::default();
        for fate in SpanFate::ALL {
            drop(spans.get_or_create(&[("fate", fate.name())]));
        }
        Meters {
            started_at: SystemTime::now(),
            commits: durations(),
            latest_commits: [const { AtomicU32::new(0) }; KEPT_COMMITS],
            next_commit: AtomicU64::new(0),
            syncs: durations(),
            turns: durations(),
            stall_us: AtomicU64::new(0),
            requests: Family::default(),
            answers: durations(),
            refusals,
            spans,
            cache_hits: Counter::default(),
            cache_misses: Counter::default(),
            lookups: Lookups::default(),
        }
    }
}

impl Meters {
    /// Records the time from a proposal until it was applied.
    pub fn committed(&self, took: Duration) {
        self.commits.observe(took.as_secs_f64());
        let place = self.next_commit.fetch_add(1, Ordering::Relaxed) % KEPT_COMMITS as u64;
        if let Some(place) = usize::try_from(place).ok().and_then(|place| self.latest_commits.get(place)) {
            place.store(u32::try_from(took.as_micros()).unwrap_or(u32::MAX).max(1), Ordering::Relaxed);
        }
    }

    /// The times of the latest commits; `None` without any.
    pub fn commit_times(&self) -> Option<CommitTimes> {
        let times = self.latest_commits.iter().map(|time| time.load(Ordering::Relaxed));
        let mut times: Vec<u32> = times.filter(|time| *time > 0).collect();
        times.sort_unstable();
        let at = |percent: usize| times.get((times.len() * percent / 100).min(times.len().max(1) - 1));
        Some(CommitTimes { median_us: (*at(50)?).into(), p99_us: (*at(99)?).into() })
    }

    /// Records the time until a batch of the log was durable.
    pub fn synced(&self, took: Duration) {
        self.syncs.observe(took.as_secs_f64());
    }

    /// Records a turn of the control thread: its elapsed time and its CPU time.
    pub fn turned(&self, took: Duration, worked: Duration) {
        self.turns.observe(worked.as_secs_f64());
        self.stall_us.fetch_max(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Counts a response.
    pub fn answered(&self, method: &Method, status: StatusCode) {
        let method = match method.as_str() {
            "GET" => "get",
            "POST" => "post",
            "DELETE" => "delete",
            "HEAD" => "head",
            _ => "other",
        };
        let class = match status.as_u16() {
            100..200 => "1xx",
            200..300 => "2xx",
            300..400 => "3xx",
            400..500 => "4xx",
            _ => "5xx",
        };
        self.requests.get_or_create(&[("method", method), ("status", class)]).inc();
    }

    /// Records the time until a response began.
    pub fn answered_within(&self, took: Duration) {
        self.answers.observe(took.as_secs_f64());
    }

    /// Counts a refused request, or a refused part of a stream.
    pub fn refused(&self, code: ErrorCode) {
        self.refusals.get_or_create(&[("code", code.name())]).inc();
    }

    /// Counts the tasks of one batch of lookups in the result cache.
    pub fn looked_up(&self, hits: usize, misses: usize) {
        self.cache_hits.inc_by(hits as u64);
        self.cache_misses.inc_by(misses as u64);
    }

    /// Counts finished spans by the outcome of their export.
    pub(crate) fn spans(&self, fate: SpanFate, count: u64) {
        self.spans.get_or_create(&[("fate", fate.name())]).inc_by(count);
    }

    /// The number of spans with an outcome so far.
    #[cfg(test)]
    pub(crate) fn spans_so_far(&self, fate: SpanFate) -> u64 {
        self.spans.get_or_create(&[("fate", fate.name())]).get()
    }

    /// Exposes the metrics that every node has.
    pub fn expose_start(&self, exposition: &mut Exposition) {
        let started = self.started_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        exposition.info(env!("CARGO_PKG_VERSION"));
        exposition.seconds(
            "process_start_time",
            "Unix time at which the process started",
            started.as_secs_f64(),
        );
        exposition.metric(
            "trace_spans",
            "Finished trace spans, by result of their export",
            self.spans.clone(),
        );
    }

    /// Exposes the metrics that only a server has.
    pub fn expose(&self, exposition: &mut Exposition) {
        exposition.durations(
            "commit_duration",
            "Time from a proposal until it is committed and applied",
            self.commits.clone(),
        );
        exposition.durations(
            "store_sync_duration",
            "Time to write a batch of log entries durably",
            self.syncs.clone(),
        );
        exposition.durations(
            "control_turn_duration",
            "CPU time of one turn of the control thread, between which heartbeats are sent",
            self.turns.clone(),
        );
        exposition.seconds(
            "control_stall",
            "Longest turn of the control thread since the last scrape",
            Duration::from_micros(self.stall_us.swap(0, Ordering::Relaxed)).as_secs_f64(),
        );
        exposition.metric(
            "cache_hits",
            "Tasks whose result this server found in the cache",
            self.cache_hits.clone(),
        );
        exposition.metric(
            "cache_misses",
            "Tasks whose result this server did not find in the cache",
            self.cache_misses.clone(),
        );
        self.lookups.expose(exposition);
        exposition.metric("http_requests", "Answered requests of the client API", self.requests.clone());
        exposition.durations(
            "http_request_duration",
            "Time to answer a request of the client API, without long polls and streams",
            self.answers.clone(),
        );
        exposition.metric(
            "refusals",
            "Requests and stream parts that this server refused",
            self.refusals.clone(),
        );
    }
}
