//! Ids of spans. Every node derives the same ids for a job and its attempts, so that their spans form one trace although
//! no stored record names it.

use core::cell::Cell;

use grey_core::{AttemptId, JobId};
use grey_proof::{Digest, DigestBuilder};
use opentelemetry::trace::{SpanId, TraceId};
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator};

thread_local! {
    /// The ids of the next span that this thread starts, where they are not random.
    static NEXT: Cell<(Option<TraceId>, Option<SpanId>)> = const { Cell::new((None, None)) };
}

/// Starts a span with given ids.
pub(super) fn with_ids<T>(trace: TraceId, span: SpanId, start: impl FnOnce() -> T) -> T {
    NEXT.set((Some(trace), Some(span)));
    let started = start();
    NEXT.set((None, None));
    started
}

/// Random ids, except within `with_ids`.
#[derive(Debug, Default)]
pub(super) struct Ids(RandomIdGenerator);

impl IdGenerator for Ids {
    fn new_trace_id(&self) -> TraceId {
        NEXT.get().0.unwrap_or_else(|| self.0.new_trace_id())
    }

    fn new_span_id(&self) -> SpanId {
        NEXT.get().1.unwrap_or_else(|| self.0.new_span_id())
    }
}

fn digest(domain: &str, cluster: &Digest, numbers: &[u64]) -> Digest {
    let mut digest = DigestBuilder::domain(domain);
    digest.field(&cluster.0);
    numbers.iter().for_each(|number| digest.field(&number.to_be_bytes()));
    digest.finish()
}

fn span_id(digest: &Digest) -> SpanId {
    let [a, b, c, d, e, f, g, h, ..] = digest.0;
    SpanId::from_bytes([a, b, c, d, e, f, g, h])
}

/// The trace of a job and of all its attempts, and the job's own span.
pub(super) fn of_job(cluster: &Digest, job: JobId) -> (TraceId, SpanId) {
    let digest = digest("grey/trace/job/v1", cluster, &[job.0]);
    let mut trace = [0; 16];
    trace.iter_mut().zip(digest.0.iter().rev()).for_each(|(to, from)| *to = *from);
    (TraceId::from_bytes(trace), span_id(&digest))
}

/// The span of an attempt.
pub(super) fn of_attempt(cluster: &Digest, attempt: AttemptId) -> SpanId {
    span_id(&digest("grey/trace/attempt/v1", cluster, &[attempt.task.0, attempt.epoch.0.into()]))
}
