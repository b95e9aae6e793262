//! The listener of a node: TLS, then gRPC or the client API, depending on the content type of a request.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response, header};
use grey_node::clock::wall_ms;
use grey_node::listening::canonical;
use grey_node::memory::{ConnectionMemory, MeteredStream};
use grey_node::node_client::{KEEP_ALIVE, exporter, prepare};
use grey_node::spawn::spawn_future;
use grey_server::node_rpc::Connection;
use grey_trust::{TrustError, has_expired, is_node, tls_key};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::server::Acceptor;
use tower::ServiceExt;

/// Connections at once; more wait in the system's queue.
const CONNECTIONS: usize = 16_384;
/// Handshakes at once. A client that connects and sends nothing occupies one for `HANDSHAKE_TIMEOUT` at most.
const HANDSHAKES: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same limit for clients, which may read slowly, such as page by page: time that data waits for them counts, too.
const UNTAKEN_BY_CLIENT_MS: u32 = 600_000;
/// The timeout for the answer of a client to a ping. A client that pauses reads no pings.
const CLIENT_PING_TIMEOUT: Duration = Duration::from_millis(UNTAKEN_BY_CLIENT_MS as u64);
/// How long requests and streams may take to end at a shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// TLS for the two kinds of peers.
#[derive(Clone)]
pub(crate) struct ListenerTls {
    /// For nodes, which show their certificates.
    pub(crate) nodes: Arc<ServerConfig>,
    /// For clients of the API.
    pub(crate) clients: Arc<ServerConfig>,
}

/// The open connections of a listener.
#[derive(Clone)]
pub(crate) struct Connections(Arc<Semaphore>);

impl Connections {
    pub(crate) fn new() -> Connections {
        Connections(Arc::new(Semaphore::new(CONNECTIONS)))
    }

    /// Waits until all have ended, which takes at most `SHUTDOWN_GRACE` after their handshakes and the stop.
    pub(crate) async fn closed(&self) {
        drop(self.0.acquire_many(u32::try_from(CONNECTIONS).unwrap_or(u32::MAX)).await);
    }
}

/// Accepts connections until `stopping` is true. Open requests then have `SHUTDOWN_GRACE` to end.
pub(crate) async fn listen(
    listener: TcpListener,
    tls: ListenerTls,
    node_plane: Router,
    client_plane: Router,
    Connections(connections): Connections,
    mut stopping: watch::Receiver<bool>,
) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES));
    loop {
        let Ok(place) = connections.clone().acquire_owned().await else { break };
        let Ok(turn) = handshakes.clone().acquire_owned().await else { break };
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = told(&mut stopping) => break,
        };
        let (stream, remote) = match accepted {
            Ok((stream, remote)) => (stream, canonical(remote)),
            Err(error) => {
                // File descriptors may have run out; other connections end meanwhile.
                tracing::warn!(%error, "accepting a connection failed");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let (tls, node_plane, client_plane) = (tls.clone(), node_plane.clone(), client_plane.clone());
        let mut stopping = stopping.clone();
        spawn_future(async move {
            let _place = place;
            let Some((tls, connection)) = handshake(&tls, stream, remote).await else { return };
            drop(turn);
            let ping_timeout = if connection.tls_key.is_some() { KEEP_ALIVE } else { CLIENT_PING_TIMEOUT };
            let memory = ConnectionMemory::new(connection.tls_key.is_none().then(|| remote.ip()));
            let tls = MeteredStream::new(tls, memory.clone());
            let service = hyper::service::service_fn(move |mut request: Request<hyper::body::Incoming>| {
                request.extensions_mut().insert(connection.clone());
                request.extensions_mut().insert(memory.clone());
                let is_node = request
                    .headers()
                    .get(header::CONTENT_TYPE)
                    .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
                #[cfg(feature = "remote-execution")]
                let is_node = is_node && !grey_reapi::has_path(request.uri().path());
                let router = if is_node { node_plane.clone() } else { client_plane.clone() };
                async move {
                    let answered: Result<Response<Body>, Infallible> =
                        router.oneshot(request.map(Body::new)).await;
                    answered
                }
            });
            let mut builder = Builder::new(TokioExecutor::new());
            builder.http1().timer(TokioTimer::new());
            builder
                .http2()
                .timer(TokioTimer::new())
                .keep_alive_interval(Some(KEEP_ALIVE))
                .keep_alive_timeout(ping_timeout)
                .max_concurrent_streams(256);
            let served = builder.serve_connection(TokioIo::new(tls), service);
            let mut served = core::pin::pin!(served);
            let ended = tokio::select! {
                ended = served.as_mut() => ended,
                () = told(&mut stopping) => {
                    served.as_mut().graceful_shutdown();
                    // Streams that never end by themselves are cut when the grace is over.
                    tokio::time::timeout(SHUTDOWN_GRACE, served).await.unwrap_or(Ok(()))
                }
            };
            if let Err(error) = ended {
                tracing::debug!(%remote, error, "a connection broke");
            }
        });
    }
}

/// Resolves when the node is to stop.
async fn told(stopping: &mut watch::Receiver<bool>) {
    // The sender is dropped only when the node ends.
    drop(stopping.wait_for(|stopping| *stopping).await);
}

async fn handshake(
    tls: &ListenerTls,
    stream: TcpStream,
    remote: SocketAddr,
) -> Option<(tokio_rustls::server::TlsStream<TcpStream>, Connection)> {
    let shaken = tokio::time::timeout(HANDSHAKE_TIMEOUT, async {
        prepare(&stream)?;
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = if is_node(&start.client_hello()) { &tls.nodes } else { &tls.clients };
        start.into_stream(config.clone()).await
    });
    let tls = match shaken.await {
        Ok(Ok(tls)) => tls,
        Ok(Err(error)) => {
            tracing::debug!(%remote, %error, "a handshake failed");
            return None;
        }
        Err(_) => {
            tracing::debug!(%remote, "a handshake took too long");
            return None;
        }
    };
    let shown = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let read = |certificate: &CertificateDer<'_>| {
        Ok::<_, TrustError>((tls_key(certificate)?, has_expired(certificate, wall_ms())?))
    };
    let (key, is_expired) = match shown.map(read).transpose() {
        Ok(shown) => shown.map_or((None, false), |(key, is_expired)| (Some(key), is_expired)),
        Err(error) => {
            tracing::debug!(%remote, %error, "a certificate cannot be read");
            return None;
        }
    };
    if key.is_none() {
        let kept = rustix::net::sockopt::set_tcp_user_timeout(tls.get_ref().0.as_fd(), UNTAKEN_BY_CLIENT_MS);
        kept.ok()?;
    }
    let exporter = exporter(tls.get_ref().1).ok()?;
    Some((tls, Connection { tls_key: key, is_expired, exporter, remote }))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::{ClientConfig, RootCertStore};

    use super::*;

    /// The beginning of a connection with HTTP/2, with empty settings (RFC 9113, section 3.4).
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    /// A ping, and its answer.
    const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0question";
    const ANSWER: &[u8] = b"\0\0\x08\x06\x01\0\0\0\0question";

    #[tokio::test]
    async fn http2_client_may_pause_longer_than_a_node() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let certificate =
            rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
        let private = tokio_rustls::rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let tls = ServerConfig::builder_with_provider(grey_api::web::cryptography().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let tls = tls.with_single_cert(vec![certificate.der().clone()], private).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_running, stopping) = watch::channel(false);
        let tls = Arc::new(tls);
        let tls = ListenerTls { nodes: tls.clone(), clients: tls };
        tokio::spawn(listen(listener, tls, Router::new(), Router::new(), Connections::new(), stopping));

        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone()).unwrap();
        let tls = ClientConfig::builder_with_provider(grey_api::web::cryptography().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let stream = TcpStream::connect(address).await.unwrap();
        let mut stream =
            TlsConnector::from(Arc::new(tls)).connect("localhost".try_into().unwrap(), stream).await.unwrap();
        stream.write_all(PREFACE).await.unwrap();
        // Two pings of the server stay without an answer, which ends the connection of a node.
        tokio::time::sleep(KEEP_ALIVE * 2 + Duration::from_secs(1)).await;
        stream.write_all(PING).await.unwrap();
        let mut read = Vec::new();
        while !read.windows(ANSWER.len()).any(|part| part == ANSWER) {
            assert_ne!(stream.read_buf(&mut read).await.unwrap(), 0, "the server closed the connection");
        }
    }
}
