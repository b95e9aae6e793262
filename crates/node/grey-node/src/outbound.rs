//! HTTP requests to hosts outside of the cluster. Each has time limits, follows no redirect, and reads a bounded answer.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{Request, StatusCode, Uri};
use grey_core::WebhookUrl;
use grey_machine::addresses::is_machine_local;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Proxy, Response, Url};
use tokio::time::{timeout, timeout_at};
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore};

use crate::node_client::root_of;

/// Time limit for the addresses of a host, and for a connection with TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the addresses of a host that a proxy connects to.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a whole request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The value of `User-Agent`.
const AGENT: &str = concat!("Grey/", env!("CARGO_PKG_VERSION"));
/// How often the machine's root certificates are read again.
const ROOTS_INTERVAL: Duration = Duration::from_secs(600);

/// Decides whether a request may go to an address.
pub type MayReach<'a> = &'a (dyn Fn(IpAddr) -> bool + Sync);

/// Sends requests, each on a connection of its own.
pub struct Outbound {
    roots: Roots,
    proxies: Matcher,
    connect_timeout: Duration,
}

/// The roots to which the certificate of a host must lead.
enum Roots {
    /// Those of this machine, or of the file that `SSL_CERT_FILE` names, with the time at which they were read.
    Machine(Mutex<Option<(Instant, Arc<ClientConfig>)>>),
    Own(grey_api::Trust),
}

/// The way to a host.
enum Route {
    Direct(CheckedAddresses),
    Proxy(Box<Intercept>),
}

/// A resolver that knows only the addresses that were checked. A second lookup could return others.
struct CheckedAddresses(Vec<SocketAddr>);

impl Resolve for CheckedAddresses {
    fn resolve(&self, _: Name) -> Resolving {
        let addresses: Addrs = Box::new(self.0.clone().into_iter());
        Box::pin(core::future::ready(Ok(addresses)))
    }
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
        let proxies = Matcher::builder().https(proxy).no(exceptions).build_lossy();
        Outbound { roots: Roots::Machine(Mutex::default()), proxies, connect_timeout: CONNECT_TIMEOUT }
    }

    /// A client for a service of the operator, which uses no proxy. With `trust`, the machine's roots do not count.
    pub(crate) fn direct(trust: Option<grey_api::Trust>, connect_timeout: Duration) -> Outbound {
        let roots = trust.map_or(Roots::Machine(Mutex::default()), Roots::Own);
        Outbound { roots, proxies: Matcher::builder().build_lossy(), connect_timeout }
    }

    /// Sends a request to a URL. `may_reach` decides on each address of the host, which is resolved only once, unless a
    /// proxy resolves it again. An answer keeps its status if its body fails.
    ///
    /// # Errors
    /// The reason why there is no answer, for the user who chose the URL.
    pub async fn send(
        &self,
        url: &WebhookUrl,
        request: Request<Vec<u8>>,
        body_limit: usize,
        may_reach: MayReach<'_>,
    ) -> Result<(StatusCode, Result<Vec<u8>, String>), String> {
        let (deadline, url) = (tokio::time::Instant::now() + REQUEST_TIMEOUT, as_sent(url)?);
        let exchange = async { self.exchange(&url, self.route(&url, may_reach).await?, request).await };
        let late = |_| format!("no answer within {} s", REQUEST_TIMEOUT.as_secs());
        let answer = timeout_at(deadline, exchange).await.map_err(late)??;
        let status = answer.status();
        let body = timeout_at(deadline, body_of(answer, body_limit)).await.map_err(late).and_then(|body| {
            body.ok_or_else(|| format!("the answer is incomplete or longer than {body_limit} bytes"))
        });
        Ok((status, body))
    }

    /// The proxy for a URL. No proxy can reach this machine's own addresses.
    fn proxy(&self, url: &Url) -> Option<Intercept> {
        let host = host_of(url);
        if host == "localhost" || host.parse().is_ok_and(is_machine_local) {
            return None;
        }
        self.proxies.intercept(&url.origin().ascii_serialization().parse::<Uri>().ok()?)
    }

    /// Finds the way to the host. All of its addresses must be allowed, because a name that also leads to a forbidden one
    /// is not to be trusted.
    async fn route(&self, url: &Url, may_reach: MayReach<'_>) -> Result<Route, String> {
        let (host, proxy) = (host_of(url), self.proxy(url));
        let lookup = tokio::net::lookup_host((host, url.port_or_known_default().unwrap_or_default()));
        let limit = if proxy.is_some() { LOOKUP_TIMEOUT } else { self.connect_timeout };
        let addresses: Vec<SocketAddr> = match timeout(limit, lookup).await {
            Ok(Ok(found)) => found.collect(),
            // Behind a proxy, a machine may be unable to resolve names of the internet.
            _ if proxy.is_some() => Vec::new(),
            Ok(Err(error)) => return Err(format!("the host {host} has no address: {error}")),
            Err(_) => return Err(format!("the name {host} was not resolved within {} s", limit.as_secs())),
        };
        if let Some(forbidden) = addresses.iter().map(SocketAddr::ip).find(|address| !may_reach(*address)) {
            return Err(format!(
                "{host} leads to {forbidden}, which only an operator can allow, by this very address"
            ));
        }
        Ok(proxy.map_or(Route::Direct(CheckedAddresses(addresses)), |proxy| Route::Proxy(Box::new(proxy))))
    }

    /// Sends a request, and returns when the head of the answer has arrived.
    async fn exchange(&self, url: &Url, route: Route, request: Request<Vec<u8>>) -> Result<Response, String> {
        let mut client = grey_api::web::client_without_roots()
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .http1_only()
            .user_agent(AGENT)
            .connect_timeout(self.connect_timeout);
        if url.scheme() == "https" {
            client = client.tls_backend_preconfigured(ClientConfig::clone(&*self.roots.tls()?));
        }
        let is_proxied = matches!(route, Route::Proxy(_));
        let client = match route {
            Route::Direct(addresses) => client.dns_resolver(Arc::new(addresses)),
            Route::Proxy(proxy) => client.proxy(tunnel(&proxy)?),
        };
        let (client, (head, body)) = (client.build().map_err(|error| root_of(&error))?, request.into_parts());
        let answer = client.request(head.method, url.clone()).headers(head.headers).body(body).send().await;
        answer.map_err(|error| self.explained(url, is_proxied, error))
    }

    /// The reason for a failure. It leaves out the URL's path, which can be a secret.
    fn explained(&self, url: &Url, is_proxied: bool, error: reqwest::Error) -> String {
        let (host, error) = (host_of(url), error.without_url());
        let cause = root_of(&error);
        if !error.is_connect() {
            format!("the request was not answered: {cause}")
        } else if error.is_timeout() {
            format!("{host} did not accept the connection within {} s", self.connect_timeout.as_secs())
        } else if is_unknown_issuer(&error) && matches!(self.roots, Roots::Machine(_)) {
            format!(
                "TLS failed: {cause}; an operator can install the package ca-certificates on the servers, or name the \
                 root certificate in their SSL_CERT_FILE"
            )
        } else if is_proxied {
            format!(
                "no connection through the server's HTTPS_PROXY: {cause}; NO_PROXY names hosts to reach directly"
            )
        } else {
            format!("no connection to {host}:{}: {cause}", url.port_or_known_default().unwrap_or_default())
        }
    }
}

impl Roots {
    fn tls(&self) -> Result<Arc<ClientConfig>, String> {
        let mut roots = match self {
            Roots::Own(trust) => return Ok(trust.config()),
            Roots::Machine(roots) => roots.lock(),
        };
        if let Some((_, config)) = roots.as_ref().filter(|(read, _)| read.elapsed() < ROOTS_INTERVAL) {
            return Ok(config.clone());
        }
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(grey_api::web::machine_roots());
        let has_roots = !store.is_empty();
        let builder = ClientConfig::builder_with_provider(Arc::new(grey_api::web::cryptography()));
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        let mut config = builder.with_root_certificates(store).with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let config = Arc::new(config);
        // An operator who installs the first roots should not have to wait.
        *roots = has_roots.then(|| (Instant::now(), config.clone()));
        Ok(config)
    }
}

/// Whether a connection has failed because the host's certificate leads to no trusted root.
fn is_unknown_issuer(error: &(dyn std::error::Error + 'static)) -> bool {
    if let Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) = error.downcast_ref() {
        return true;
    }
    // The `source` of an `io::Error` skips the error that it wraps.
    if let Some(wrapped) = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        return is_unknown_issuer(wrapped);
    }
    error.source().is_some_and(is_unknown_issuer)
}

/// The URL as the HTTP client reads it. All checks of addresses use its host: the client takes a name such as `0x7f.1`
/// for an address, and then asks no resolver.
fn as_sent(WebhookUrl { is_https, host, port, path }: &WebhookUrl) -> Result<Url, String> {
    let scheme = if *is_https { "https" } else { "http" };
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    Url::parse(&format!("{scheme}://{host}:{port}{path}"))
        .map_err(|error| format!("the URL cannot be sent: {error}"))
}

/// A name, or an address without brackets.
fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// A proxy that is asked for connections by `CONNECT`.
fn tunnel(proxy: &Intercept) -> Result<Proxy, String> {
    if proxy.uri().scheme_str() != Some("http") {
        return Err("HTTPS_PROXY of the server must begin with http://".to_owned());
    }
    let tunnel = Proxy::https(proxy.uri().to_string());
    let tunnel =
        tunnel.map_err(|error| format!("HTTPS_PROXY of the server is not usable: {}", root_of(&error)))?;
    Ok(match proxy.basic_auth() {
        Some(credentials) => tunnel.custom_http_auth(credentials.clone()),
        None => tunnel,
    })
}

/// `None` if the body breaks off or exceeds the limit.
async fn body_of(mut answer: Response, limit_bytes: usize) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(piece) = answer.chunk().await.ok()? {
        if body.len() + piece.len() > limit_bytes {
            return None;
        }
        body.extend_from_slice(&piece);
    }
    Some(body)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;

    fn url(text: &str) -> WebhookUrl {
        WebhookUrl::parse(text).unwrap()
    }

    async fn listener() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    /// Answers a request without a body. Returns the request, and its connection.
    async fn answer(listener: &TcpListener, answer: &str) -> (String, TcpStream) {
        let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await.unwrap();
        (String::from_utf8(request).unwrap(), stream)
    }

    async fn get(text: &str, body_limit: usize) -> Result<(StatusCode, Result<Vec<u8>, String>), String> {
        Outbound::with_proxy("", "").send(&url(text), Request::default(), body_limit, &|_| true).await
    }

    #[tokio::test]
    async fn every_accepted_character_of_a_url_reaches_the_receiver() {
        let (listener, address) = listener().await;
        let sent = async |path: &str| {
            let url = format!("http://{address}{path}");
            let (answered, (request, _)) = tokio::join!(
                async { get(&url, 0).await.unwrap() },
                answer(&listener, "204 No Content\r\n\r\n")
            );
            assert_eq!(answered.0, StatusCode::NO_CONTENT);
            request.split(' ').nth(1).unwrap().to_owned()
        };
        assert_eq!(sent("/`?a=<\"b\">").await, "/%60?a=%3C%22b%22%3E");
        for letter in ('!'..='~').filter(|letter| !['#', '\\'].contains(letter)) {
            let (path, escaped) = (format!("/a{letter}?b{letter}"), format!("%{:02X}", u32::from(letter)));
            assert_eq!(sent(&path).await.replace(&escaped, &letter.to_string()), path);
        }
    }

    #[tokio::test]
    async fn request_with_tls_goes_through_the_proxy_unless_its_host_is_excepted() {
        let (listener, address) = listener().await;
        let outbound = Outbound::with_proxy(&format!("http://ada:pw@{address}"), ".corp.example");
        let proxy_of = |text: &str| outbound.proxy(&as_sent(&url(text)).unwrap());
        for direct in
            ["https://a.corp.example", "http://a.example", "https://127.0.0.1:1", "https://localhost"]
        {
            assert!(proxy_of(direct).is_none(), "{direct}");
        }
        let target = "https://login.example/keys";
        for (status, is_opened) in [("200 OK", true), ("407 Proxy Authentication Required", false)] {
            let serve = async {
                let (request, mut stream) = answer(&listener, &format!("{status}\r\n\r\n")).await;
                (request, stream.read_u8().await.ok())
            };
            let (url, route) =
                (as_sent(&url(target)).unwrap(), Route::Proxy(proxy_of(target).unwrap().into()));
            let ((request, next), failure) =
                tokio::join!(serve, outbound.exchange(&url, route, Request::default()));
            assert!(request.starts_with("CONNECT login.example:443 ") && request.contains("Basic YWRhOnB3"));
            let tls_handshake = 22;
            assert_eq!(next, is_opened.then_some(tls_handshake));
            assert!(failure.unwrap_err().contains("HTTPS_PROXY"));
        }
    }

    #[tokio::test]
    async fn forbidden_address_is_refused_before_the_proxy_is_asked() {
        let (_listener, address) = listener().await;
        let (outbound, url) =
            (Outbound::with_proxy(&format!("http://{address}"), ""), url("https://192.0.2.1"));
        assert!(outbound.proxy(&as_sent(&url).unwrap()).is_some());
        let refusal = outbound.send(&url, Request::default(), 0, &|_| false).await.unwrap_err();
        assert!(refusal.contains("only an operator can allow"), "{refusal}");
    }

    #[tokio::test]
    async fn forbidden_address_is_refused_in_every_notation() {
        let ((listener, address), outbound) = (listener().await, Outbound::with_proxy("", ""));
        for host in ["127.0.0.1", "localhost", "2130706433", "0x7f.1", "127.0.0.1.", "[::ffff:127.0.0.1]"] {
            let url = url(&format!("http://{host}:{}", address.port()));
            let sent =
                outbound.send(&url, Request::default(), 0, &|address| !is_machine_local(address)).await;
            let refusal = sent.unwrap_err();
            assert!(refusal.contains("only an operator can allow"), "{host}: {refusal}");
        }
        assert!(listener.accept().now_or_never().is_none());
    }

    #[tokio::test]
    async fn redirect_is_not_followed() {
        let (listener, address) = listener().await;
        let (url, moved) =
            (format!("http://{address}"), "302 Found\r\nlocation: /b\r\ncontent-length: 0\r\n\r\n");
        let (answered, _) = tokio::join!(get(&url, 0), answer(&listener, moved));
        assert_eq!(answered, Ok((StatusCode::FOUND, Ok(Vec::new()))));
    }

    #[tokio::test]
    async fn answer_above_the_limit_keeps_only_its_status() {
        let (listener, address) = listener().await;
        let url = format!("http://{address}");
        for (limit, body) in [(5, Some(b"12345".to_vec())), (4, None)] {
            let (answered, _) =
                tokio::join!(get(&url, limit), answer(&listener, "200 OK\r\ncontent-length: 5\r\n\r\n12345"));
            let (status, read) = answered.unwrap();
            assert_eq!((status, read.ok()), (StatusCode::OK, body));
        }
    }

    #[tokio::test]
    async fn certificate_of_an_unknown_issuer_is_explained() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        let chain = vec![params.self_signed(&key).unwrap().der().clone()];
        let config = rustls::ServerConfig::builder_with_provider(grey_api::web::cryptography().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key.serialize_der().try_into().unwrap())
            .unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let (listener, address) = listener().await;
        let serve = async { drop(acceptor.accept(listener.accept().await.unwrap().0).await) };
        let url = format!("https://{address}");
        let (answered, ()) = tokio::join!(get(&url, 0), serve);
        let failure = answered.unwrap_err();
        assert!(failure.contains("SSL_CERT_FILE"), "{failure}");
    }

    #[tokio::test]
    async fn failure_does_not_show_the_path() {
        let (listener, address) = listener().await;
        let url = format!("http://{address}/secret");
        let (answered, ()) = tokio::join!(get(&url, 0), answer(&listener, "").map(drop));
        let failure = answered.unwrap_err();
        assert!(failure.contains("was not answered") && !failure.contains("secret"), "{failure}");
    }

    #[tokio::test]
    async fn request_goes_to_the_checked_addresses_and_past_a_silent_one() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        // Linux drops further connections while the only place in the backlog is taken.
        let full = socket.listen(0).unwrap();
        let _waiting = TcpStream::connect(full.local_addr().unwrap()).await.unwrap();
        let (open, address) = listener().await;
        let route = Route::Direct(CheckedAddresses(vec![full.local_addr().unwrap(), address]));
        // A URL without a port leaves those of the addresses, and no resolver knows this name.
        let (outbound, url) = (Outbound::with_proxy("", ""), as_sent(&url("http://hook.invalid")).unwrap());
        let sent = async { outbound.exchange(&url, route, Request::default()).await.unwrap() };
        let (answered, (request, _)) = tokio::join!(sent, answer(&open, "204 No Content\r\n\r\n"));
        assert_eq!(answered.status(), StatusCode::NO_CONTENT);
        assert!(request.contains("host: hook.invalid\r\n"), "{request}");
    }
}
