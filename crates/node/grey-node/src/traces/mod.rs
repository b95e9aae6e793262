//! OpenTelemetry spans of requests at servers and of attempts at workers, exported to a collector by OTLP.
//! docs/reference/metrics.md lists their names.
//!
//! The spans of a job and of its attempts form one trace. The job's span links to the request that submitted it, because
//! one request can have thousands of attempts.
//!
//! A finished span enters a bounded queue, which one task exports. Requests and attempts never wait for the
//! collector: spans that it does not accept in time are dropped and counted.

mod context;
mod export;
mod http;
mod ids;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::{HeaderMap, Method, StatusCode};
use export::{Exporting, Queue};
use grey_api::percent_decoded;
use grey_core::{AttemptId, AttemptResult, GpuSeries, JobId, Outcome, Usage};
use grey_proof::Digest;
use ids::Ids;
use opentelemetry::trace::{
    Link, Span as _, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt, TraceFlags, TraceState,
    TracerProvider,
};
use opentelemetry::{Context, Key, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, SdkTracer, SdkTracerProvider, ShouldSample, Span};

use crate::config::TracesConfig;
use crate::error::NodeError;
use crate::metrics::Meters;

/// The service name if OTEL_SERVICE_NAME is not set.
const SERVICE: &str = "grey";
/// Health checks repeat all the time, so their requests have no spans.
const HEALTH: &str = "/health/";
/// Length at which a span cuts off a request's path, in bytes.
const PATH_BYTES: usize = 256;
/// Methods that spans name. Others are `_OTHER`.
const METHODS: [Method; 6] =
    [Method::GET, Method::POST, Method::PUT, Method::DELETE, Method::HEAD, Method::OPTIONS];

/// The node that exports spans.
pub struct SpanSource<'a> {
    pub cluster: Digest,
    pub node: Digest,
    /// The node's name. A local cluster has none.
    pub name: Option<&'a str>,
    /// `server`, `worker`, or `local` for both in one process.
    pub role: &'static str,
}

/// Creates a node's spans and exports them to a collector.
pub struct Traces {
    tracer: SdkTracer,
    cluster: Digest,
    /// The sampling decision for new traces.
    sampler: Sampler,
    /// The tracer stops when this is dropped.
    _provider: SdkTracerProvider,
    exporting: Exporting,
}

impl Traces {
    /// Starts the export of a node's spans if a collector is configured. Must be called in the node's
    /// runtime. The collector need not be reachable.
    pub fn start(
        config: Option<&TracesConfig>,
        teller: &SpanSource<'_>,
        meters: Arc<Meters>,
    ) -> Result<Option<Arc<Traces>>, NodeError> {
        let Some(config) = config else { return Ok(None) };
        match Traces::to(config, teller, meters) {
            Ok(traces) => Ok(Some(traces)),
            Err(error) if config.is_shared => {
                tracing::warn!(
                    %error,
                    "traces are off, because OTEL_EXPORTER_OTLP_ENDPOINT is not usable; set --traces-endpoint and --traces-ca-file, or \
                     --traces-endpoint none to turn them off without this warning"
                );
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn to(
        config: &TracesConfig,
        teller: &SpanSource<'_>,
        meters: Arc<Meters>,
    ) -> Result<Arc<Traces>, NodeError> {
        // Attributes that an operator sets for all programs precede Grey's own.
        let given = Resource::builder().build();
        let is_free = |key: &'static str| given.get(&Key::from_static_str(key)).is_none();
        let mut attributes = vec![
            KeyValue::new("grey.cluster", teller.cluster.to_string()),
            KeyValue::new("grey.node", teller.node.to_string()),
            KeyValue::new("grey.role", teller.role),
        ];
        attributes.extend(teller.name.map(|name| KeyValue::new("grey.node.name", name.to_owned())));
        let own = [
            ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
            ("service.instance.id", teller.node.to_string()),
        ];
        let own = own.into_iter().filter(|(key, _)| is_free(key));
        attributes.extend(own.map(|(key, value)| KeyValue::new(key, value)));
        // The SDK leaves the escapes of `OTEL_RESOURCE_ATTRIBUTES` in the values. `OTEL_SERVICE_NAME` has none.
        let is_named = std::env::var_os("OTEL_SERVICE_NAME").is_some_and(|name| !name.is_empty());
        let escaped = given.iter().filter(|(key, _)| !is_named || key.as_str() != "service.name");
        let decoded =
            escaped.map(|(key, value)| KeyValue::new(key.clone(), percent_decoded(&value.as_str())));
        let mut resource = Resource::builder().with_attributes(decoded).with_attributes(attributes);
        let name = given.get(&Key::from_static_str("service.name"));
        // Without a name, the SDK chooses `unknown_service`.
        if name.is_none_or(|name| name.as_str().starts_with("unknown_service")) {
            resource = resource.with_service_name(SERVICE);
        }
        let resource = resource.build();
        let exporter = export::exporter(config, &resource)?;
        let (queue, exporting) = export::start(exporter, meters);
        tracing::info!(collector = config.endpoint, "exporting traces");
        Ok(Arc::new(Traces::new(queue, exporting, resource, config.sampled_per_million, teller.cluster)))
    }

    fn new(
        queue: Queue,
        exporting: Exporting,
        resource: Resource,
        sampled_per_million: u32,
        cluster: Digest,
    ) -> Traces {
        let ratio = f64::from(sampled_per_million) / 1_000_000.0;
        let sampler = Sampler::TraceIdRatioBased(ratio);
        let provider = SdkTracerProvider::builder()
            .with_id_generator(Ids::default())
            .with_span_processor(queue)
            .with_sampler(Sampler::ParentBased(Box::new(sampler.clone())))
            .with_resource(resource)
            .build();
        Traces { tracer: provider.tracer("grey"), cluster, sampler, _provider: provider, exporting }
    }

    /// Starts the span of a request, in the trace that its headers name. The headers then name the new span,
    /// so that the leader continues the trace if the request is forwarded. The request is its method, scheme and path.
    pub fn request(
        &self,
        (method, scheme, path): (&Method, &'static str, &str),
        route: Option<&str>,
        id: &str,
        headers: &mut HeaderMap,
    ) -> Option<RequestSpan> {
        if path.starts_with(HEALTH) {
            return None;
        }
        let method = if METHODS.contains(method) { method.as_str() } else { "_OTHER" };
        let name = route.map_or_else(|| method.to_owned(), |route| format!("{method} {route}"));
        let shown = path.get(..path.floor_char_boundary(PATH_BYTES)).unwrap_or_default();
        let mut attributes = vec![
            KeyValue::new("http.request.method", method.to_owned()),
            KeyValue::new("url.scheme", scheme),
            KeyValue::new("url.path", shown.to_owned()),
            KeyValue::new("grey.request", id.to_owned()),
        ];
        attributes.extend(route.map(|route| KeyValue::new("http.route", route.to_owned())));
        let span = SpanBuilder::from_name(name)
            .with_kind(SpanKind::Server)
            .with_attributes(attributes)
            .start_with_context(&self.tracer, &context::parent(headers));
        context::put(span.span_context(), headers);
        Some(RequestSpan(span))
    }

    /// Exports the span of a new job, with a link to the request that submitted it. `headers` are the request's; a
    /// run of a schedule has none.
    pub fn submitted(&self, job: JobId, tasks: u32, headers: Option<&HeaderMap>) {
        let (trace, id) = ids::of_job(&self.cluster, job);
        let request = headers.map(|headers| context::parent(headers).span().span_context().clone());
        let attributes =
            [KeyValue::new("grey.job", job.to_string()), KeyValue::new("grey.tasks", i64::from(tasks))];
        let span = SpanBuilder::from_name("job")
            .with_kind(SpanKind::Producer)
            .with_attributes(attributes)
            .with_links(request.into_iter().map(|request| Link::new(request, Vec::new(), 0)).collect());
        ids::with_ids(trace, id, || span.start_with_context(&self.tracer, &Context::new())).end();
    }

    /// The context of a job's span, with the same sampling decision on every node.
    fn job_context(&self, job: JobId) -> SpanContext {
        let (trace, id) = ids::of_job(&self.cluster, job);
        let sampled = self.sampler.should_sample(None, trace, "job", &SpanKind::Producer, &[], &[]);
        let is_sampled = sampled.decision == SamplingDecision::RecordAndSample;
        let flags = if is_sampled { TraceFlags::SAMPLED } else { TraceFlags::default() };
        SpanContext::new(trace, id, flags, true, TraceState::default())
    }

    /// The `traceparent` (W3C Trace Context) for the processes of an attempt, whose spans are then below the attempt's.
    pub fn traceparent(&self, job: JobId, attempt: AttemptId) -> String {
        let job = self.job_context(job);
        let span = ids::of_attempt(&self.cluster, attempt);
        format!("00-{}-{span}-{:02x}", job.trace_id(), job.trace_flags().to_u8())
    }

    /// Exports the span of an attempt that has ended, in the trace of its job.
    pub fn attempt(
        &self,
        attempt: AttemptId,
        job: Option<JobId>,
        result: &AttemptResult,
        usage: &Usage,
        gpus: Option<&GpuSeries>,
    ) {
        let begun = at(usage.started_at_ms);
        let mut attributes = vec![
            KeyValue::new("grey.task", attempt.task.to_string()),
            KeyValue::new("grey.attempt", i64::from(attempt.epoch.0)),
            KeyValue::new("grey.outcome", result.outcome.class()),
            KeyValue::new("grey.exit_code", i64::from(result.outcome.exit_code())),
            KeyValue::new("grey.sandbox", result.sandbox.name()),
            KeyValue::new("grey.cpu_time_us", whole(usage.cpu_time_us)),
            KeyValue::new("grey.peak_memory_bytes", whole(usage.peak_memory_bytes)),
        ];
        if let Some(percent) = gpus.and_then(GpuSeries::load_percent) {
            attributes.push(KeyValue::new("grey.gpu_load_percent", whole(percent)));
        }
        if let Some(bytes) = gpus.and_then(GpuSeries::peak_memory_bytes) {
            attributes.push(KeyValue::new("grey.peak_gpu_memory_bytes", whole(bytes)));
        }
        attributes.extend(job.map(|job| KeyValue::new("grey.job", job.to_string())));
        let parent = job
            .map_or_else(Context::new, |job| Context::new().with_remote_span_context(self.job_context(job)));
        let span = SpanBuilder::from_name("attempt")
            .with_kind(SpanKind::Internal)
            .with_start_time(begun)
            .with_attributes(attributes);
        let start = || span.start_with_context(&self.tracer, &parent);
        let mut span = match job {
            Some(job) => {
                let (trace, _) = ids::of_job(&self.cluster, job);
                ids::with_ids(trace, ids::of_attempt(&self.cluster, attempt), start)
            }
            None => start(),
        };
        if result.outcome != Outcome::Exited(0) {
            span.set_status(Status::error(result.outcome.class()));
        }
        span.end_with_timestamp(begun + Duration::from_micros(usage.duration_us));
    }

    /// Waits until all queued spans are exported, for a limited time. Later spans are exported if there is time.
    pub async fn flush(&self) {
        self.exporting.flush().await;
    }
}

fn at(wall_ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(wall_ms)
}

fn whole(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The span of a request in flight. If it is dropped before the response, it has no status code.
pub struct RequestSpan(Span);

impl RequestSpan {
    /// The trace's id, if the trace is sampled.
    pub fn trace(&self) -> Option<String> {
        let context: &SpanContext = self.0.span_context();
        context.is_sampled().then(|| context.trace_id().to_string())
    }

    /// Ends the span with the response's status, and with the error code of a refusal.
    pub fn answered(mut self, status: StatusCode, code: Option<&'static str>) {
        self.0.set_attribute(KeyValue::new("http.response.status_code", i64::from(status.as_u16())));
        if let Some(code) = code {
            self.0.set_attribute(KeyValue::new("error.type", code));
        }
        // An error of the client is no failure of the server.
        if status.is_server_error() {
            self.0.set_status(Status::error(code.unwrap_or_default()));
        }
        self.0.end();
    }
}

#[cfg(test)]
mod tests;
