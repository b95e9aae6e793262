//! Connections to servers.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::Uri;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use grey_proof::Digest;
use grey_trust::tls_key;
use grey_wire::{MESSAGE_BYTES, NodePlaneClient};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::detours::{Detour, Detours};
use super::packet_loss::Sampled;
use super::transport::{KEEP_ALIVE, exporter, host_and_port, open_socket, uri_of};
use super::tunnel;
use crate::troubles::Troubles;

/// How long making a connection may take, the handshake included.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Detours begin when the server's machine has not answered for this time.
const DETOUR_AFTER: Duration = Duration::from_millis(300);
/// The same once it has answered. Its server is then probably busy, and detours would add to that.
const DETOUR_AFTER_ACCEPT: Duration = Duration::from_secs(1);
const NEXT_DETOUR_AFTER: Duration = Duration::from_millis(100);
/// New calls share a connection over a detour for this time. The next one tries the direct way again.
const DETOUR_LIFETIME: Duration = Duration::from_secs(60);

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// A connection after its handshake.
struct Secured {
    stream: TlsStream<Box<dyn Socket>>,
    key: Digest,
    detour: Option<Detour>,
}

impl Secured {
    fn with_key(self, key: Option<Digest>) -> io::Result<Secured> {
        if key.is_some_and(|key| key != self.key) {
            return Err(io::Error::other("another server answers there"));
        }
        Ok(self)
    }
}

/// The dialler, the address and the key with which a broken connection is replaced.
type Redial = (Dialler, String, Option<Digest>);

/// A connection to a server.
#[derive(Clone)]
pub struct Dialled {
    pub client: NodePlaneClient<Channel>,
    /// A secret that only the 2 ends of the connection know.
    pub exporter: [u8; 32],
    /// The client connects again by itself, and may then take another way.
    detour: Arc<Mutex<Option<Detour>>>,
    opened: Instant,
}

impl Dialled {
    /// Starts HTTP/2 on `first`. `reconnect` replaces it after it has broken.
    async fn over(address: &str, first: Secured, reconnect: Option<Redial>) -> io::Result<Dialled> {
        let (exporter, detour) = (exporter(first.stream.get_ref().1)?, Arc::new(Mutex::new(None)));
        let (mut first, taken) = (Some(first), detour.clone());
        let connector = service_fn(move |_: Uri| {
            let connecting = match (first.take(), &reconnect) {
                (None, Some((dialler, address, key))) => dialler.reach(address, *key),
                (first, _) => {
                    core::future::ready(first.ok_or_else(|| io::ErrorKind::NotConnected.into())).boxed()
                }
            };
            let taken = taken.clone();
            async move {
                let Secured { stream, detour, .. } = connecting.await?;
                *taken.lock() = detour;
                Ok::<_, io::Error>(TokioIo::new(stream))
            }
            .boxed()
        });
        let endpoint = Endpoint::from(uri_of(address)?)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true);
        let channel = endpoint.connect_with_connector(connector).boxed().await;
        let client = NodePlaneClient::new(channel.map_err(|error| io::Error::other(root_of(&error)))?)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        Ok(Dialled { client, exporter, detour, opened: Instant::now() })
    }

    /// `None` for a direct connection.
    pub fn detour(&self) -> Option<Detour> {
        self.detour.lock().clone()
    }

    /// Whether new calls should use this connection.
    pub(super) fn is_current(&self) -> bool {
        self.opened.elapsed() < DETOUR_LIFETIME || self.detour().is_none()
    }
}

/// Makes connections to servers of the cluster.
#[derive(Clone)]
pub struct Dialler {
    pub(super) tls: Arc<ClientConfig>,
    pub troubles: Troubles,
    /// Only workers take detours.
    pub(super) detours: Option<Arc<Detours>>,
}

impl Dialler {
    pub fn new(tls: Arc<ClientConfig>) -> Dialler {
        Dialler { tls, troubles: Troubles::default(), detours: None }
    }

    /// The address of the proxy that this worker has needed last to reach a server.
    pub fn last_proxy(&self) -> Option<String> {
        self.detours.as_ref()?.last_proxy()
    }

    /// Connects to a server of the cluster at `address`. With `key`, only the server with that TLS key is accepted.
    pub async fn dial(&self, address: &str, key: Option<Digest>) -> io::Result<Dialled> {
        self.start(address, key, self.reach(address, key).await?).await
    }

    /// The same, without a detour.
    pub async fn dial_directly(&self, address: &str, key: Digest) -> io::Result<Dialled> {
        let first = Dialler { detours: None, ..self.clone() }.reach(address, Some(key)).await?;
        self.start(address, Some(key), first).await
    }

    async fn start(&self, address: &str, key: Option<Digest>, first: Secured) -> io::Result<Dialled> {
        Dialled::over(address, first, Some((self.clone(), address.to_owned(), key))).boxed().await
    }

    fn reach(&self, address: &str, key: Option<Digest>) -> BoxFuture<'static, io::Result<Secured>> {
        let (dialler, address) = (self.clone(), address.to_owned());
        Box::pin(async move {
            let late = |_| io::Error::new(io::ErrorKind::TimedOut, "no connection within 3 s");
            timeout(CONNECT_TIMEOUT, dialler.race(&address, key).boxed()).await.map_err(late)?
        })
    }

    /// The direct connection, or a detour that is faster despite its later start. The error is that of the direct one.
    async fn race(&self, address: &str, key: Option<Digest>) -> io::Result<Secured> {
        let (accept, accepted) = oneshot::channel();
        let direct = async move {
            let socket = self.socket(address).await?;
            let _ = accept.send(());
            self.secure(address, socket).await?.with_key(key)
        };
        let (Some(detours), Some(key)) = (&self.detours, key) else { return direct.await };
        let around = async {
            if let Ok(Ok(())) = timeout(DETOUR_AFTER, accepted).await {
                sleep(DETOUR_AFTER_ACCEPT).await;
            }
            self.first_detour(detours, address, key).await
        };
        tokio::select! {
            direct = direct => match direct {
                Ok(secured) => Ok(secured),
                // A firewall may reject instead of dropping.
                Err(error) => self.first_detour(detours, address, key).await.ok_or(error),
            },
            Some(secured) = around => Ok(secured),
        }
    }

    async fn first_detour(&self, detours: &Detours, address: &str, key: Digest) -> Option<Secured> {
        let (mut untried, mut trying) = (detours.to(key).into_iter(), FuturesUnordered::new());
        trying.push(self.through(untried.next()?, address, key).boxed());
        while !trying.is_empty() {
            match timeout(NEXT_DETOUR_AFTER, trying.next()).await {
                Ok(Some(Ok(secured))) => {
                    detours.succeeded(secured.detour.as_ref());
                    return Some(secured);
                }
                Ok(Some(Err(error))) => tracing::debug!(address, %error, "a detour to a server failed"),
                Ok(None) | Err(_) => {}
            }
            if let Some(detour) = untried.next() {
                trying.push(self.through(detour, address, key).boxed());
            }
        }
        detours.all_failed(key);
        None
    }

    async fn through(&self, detour: Detour, address: &str, key: Digest) -> io::Result<Secured> {
        // Servers relay nothing without a certificate. Such calls ask for a node's standing, which any server answers.
        let is_anonymous = !self.tls.client_auth_cert_resolver.has_certs();
        let hop = match &detour {
            Detour::Server(_) if is_anonymous => return Err(io::Error::other("a relay needs a certificate")),
            Detour::Server(place) => &place.address,
            Detour::Proxy(address) => address,
        };
        let mut secured = self.secure(hop, self.socket(hop).await?).await?;
        // A restored copy of the cluster would call this worker removed, which kills its tasks.
        if is_anonymous && !self.detours.as_ref().is_some_and(|detours| detours.knows(secured.key)) {
            return Err(io::Error::other("an unknown server answers there"));
        }
        if secured.key != key && !is_anonymous {
            let relay = Dialled::over(hop, secured, None).boxed().await?;
            let tunnel = tunnel::open(relay.client, key).boxed().await?;
            secured = self.secure(address, Box::new(tunnel)).await?.with_key(Some(key))?;
        }
        Ok(Secured { detour: Some(detour), ..secured })
    }

    async fn socket(&self, address: &str) -> io::Result<Box<dyn Socket>> {
        Ok(Box::new(Sampled::new(open_socket(address).await?, address, self.troubles.clone())))
    }

    async fn secure(&self, address: &str, socket: Box<dyn Socket>) -> io::Result<Secured> {
        let name = ServerName::try_from(host_and_port(address)?.0).map_err(io::Error::other)?;
        let stream = TlsConnector::from(self.tls.clone()).connect(name, socket).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let shown = shown.ok_or_else(|| io::Error::other("the server sent no certificate"))?;
        let key = tls_key(shown).map_err(io::Error::other)?;
        Ok(Secured { stream, key, detour: None })
    }
}

/// The innermost source of an error: the outer layers only state that there is one.
pub(crate) fn root_of(mut error: &(dyn std::error::Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
impl Dialled {
    pub(super) fn of(client: NodePlaneClient<Channel>) -> Dialled {
        Dialled { client, exporter: [0; 32], detour: Arc::default(), opened: Instant::now() }
    }
}
