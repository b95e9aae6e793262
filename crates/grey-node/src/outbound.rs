//! HTTP requests to hosts outside of the cluster. Each has time limits, follows no redirect, and reads a bounded answer.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Request, StatusCode, Uri, header};
use grey_api::Wire;
use grey_core::WebhookUrl;
use grey_exec::is_machine_local;
use http_body_util::{BodyExt, Limited};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout_at;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tower::ServiceExt;

/// Time limit for a connection, with TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the addresses of a host that a proxy connects to.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The head start of an address before the next one of its host, as in RFC 8305.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// Time limit for a whole request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The value of `User-Agent`.
const AGENT: &str = concat!("Grey/", env!("CARGO_PKG_VERSION"));
/// How often the machine's root certificates are read again.
const ROOTS_INTERVAL: Duration = Duration::from_secs(600);

/// Sends requests. Certificates must lead to a root of this machine, or of the file that `SSL_CERT_FILE` names.
pub(crate) struct Outbound {
    roots: Mutex<Option<(Instant, Arc<ClientConfig>)>>,
    proxies: Matcher,
}

impl Default for Outbound {
    /// Requests with TLS go through the proxy of `HTTPS_PROXY`, except those to the hosts of `NO_PROXY`.
    fn default() -> Outbound {
        let set = |name: &str| std::env::var(name).or_else(|_| std::env::var(name.to_lowercase()));
        Outbound::with_proxy(&set("HTTPS_PROXY").unwrap_or_default(), &set("NO_PROXY").unwrap_or_default())
    }
}

impl Outbound {
    fn with_proxy(proxy: &str, exceptions: &str) -> Outbound {
        Outbound { roots: Mutex::default(), proxies: Matcher::builder().https(proxy).no(exceptions).build() }
    }

    /// The proxy for a URL, and the host and port to ask it for. No proxy can reach this machine's own addresses.
    fn proxy(&self, url: &WebhookUrl) -> Option<(Intercept, Uri)> {
        if !url.is_https || url.host == "localhost" || url.host.parse().is_ok_and(is_machine_local) {
            return None;
        }
        let target: Uri = format!("https://{}:{}", bracketed(&url.host), url.port).parse().ok()?;
        Some((self.proxies.intercept(&target)?, target))
    }

    fn tls(&self) -> Result<Arc<ClientConfig>, String> {
        let mut roots = self.roots.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, config)) = roots.as_ref().filter(|(read, _)| read.elapsed() < ROOTS_INTERVAL) {
            return Ok(config.clone());
        }
        let mut store = RootCertStore::empty();
        // Machines have roots that no program can read, beside enough others.
        store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if store.is_empty() {
            return Err("the server's machine has no root certificates; install the package ca-certificates, or name a file in SSL_CERT_FILE"
                .to_owned());
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        let mut config = builder.with_root_certificates(store).with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let config = Arc::new(config);
        *roots = Some((Instant::now(), config.clone()));
        Ok(config)
    }

    /// Sends a request to a URL. `may_reach` decides on each address of the host, which is resolved only once, unless a
    /// proxy resolves it again. An answer keeps its status if its body fails.
    ///
    /// # Errors
    /// The reason why there is no answer, for the user who chose the URL.
    pub(crate) async fn send(
        &self,
        url: &WebhookUrl,
        request: Request<Body>,
        body_limit: usize,
        may_reach: impl Fn(IpAddr) -> bool,
    ) -> Result<(StatusCode, Result<Bytes, String>), String> {
        let deadline = tokio::time::Instant::now() + REQUEST_TIMEOUT;
        let exchange = async {
            let opening = tokio::time::timeout(CONNECT_TIMEOUT, self.open(url, may_reach));
            let mut sender = opening.await.map_err(|_| {
                format!("{} did not accept the connection within {} s", url.host, CONNECT_TIMEOUT.as_secs())
            })??;
            let answer = sender.send_request(addressed(url, request)?).await;
            answer.map_err(|error| format!("the request was not answered: {error}"))
        };
        let timeout = || format!("no answer within {} s", REQUEST_TIMEOUT.as_secs());
        let (head, body) = timeout_at(deadline, exchange).await.map_err(|_| timeout())??.into_parts();
        let body = match timeout_at(deadline, Limited::new(body, body_limit).collect()).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(_)) => Err(format!("the answer is incomplete or longer than {body_limit} bytes")),
            Err(_) => Err(timeout()),
        };
        Ok((head.status, body))
    }

    /// Opens a connection for one request.
    async fn open(
        &self,
        url: &WebhookUrl,
        may_reach: impl Fn(IpAddr) -> bool,
    ) -> Result<hyper::client::conn::http1::SendRequest<Body>, String> {
        let stream = match self.proxy(url) {
            Some((proxy, target)) => {
                // Behind a proxy, a machine may be unable to resolve names of the internet.
                if let Ok(Ok(found)) = tokio::time::timeout(LOOKUP_TIMEOUT, addresses(url)).await {
                    check(url, &found, may_reach)?;
                }
                tunnel(&proxy, target).await?
            }
            None => connect(url, may_reach).await?,
        };
        let refused = |error: hyper::Error| format!("the connection failed: {error}");
        let stream: Box<dyn Wire> = if url.is_https {
            let name = ServerName::try_from(url.host.clone()).map_err(|error| error.to_string())?;
            let stream = TlsConnector::from(self.tls()?).connect(name, stream).await;
            Box::new(TokioIo::new(stream.map_err(|error| match error.to_string() {
                reason if reason.contains("UnknownIssuer") => format!(
                    "TLS failed: {reason}; an operator can name the root certificate in SSL_CERT_FILE of the servers"
                ),
                reason => format!("TLS failed: {reason}"),
            })?))
        } else {
            Box::new(TokioIo::new(stream))
        };
        let (sender, connection) = hyper::client::conn::http1::handshake(stream).await.map_err(refused)?;
        // The task ends when `sender` is dropped. `sender` reports its errors.
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }
}

/// A host as a URL has it.
fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// Asks a proxy for a connection, by `CONNECT`.
async fn tunnel(proxy: &Intercept, target: Uri) -> Result<TcpStream, String> {
    if proxy.uri().scheme_str() != Some("http") {
        return Err("HTTPS_PROXY of the server must begin with http://".to_owned());
    }
    let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let stream = tunnel.oneshot(target).await.map(TokioIo::into_inner);
    stream.map_err(|error| {
        format!(
            "no connection through the server's HTTPS_PROXY: {error}; NO_PROXY names hosts to reach directly"
        )
    })
}

/// The request as it is sent over a connection to the URL's host.
fn addressed(url: &WebhookUrl, request: Request<Body>) -> Result<Request<Body>, String> {
    let (mut head, body) = request.into_parts();
    let host = bracketed(&url.host);
    let usual_port = if url.is_https { 443 } else { 80 };
    let host = if url.port == usual_port { host } else { format!("{host}:{}", url.port) };
    // The host was checked when the URL was parsed.
    if let Ok(host) = HeaderValue::from_str(&host) {
        head.headers.insert(header::HOST, host);
    }
    head.headers.insert(header::USER_AGENT, HeaderValue::from_static(AGENT));
    // Browsers encode these characters, too.
    let encoded = |letter: char| match letter {
        '"' | '<' | '>' | '`' => format!("%{:02X}", u32::from(letter)),
        _ => letter.to_string(),
    };
    let path: String = url.path.chars().map(encoded).collect();
    head.uri = path.parse().map_err(|error| format!("the path of the URL cannot be sent: {error}"))?;
    Ok(Request::from_parts(head, body))
}

async fn addresses(WebhookUrl { host, port, .. }: &WebhookUrl) -> Result<Vec<SocketAddr>, String> {
    let found = tokio::net::lookup_host((host.as_str(), *port)).await;
    Ok(found.map_err(|error| format!("the host {host} has no address: {error}"))?.collect())
}

/// All addresses of a host must be allowed, because a name that also leads to a forbidden one is not to be trusted.
fn check(url: &WebhookUrl, found: &[SocketAddr], may_reach: impl Fn(IpAddr) -> bool) -> Result<(), String> {
    match found.iter().map(SocketAddr::ip).find(|address| !may_reach(*address)) {
        Some(forbidden) => Err(format!(
            "{} leads to {forbidden}, which only an operator can allow, by this very address",
            url.host
        )),
        None => Ok(()),
    }
}

/// Connects to the first address of the host that answers.
async fn connect(url: &WebhookUrl, may_reach: impl Fn(IpAddr) -> bool) -> Result<TcpStream, String> {
    let WebhookUrl { host, port, .. } = url;
    let found = addresses(url).await?;
    check(url, &found, may_reach)?;
    let stream = connect_to_any(found).await;
    let stream = stream.map_err(|error| format!("no connection to {host}:{port}: {error}"))?;
    // Without it, requests would only be slower.
    drop(stream.set_nodelay(true));
    Ok(stream)
}

/// Tries the addresses in their order. A silent one, such as a filtered IPv6 address, stays open beside the next.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let (mut attempts, mut failure) = (JoinSet::new(), io::Error::from(io::ErrorKind::AddrNotAvailable));
    let mut addresses = addresses.into_iter();
    loop {
        if let Some(address) = addresses.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        match tokio::time::timeout(NEXT_ADDRESS_AFTER, attempts.join_next()).await {
            Ok(Some(Ok(Ok(stream)))) => return Ok(stream),
            Ok(Some(Ok(Err(error)))) => failure = error,
            Ok(None) => return Err(failure),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn every_accepted_character_of_a_url_reaches_the_receiver() {
        let sent = |path: &str| {
            let url = WebhookUrl::parse(&format!("https://a.example{path}")).ok()?;
            Some(addressed(&url, Request::new(Body::empty())).unwrap().uri().to_string())
        };
        assert_eq!(sent("/`?a=<\"b\">").unwrap(), "/%60?a=%3C%22b%22%3E");
        for path in ('!'..='~').filter_map(|letter| sent(&format!("/a{letter}?b{letter}"))) {
            assert!(path.starts_with("/a"), "{path}");
        }
    }

    #[tokio::test]
    async fn request_with_tls_goes_through_the_proxy_unless_its_host_is_excepted() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = format!("http://ada:pw@{}", listener.local_addr().unwrap());
        let outbound = Outbound::with_proxy(&proxy, ".corp.example");
        let proxy_of = |url: &str| outbound.proxy(&WebhookUrl::parse(url).unwrap());
        for direct in
            ["https://a.corp.example", "http://a.example", "https://127.0.0.1:1", "https://localhost"]
        {
            assert!(proxy_of(direct).is_none(), "{direct}");
        }
        let (proxy, target) = proxy_of("https://login.example/keys").unwrap();
        for (answer, is_opened) in [("200 OK", true), ("407 Proxy Authentication Required", false)] {
            let serve = async {
                let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap());
                }
                stream.write_all(format!("HTTP/1.1 {answer}\r\n\r\n").as_bytes()).await.unwrap();
                String::from_utf8(request).unwrap()
            };
            let (request, opened) = tokio::join!(serve, tunnel(&proxy, target.clone()));
            assert!(request.starts_with("CONNECT login.example:443 ") && request.contains("Basic YWRhOnB3"));
            assert_eq!(opened.is_ok(), is_opened, "{opened:?}");
        }
    }

    #[tokio::test]
    async fn forbidden_address_is_refused_before_the_proxy_is_asked() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let outbound = Outbound::with_proxy(&format!("http://{}", listener.local_addr().unwrap()), "");
        let url = WebhookUrl::parse("https://192.0.2.1").unwrap();
        assert!(outbound.proxy(&url).is_some());
        let refusal = outbound.send(&url, Request::new(Body::empty()), 0, |_| false).await.unwrap_err();
        assert!(refusal.contains("only an operator can allow"), "{refusal}");
    }

    #[tokio::test]
    async fn silent_address_does_not_hide_the_next_one() {
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(any).unwrap();
        // Linux drops further connections while the only place in the backlog is taken.
        let full = socket.listen(0).unwrap();
        let _waiting = TcpStream::connect(full.local_addr().unwrap()).await.unwrap();
        let open = tokio::net::TcpListener::bind(any).await.unwrap();
        let addresses = vec![full.local_addr().unwrap(), open.local_addr().unwrap()];
        let stream = tokio::time::timeout(REQUEST_TIMEOUT, connect_to_any(addresses)).await.unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), open.local_addr().unwrap());
        assert!(connect_to_any(Vec::new()).await.is_err());
    }
}
