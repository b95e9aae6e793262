//! A client sends requests only to servers that its root has certified, and fails over to another server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use grey_api::{Address, Client, ClientError, RetryOptions, TlsFault, Trust, TrustError};
use grey_testkit::free_port;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, PKCS_ED25519};
use rustls::ServerConfig;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

type Root = CertifiedIssuer<'static, KeyPair>;

fn root() -> Root {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ED25519).unwrap()).unwrap()
}

fn trust(root: &Root) -> Trust {
    Trust::from_pem(root.pem().as_bytes()).unwrap()
}

fn acceptor(root: &Root, name: &str) -> TlsAcceptor {
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let params = CertificateParams::new([name.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, root).unwrap();
    let provider = Arc::new(grey_api::web::cryptography());
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der())),
        );
    let mut config = config.unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

/// A server that gives every request the same answer, and keeps the heads of the requests.
struct Server {
    port: u16,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Server {
    async fn start(root: &Root, name: &str, (status, body): (&str, &str)) -> Server {
        let (listener, acceptor) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), acceptor(root, name));
        let port = listener.local_addr().unwrap().port();
        let heads = Arc::new(Mutex::new(Vec::new()));
        let seen = heads.clone();
        let answer =
            format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    match stream.read_u8().await {
                        Ok(byte) => head.push(byte),
                        Err(_) => break,
                    }
                }
                seen.lock().unwrap().push(String::from_utf8(head).unwrap());
                stream.write_all(answer.as_bytes()).await.unwrap();
                drop(stream.shutdown().await);
            }
        });
        Server { port, heads }
    }

    fn at(&self, host: &str) -> Address {
        format!("https://{host}:{}", self.port).parse().unwrap()
    }

    fn heads(&self) -> Vec<String> {
        self.heads.lock().unwrap().clone()
    }
}

const YES: (&str, &str) = ("200 OK", "true");
const AWAY: (&str, &str) = (
    "503 Service Unavailable",
    r#"{"type":"urn:grey:error:unavailable","title":"","status":503,"code":"unavailable","detail":"no leader","retry_after_ms":1}"#,
);

fn client(address: Address) -> Client {
    Client::new(address, Some("secret".to_owned())).with_retries(None)
}

#[tokio::test]
async fn client_trusts_certified_server_by_name_and_by_ip_address() {
    let root = root();
    for host in ["127.0.0.1", "localhost"] {
        let server = Server::start(&root, host, YES).await;
        let client = client(server.at(host)).with_trust(trust(&root));
        assert_eq!(client.get::<Value>("/v1/cluster").await.unwrap(), Value::Bool(true));
        let head = &server.heads()[0];
        assert!(head.contains("authorization: Bearer secret\r\n"), "{head}");
        assert!(head.contains(&format!("host: {host}:{}\r\n", server.port)), "{head}");
    }
}

#[tokio::test]
async fn client_sends_no_request_or_token_to_untrusted_server() {
    let (own, other) = (root(), root());
    let named = Server::start(&own, "localhost", YES).await;
    let impostor = Server::start(&other, "127.0.0.1", YES).await;
    for (server, trust, fault) in [
        // A server of another cluster; a server under another name; and a client without a root.
        (&impostor, Some(trust(&own)), None),
        (&named, Some(trust(&own)), Some(TlsFault::OtherName)),
        (&named, None, None),
    ] {
        let client = client(server.at("127.0.0.1"));
        let client = match trust {
            Some(trust) => client.with_trust(trust),
            None => client,
        };
        let error = client.get::<Value>("/v1/cluster").await.unwrap_err();
        assert!(matches!(error, ClientError::Unreachable { tls, .. } if tls == fault), "{error:?}");
        assert!(error.to_string().contains("certificate"), "{error}");
    }
    assert_eq!((named.heads().len(), impostor.heads().len()), (0, 0));
}

#[tokio::test]
async fn client_fails_over_from_unreachable_server_and_stays_there() {
    let root = root();
    let server = Server::start(&root, "127.0.0.1", YES).await;
    let dead: Address = format!("https://127.0.0.1:{}", free_port()).parse().unwrap();
    let client = client(dead.clone()).with_trust(trust(&root)).with_others(vec![server.at("127.0.0.1")]);
    assert_eq!(client.address(), &dead);
    assert_eq!(client.get::<Value>("/v1/cluster").await.unwrap(), Value::Bool(true));
    assert_eq!(client.address(), &server.at("127.0.0.1"));
}

#[tokio::test]
async fn client_tries_next_server_while_first_one_is_silent() {
    let root = root();
    let server = Server::start(&root, "127.0.0.1", YES).await;
    // The kernel accepts the connection, and no server answers, as on a stopped machine.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let first: Address = format!("https://{}", silent.local_addr().unwrap()).parse().unwrap();
    let client = client(first).with_trust(trust(&root)).with_others(vec![server.at("127.0.0.1")]);
    // Well within the time that a single server has to take a connection.
    let answered = tokio::time::timeout(Duration::from_secs(2), client.get::<Value>("/v1/cluster")).await;
    assert_eq!(answered.unwrap().unwrap(), Value::Bool(true));
    assert_eq!(client.address(), &server.at("127.0.0.1"), "it stays with the one that answered");
}

#[tokio::test]
async fn client_error_names_every_unreachable_server_with_reason() {
    let [first, second] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let at = |address: &str| format!("https://{address}").parse::<Address>().unwrap();
    let client = client(at(&first)).with_trust(trust(&root())).with_others(vec![at(&second)]);
    let error = client.get::<Value>("/v1/cluster").await.unwrap_err().to_string();
    assert!(error.contains(&first) && error.contains(&second) && error.contains("refused"), "{error}");
}

#[tokio::test]
async fn client_retries_unavailable_request_at_another_server() {
    let root = root();
    let (away, there) =
        (Server::start(&root, "127.0.0.1", AWAY).await, Server::start(&root, "127.0.0.1", YES).await);
    let options = RetryOptions { first_wait: Duration::from_millis(1), ..RetryOptions::default() };
    let client = client(away.at("127.0.0.1"))
        .with_others(vec![there.at("127.0.0.1")])
        .with_trust(trust(&root))
        .with_retries(Some(options));
    assert_eq!(client.get::<Value>("/v1/cluster").await.unwrap(), Value::Bool(true));
    assert_eq!((away.heads().len(), there.heads().len()), (1, 1));
}

#[test]
fn trust_rejects_invalid_root_certificates_with_reason() {
    let certificate = root().pem();
    assert!(Trust::from_pem(format!("{certificate}{certificate}").as_bytes()).is_ok());
    assert!(matches!(Trust::from_pem(b""), Err(TrustError::Empty)));
    assert!(matches!(Trust::from_pem(b"no certificate"), Err(TrustError::Empty)));
    assert!(matches!(Trust::from_pem(certificate.repeat(17).as_bytes()), Err(TrustError::TooLarge)));
    let damaged = certificate.replacen("MI", "AA", 1);
    assert!(matches!(Trust::from_pem(damaged.as_bytes()), Err(TrustError::Unreadable { number: 1, .. })));
}

#[tokio::test]
async fn wrong_scheme_is_named_with_the_right_one() {
    let root = root();
    let encrypted = Server::start(&root, "127.0.0.1", YES).await;
    let plain: Address = format!("http://127.0.0.1:{}", encrypted.port).parse().unwrap();
    let refused = client(plain).get::<Value>("/v1/cluster").await.unwrap_err().to_string();
    assert!(refused.contains(&format!("https://127.0.0.1:{}", encrypted.port)), "{refused}");

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        drop(stream.shutdown().await);
        // The client closes the connection once it has read the answer.
        while stream.read_u8().await.is_ok() {}
    });
    let address: Address = format!("https://127.0.0.1:{port}").parse().unwrap();
    let refused = client(address).with_trust(trust(&root)).get::<Value>("/v1/cluster").await.unwrap_err();
    assert!(refused.to_string().contains(&format!("http://127.0.0.1:{port}")), "{refused}");
}
