//! The queue of finished spans, and the task that exports them in batches.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_api::Trust;
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig};
use opentelemetry_otlp::{SpanExporter as OtlpExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter, SpanProcessor};
use tokio::sync::{mpsc, oneshot};

use super::http::HttpExporter;
use crate::config::TracesConfig;
use crate::error::NodeError;
use crate::metrics::{Meters, SpanFate};
use crate::spawn::spawn_future;

/// Capacity of the queue. Further spans are dropped. Each takes about 1 KB.
const QUEUE_SPANS: usize = 4_096;
/// The most spans of one request to the collector.
const BATCH_SPANS: usize = 512;
/// Time to collect further spans for a batch.
const GATHER: Duration = Duration::from_millis(500);
/// Time limit for the export of a batch, including retries.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the export of all queued spans when the node stops.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval of warnings while exports fail.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(300);
/// The largest file of certificates, in bytes.
const MAX_CA_BYTES: u64 = 1024 * 1024;

/// The queue of finished spans.
#[derive(Debug)]
pub(super) struct Queue {
    spans: mpsc::Sender<SpanData>,
    meters: Arc<Meters>,
}

impl SpanProcessor for Queue {
    fn on_start(&self, _: &mut opentelemetry_sdk::trace::Span, _: &opentelemetry::Context) {}

    fn on_end(&self, span: SpanData) {
        // The end of a span must never wait for the collector.
        if self.spans.try_send(span).is_err() {
            self.meters.spans(SpanFate::Dropped, 1);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

/// The export task.
pub(super) struct Exporting(mpsc::Sender<oneshot::Sender<()>>);

impl Exporting {
    /// Waits until all queued spans are exported or have failed, for at most `FLUSH_TIMEOUT`.
    pub(super) async fn flush(&self) {
        let (reply, flushed) = oneshot::channel();
        let flush = async {
            if self.0.send(reply).await.is_ok() {
                drop(flushed.await);
            }
        };
        if tokio::time::timeout(FLUSH_TIMEOUT, flush).await.is_err() {
            tracing::info!(
                "trace export failed at shutdown: the collector did not take the last spans in time"
            );
        }
    }
}

/// The client of a collector.
#[derive(Debug)]
pub(super) enum Exporter {
    Grpc(Box<OtlpExporter>),
    Http(Box<HttpExporter>),
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        match self {
            Exporter::Grpc(exporter) => exporter.export(batch).await,
            Exporter::Http(exporter) => exporter.export(batch).await,
        }
    }
}

/// Creates the client of the collector.
pub(super) fn exporter(config: &TracesConfig, resource: &Resource) -> Result<Exporter, NodeError> {
    let unusable = |reason: String| NodeError::Traces { endpoint: config.endpoint.clone(), reason };
    config.check().map_err(unusable)?;
    let ca_file = config.ca_file.as_ref().filter(|_| config.endpoint.starts_with("https:"));
    if config.is_http() {
        let trust = ca_file.map(|path| {
            let trust = Trust::from_pem(&read_ca(path)?);
            trust.map_err(|error| unusable(format!("{}: {error}", path.display())))
        });
        let exporter = HttpExporter::new(&config.endpoint, trust.transpose()?, resource);
        return exporter
            .map(|exporter| Exporter::Http(Box::new(exporter)))
            .ok_or_else(|| unusable("it names no host".to_owned()));
    }
    let mut builder = OtlpExporter::builder()
        .with_tonic()
        .with_endpoint(config.endpoint.clone())
        .with_timeout(EXPORT_TIMEOUT);
    if let Some(path) = ca_file {
        let pem = read_ca(path)?;
        builder = builder.with_tls_config(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)));
    }
    let mut exporter = builder.build().map_err(|error| unusable(error.to_string()))?;
    exporter.set_resource(resource);
    Ok(Exporter::Grpc(Box::new(exporter)))
}

fn read_ca(path: &Path) -> Result<Vec<u8>, NodeError> {
    let failed = NodeError::io("read", path.display());
    match std::fs::metadata(path) {
        Ok(about) if about.len() > MAX_CA_BYTES => Err(NodeError::Damaged {
            file: path.display().to_string(),
            reason: format!("the file must have certificates, and at most {MAX_CA_BYTES} bytes"),
        }),
        Ok(_) => std::fs::read(path).map_err(failed),
        Err(error) => Err(failed(error)),
    }
}

/// Starts the export task.
pub(super) fn start(exporter: impl SpanExporter + 'static, meters: Arc<Meters>) -> (Queue, Exporting) {
    let (spans, queued) = mpsc::channel(QUEUE_SPANS);
    let (flush, flushes) = mpsc::channel(1);
    let telling = Telling { exporter, meters: meters.clone(), said: None, lost_unsaid: 0 };
    spawn_future(telling.run(queued, flushes));
    (Queue { spans, meters }, Exporting(flush))
}

struct Telling<E> {
    exporter: E,
    meters: Arc<Meters>,
    /// The time of the last warning, until an export succeeds.
    said: Option<Instant>,
    /// Spans that were lost since that warning.
    lost_unsaid: u64,
}

impl<E: SpanExporter> Telling<E> {
    async fn run(
        mut self,
        mut queued: mpsc::Receiver<SpanData>,
        mut flushes: mpsc::Receiver<oneshot::Sender<()>>,
    ) {
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                count = queued.recv_many(&mut batch, BATCH_SPANS) => {
                    if count == 0 {
                        return;
                    }
                    if batch.len() < BATCH_SPANS {
                        self.gather(&mut queued, &mut batch, &mut flushes).await;
                    }
                    self.export(core::mem::take(&mut batch)).await;
                }
                Some(reply) = flushes.recv() => self.flush(&mut queued, Vec::new(), reply).await,
            }
        }
    }

    /// Waits for more spans until the batch is full, `GATHER` has passed, or a flush is requested.
    async fn gather(
        &mut self,
        queued: &mut mpsc::Receiver<SpanData>,
        batch: &mut Vec<SpanData>,
        flushes: &mut mpsc::Receiver<oneshot::Sender<()>>,
    ) {
        let due = tokio::time::sleep(GATHER);
        tokio::pin!(due);
        while batch.len() < BATCH_SPANS {
            let room = BATCH_SPANS - batch.len();
            tokio::select! {
                () = &mut due => return,
                count = queued.recv_many(batch, room) => if count == 0 { return },
                Some(reply) = flushes.recv() => {
                    return self.flush(queued, core::mem::take(batch), reply).await;
                }
            }
        }
    }

    async fn flush(
        &mut self,
        queued: &mut mpsc::Receiver<SpanData>,
        mut batch: Vec<SpanData>,
        reply: oneshot::Sender<()>,
    ) {
        // Export only the spans that are queued already. New ones must not prolong the flush without end.
        let mut left = batch.len() + queued.len();
        while left > 0 {
            while batch.len() < BATCH_SPANS.min(left) {
                match queued.try_recv() {
                    Ok(span) => batch.push(span),
                    Err(_) => break,
                }
            }
            left = left.saturating_sub(batch.len().max(1));
            self.export(core::mem::take(&mut batch)).await;
        }
        // The caller may have stopped waiting.
        let _ = reply.send(());
    }

    async fn export(&mut self, batch: Vec<SpanData>) {
        if batch.is_empty() {
            return;
        }
        let count = batch.len() as u64;
        let outcome = tokio::time::timeout(EXPORT_TIMEOUT, self.exporter.export(batch)).await;
        let reason = match outcome {
            Ok(Ok(())) => {
                self.meters.spans(SpanFate::Exported, count);
                if self.said.take().is_some() {
                    tracing::info!(lost = self.lost_unsaid, "trace export works again");
                    self.lost_unsaid = 0;
                }
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {} s", EXPORT_TIMEOUT.as_secs()),
        };
        self.meters.spans(SpanFate::Failed, count);
        self.lost_unsaid = self.lost_unsaid.saturating_add(count);
        if self.said.is_none_or(|said| said.elapsed() >= PROGRESS_INTERVAL) {
            self.said = Some(Instant::now());
            tracing::warn!(
                lost = self.lost_unsaid,
                reason,
                "trace export failed; spans are dropped until the collector accepts them"
            );
            self.lost_unsaid = 0;
        }
    }
}
