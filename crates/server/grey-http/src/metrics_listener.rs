//! The HTTP listener for metrics: one path, a bounded number of connections, and one sample for scrapes that
//! arrive together.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::http::{Method, Request, Response, StatusCode, header};
use grey_api::BackupStatus;
use grey_node::attempts::messages::WorkerMessage;
use grey_node::error::NodeError;
use grey_node::listening::bindable;
use grey_node::metrics::{Exposition, Meters, encoded_for, process};
use grey_node::node_client::{RECEIVED, SENT};
use grey_server::messages::Message;
use grey_server::node::Node;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::task::JoinSet;

const PATH: &str = "/metrics";
/// Connections at once; more wait in the system's queue.
const CONNECTIONS: usize = 16;
/// Time limit for a connection, which serves one request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the samples of the node's threads.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Scrapes within this time get the same text, which bounds their total cost.
const SCRAPE_CACHE_TIME: Duration = Duration::from_millis(250);

/// The sources of the metrics.
pub struct Source {
    pub meters: Arc<Meters>,
    pub data_dir: PathBuf,
    /// The node's certificate; a local cluster has none.
    pub identity: Option<grey_trust::IdentityHandle>,
    /// The server of this process, where it has one.
    pub server: Option<Arc<Node>>,
    /// The worker of this process, where it has one.
    pub worker: Option<Sender<WorkerMessage>>,
}

/// A listener that ends when it is dropped.
pub struct MetricsListener {
    /// The bound address, with the actual port.
    pub address: SocketAddr,
    _tasks: JoinSet<()>,
}

/// Starts the listener, if the node has an address for it.
pub async fn listen_if_configured(
    address: Option<SocketAddr>,
    source: Source,
) -> Result<Option<MetricsListener>, NodeError> {
    let Some(address) = address else { return Ok(None) };
    listen(address, source).await.map(Some)
}

async fn listen(address: SocketAddr, source: Source) -> Result<MetricsListener, NodeError> {
    let bound = TcpListener::bind(bindable(address)).await;
    let listener = bound.map_err(NodeError::listening(address, "--metrics-listen"))?;
    let address = listener.local_addr().map_err(NodeError::io("listen on", address))?;
    let mut tasks = JoinSet::new();
    tasks.spawn(accept(listener, Arc::new(Scrapes { source, last: Mutex::default() })));
    tracing::info!(%address, "serving metrics");
    Ok(MetricsListener { address, _tasks: tasks })
}

async fn accept(listener: TcpListener, scrapes: Arc<Scrapes>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let Ok(place) = places.clone().acquire_owned().await else { return };
        // Drop the tasks that have ended.
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) => {
                let scrapes = scrapes.clone();
                connections.spawn(async move {
                    let _place = place;
                    // A connection that takes longer is closed. The client can retry.
                    drop(tokio::time::timeout(ANSWER_TIMEOUT, answer(stream, scrapes)).await);
                });
            }
            Err(error) => {
                // The process may have run out of file descriptors. Ending connections free some.
                tracing::warn!(%error, "accepting a connection for metrics failed");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

async fn answer(stream: TcpStream, scrapes: Arc<Scrapes>) {
    let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
        let scrapes = scrapes.clone();
        async move { Ok::<Response<Body>, Infallible>(scrapes.answer(&request).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection for metrics broke");
    }
}

/// The sources, and the text of the last scrape.
struct Scrapes {
    source: Source,
    last: Mutex<Option<(Instant, Bytes)>>,
}

/// The error for a request that is not a scrape, found before any sample is taken.
fn refusal<T>(request: &Request<T>) -> Option<(StatusCode, &'static str)> {
    // A page in a browser of the same machine may reach the port.
    if request.headers().contains_key(header::ORIGIN) {
        return Some((StatusCode::FORBIDDEN, "requests from web pages are refused\n"));
    }
    if request.uri().path() != PATH {
        return Some((StatusCode::NOT_FOUND, "metrics are at /metrics\n"));
    }
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    (!is_read).then_some((StatusCode::METHOD_NOT_ALLOWED, "use GET or HEAD\n"))
}

fn response(status: StatusCode, media_type: &'static str, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(media_type));
    response
}

impl Scrapes {
    async fn answer<T>(&self, request: &Request<T>) -> Response<Body> {
        if let Some((status, why)) = refusal(request) {
            return response(status, "text/plain", why);
        }
        match tokio::time::timeout(SAMPLE_TIMEOUT, self.text()).await {
            Ok(Some(text)) => {
                let (media_type, body) = encoded_for(request.headers(), text);
                response(StatusCode::OK, media_type, body)
            }
            _ => response(
                StatusCode::SERVICE_UNAVAILABLE,
                "text/plain",
                "the node did not provide its metrics\n",
            ),
        }
    }

    /// The metrics as text, at most `SCRAPE_CACHE_TIME` old.
    async fn text(&self) -> Option<Bytes> {
        let mut last = self.last.lock().await;
        if let Some((_, text)) = last.as_ref().filter(|(at, _)| at.elapsed() < SCRAPE_CACHE_TIME) {
            return Some(text.clone());
        }
        let text = Bytes::from(self.source.text().await?);
        *last = Some((Instant::now(), text.clone()));
        Some(text)
    }
}

impl Source {
    /// Samples all sources. `None` if a thread of the node has ended.
    async fn text(&self) -> Option<String> {
        let mut exposition = Exposition::default();
        self.meters.expose_start(&mut exposition);
        process::expose(&mut exposition, &self.data_dir);
        exposition.totals(
            "transfer_bytes",
            "Bytes of files and snapshots exchanged with other nodes",
            [("sent", &SENT), ("received", &RECEIVED)]
                .map(|(way, traffic)| (vec![("direction", way.to_owned())], traffic.bytes())),
        );
        exposition.gauge(
            "certificate_expires_seconds",
            "Unix time at which the node's certificate expires; 0 if there is none",
            self.identity.as_ref().map_or(0, |identity| identity.expires_ms() / 1_000),
        );
        if let Some(node) = &self.server {
            let (reply, sample) = oneshot::channel();
            node.live.control.sender.send(Message::CollectMetrics(reply)).ok()?;
            sample.await.ok()?.expose(&mut exposition);
            self.meters.expose(&mut exposition);
            expose_node(node, &mut exposition);
            let status = super::cluster::status(node, grey_server::auth::Scope::Nothing, true).await.ok()?;
            grey_server::metrics::health::expose(&status.health?, node.live.leads(), &mut exposition);
        }
        if let Some(worker) = &self.worker {
            let (reply, sample) = oneshot::channel();
            worker.send(WorkerMessage::CollectMetrics(reply)).ok()?;
            sample.await.ok()?.expose(&mut exposition);
        }
        Some(exposition.text())
    }
}

/// Exposes a server's metrics that do not come from its control thread.
fn expose_node(node: &Node, exposition: &mut Exposition) {
    exposition.gauge(
        "missing_copies",
        "Files that this server should have, and could not copy",
        node.stored.blobs.missing.count(),
    );
    exposition.totals(
        "bucket_requests",
        "Requests of this server to the bucket, by operation and outcome",
        node.stored.blobs.bucket_requests(),
    );
    exposition.gauge(
        "history_kept_index",
        "Index of the last entry whose history is stored",
        *node.live.control.kept.borrow(),
    );
    let issuing = node.keys.issuing.as_ref().and_then(|issuing| issuing.status());
    exposition.gauge(
        "authority_expires_seconds",
        "Unix time at which the issuing key expires; 0 if there is none",
        issuing.map_or(0, |key| key.not_after_ms / 1_000),
    );
    let backup = node.backups.as_ref().map(|backups| backups.status());
    let of_backup = |value: fn(&BackupStatus) -> Option<u64>| backup.as_ref().and_then(value).unwrap_or(0);
    exposition.gauge(
        "backup_last_seconds",
        "Unix time of the newest backup that this server sees; 0 if there is none",
        of_backup(|backup| backup.last_ms) / 1_000,
    );
    exposition.bytes("backup_last", "Size of the newest backup", of_backup(|backup| backup.last_bytes));
    exposition.total(
        "backup_failures",
        "Failures to write a backup or to read the directory of backups",
        of_backup(|backup| Some(backup.failures)),
    );
    exposition.bytes(
        "disk_floor",
        "Free space below which the server accepts no new work",
        node.stored.disk.floor_bytes(),
    );
    let kept = node.stored.retention.status(&node.stored.records);
    exposition.bytes("history", "Size of the stored history", kept.history_bytes);
    exposition.bytes("blobs", "Size of the blobs at the last scan", kept.blob_bytes.unwrap_or(0));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_serves_metrics_path_only_and_refuses_web_pages() {
        let request =
            |method: &str, path: &str| Request::builder().method(method).uri(path).body(()).unwrap();
        for (method, path, status) in [
            ("GET", "/metrics", None),
            ("HEAD", "/metrics", None),
            ("GET", "/metrics?x=1", None),
            ("POST", "/metrics", Some(405)),
            ("GET", "/", Some(404)),
            ("GET", "/v1/cluster", Some(404)),
        ] {
            let refused = refusal(&request(method, path)).map(|(status, _)| status.as_u16());
            assert_eq!(refused, status, "{method} {path}");
        }
        let mut page = request("GET", "/metrics");
        page.headers_mut().insert(header::ORIGIN, header::HeaderValue::from_static("http://localhost"));
        assert_eq!(refusal(&page).map(|(status, _)| status), Some(StatusCode::FORBIDDEN));
    }
}
