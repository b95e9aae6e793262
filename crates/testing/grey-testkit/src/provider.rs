//! An identity provider on the loopback interface, with keys that it makes when it starts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::Json;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair,
};
use serde_json::{Value, json};

/// The client of Grey at the provider.
pub const CLIENT: &str = "grey";
/// A client for installed programs, which must send its secret.
pub const INSTALLED_CLIENT: &str = "installed";
pub const INSTALLED_SECRET: &str = "known";
/// A client as strict providers have it: it sends [`INSTALLED_SECRET`] by HTTP Basic, uses PKCE in the device flow,
/// and gets a person's groups only from UserInfo.
pub const STRICT_CLIENT: &str = "strict";

pub fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// A key that signs ID tokens.
pub enum Key {
    Ed25519(Ed25519KeyPair),
    P256(EcdsaKeyPair),
    Rsa(Box<RsaKeyPair>),
}

impl Key {
    pub fn ed25519() -> Key {
        let bytes = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        Key::Ed25519(Ed25519KeyPair::from_pkcs8(bytes.as_ref()).unwrap())
    }

    pub fn p256() -> Key {
        let (random, algorithm) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
        let bytes = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Key::P256(EcdsaKeyPair::from_pkcs8(algorithm, bytes.as_ref(), &random).unwrap())
    }

    /// `None` without the program `openssl`, because `ring` makes no RSA keys.
    pub fn rsa() -> Option<Key> {
        crate::require("openssl").then_some(())?;
        let arguments =
            ["genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-outform", "DER"];
        let made = Command::new("openssl").args(arguments).output().unwrap();
        assert!(made.status.success());
        // Some versions write PKCS #8, and others PKCS #1.
        let pair = RsaKeyPair::from_pkcs8(&made.stdout).or_else(|_| RsaKeyPair::from_der(&made.stdout));
        Some(Key::Rsa(Box::new(pair.unwrap())))
    }

    pub fn algorithm(&self) -> &'static str {
        match self {
            Key::Ed25519(_) => "EdDSA",
            Key::P256(_) => "ES256",
            Key::Rsa(_) => "RS256",
        }
    }

    fn published(&self, id: &str) -> Value {
        let mut key = match self {
            Key::Ed25519(pair) => json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key()) }),
            Key::P256(pair) => {
                let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
                json!({ "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y) })
            }
            Key::Rsa(pair) => {
                let PublicKeyComponents::<Vec<u8>> { n, e } = pair.public().into();
                json!({ "kty": "RSA", "n": encode(n), "e": encode(e) })
            }
        };
        key["kid"] = id.into();
        key["use"] = "sig".into();
        key
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        match self {
            Key::Ed25519(pair) => pair.sign(message).as_ref().to_vec(),
            Key::P256(pair) => pair.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec(),
            Key::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).unwrap();
                signature
            }
        }
    }

    /// A signed token with the header's algorithm and key id.
    pub fn token(&self, id: &str, claims: &Value) -> String {
        let header = json!({ "alg": self.algorithm(), "kid": id, "typ": "JWT" });
        let message = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        format!("{message}.{}", encode(self.sign(message.as_bytes())))
    }
}

/// A token with any header and signature.
pub fn forged(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
    format!("{message}.{}", encode(sign(message.as_bytes())))
}

struct Inner {
    keys: BTreeMap<String, Key>,
    /// Claims of the person at the browser.
    person: Value,
    /// How often a device still has to ask.
    pending: u32,
    /// The nonce and the challenge of the browser's login.
    login: Option<(String, String)>,
    /// The status and the body of the next answer, by path.
    failures: BTreeMap<&'static str, (u16, &'static str)>,
}

type Shared = Arc<Mutex<Inner>>;

/// The provider stops when it is dropped.
pub struct Provider {
    address: SocketAddr,
    inner: Shared,
    _runtime: tokio::runtime::Runtime,
}

fn field(form: &str, name: &str) -> String {
    form.split('&').find_map(|pair| pair.strip_prefix(&format!("{name}="))).unwrap_or_default().to_owned()
}

/// The refusal of a client that does not send its secret as it is registered to.
fn refused_client(headers: &HeaderMap, form: &str) -> Option<Response> {
    let basic = format!("Basic {}", STANDARD.encode(format!("{STRICT_CLIENT}:{INSTALLED_SECRET}")));
    let is_right = match (field(form, "client_id").as_str(), field(form, "client_secret").as_str()) {
        (INSTALLED_CLIENT, secret) => secret == INSTALLED_SECRET,
        (STRICT_CLIENT, secret) => {
            secret.is_empty() && headers.get("authorization").is_some_and(|sent| *sent == basic)
        }
        _ => true,
    };
    (!is_right)
        .then(|| (StatusCode::UNAUTHORIZED, Json(json!({ "error": "invalid_client" }))).into_response())
}

async fn device(
    State((issuer, inner)): State<(String, Shared)>,
    headers: HeaderMap,
    form: String,
) -> Response {
    if field(&form, "client_id") == STRICT_CLIENT {
        if let Some(refusal) = refused_client(&headers, &form) {
            return refusal;
        }
        if field(&form, "code_challenge_method") != "S256" {
            let description = "Missing parameter: code_challenge_method";
            let error = json!({ "error": "invalid_request", "error_description": description });
            return (StatusCode::BAD_REQUEST, Json(error)).into_response();
        }
        inner.lock().unwrap().login = Some((String::new(), field(&form, "code_challenge")));
    }
    if form.contains(INSTALLED_CLIENT) {
        assert!(form.contains("scope=openid%20email%20profile%20groups"), "{form}");
        // The forms of Google and of Entra ID.
        return Json(json!({
            "device_code": "d1", "user_code": "ABCD-EFGH", "verification_url": format!("{}/device", issuer),
            "expires_in": "60", "interval": "1",
        }))
        .into_response();
    }
    assert!(form.contains("&scope=openid%20email%20profile"), "{form}");
    Json(json!({
        "device_code": "d1", "user_code": "ABCD-EFGH", "verification_uri": format!("{}/device", issuer),
        "expires_in": 60, "interval": 1,
    }))
    .into_response()
}

async fn token(
    State((issuer, inner)): State<(String, Shared)>,
    headers: HeaderMap,
    form: String,
) -> Response {
    if let Some(refusal) = refused_client(&headers, &form) {
        return refusal;
    }
    let mut inner = inner.lock().unwrap();
    let field = |name: &str| field(&form, name);
    let hash = |text: &str| ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    let mut claims = inner.person.clone();
    claims["iss"] = issuer.into();
    claims["exp"] = (now_s() + 300).into();
    claims["aud"] = field("client_id").into();
    claims["at_hash"] = encode(&hash("a").as_ref()[..16]).into();
    let is_strict = field("client_id") == STRICT_CLIENT;
    if is_strict {
        claims.as_object_mut().unwrap().remove("groups");
    }
    if form.contains("grant_type=authorization_code") {
        let (nonce, challenge) = inner.login.take().expect("a code counts once");
        assert_eq!((field("code").as_str(), encode(hash(&field("code_verifier")))), ("c1", challenge));
        claims["nonce"] = nonce.into();
    } else {
        assert_eq!(field("device_code"), "d1");
        assert!(!is_strict || inner.login.as_ref().unwrap().1 == encode(hash(&field("code_verifier"))));
        if inner.pending > 0 {
            inner.pending -= 1;
            return (StatusCode::BAD_REQUEST, Json(json!({ "error": "authorization_pending" })))
                .into_response();
        }
    }
    let (id, key) = inner.keys.first_key_value().unwrap();
    Json(json!({ "access_token": "a", "token_type": "Bearer", "id_token": key.token(id, &claims) }))
        .into_response()
}

/// The access token `a` is the person's, and any other one is somebody else's.
async fn userinfo(State((_, inner)): State<(String, Shared)>, headers: HeaderMap) -> Json<Value> {
    let mut person = inner.lock().unwrap().person.clone();
    if headers["authorization"] != "Bearer a" {
        person["sub"] = "other".into();
    }
    Json(person)
}

async fn authorize(
    State((_, inner)): State<(String, Shared)>,
    Query(query): Query<BTreeMap<String, String>>,
) -> Redirect {
    assert_eq!((query["response_type"].as_str(), query["code_challenge_method"].as_str()), ("code", "S256"));
    inner.lock().unwrap().login = Some((query["nonce"].clone(), query["code_challenge"].clone()));
    Redirect::to(&format!("{}?code=c1&state={}&session_state=x", query["redirect_uri"], query["state"]))
}

async fn fail(
    State(inner): State<Shared>,
    request: axum::extract::Request,
    next: axum::middleware::Next,
) -> Response {
    let failure = inner.lock().unwrap().failures.remove(request.uri().path());
    match failure {
        Some((status, body)) => (StatusCode::from_u16(status).unwrap(), body).into_response(),
        None => next.run(request).await,
    }
}

impl Provider {
    pub fn new(keys: Vec<(&str, Key)>, person: Value) -> Provider {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let keys = keys.into_iter().map(|(id, key)| (id.to_owned(), key)).collect();
        let inner =
            Arc::new(Mutex::new(Inner { keys, person, pending: 1, login: None, failures: BTreeMap::new() }));
        let issuer = format!("http://{address}");
        let published = json!({
            "issuer": issuer, "jwks_uri": format!("{issuer}/keys"),
            "authorization_endpoint": format!("{issuer}/authorize"), "token_endpoint": format!("{issuer}/token"),
            "device_authorization_endpoint": format!("{issuer}/device"),
            "userinfo_endpoint": format!("{issuer}/userinfo"),
        });
        let of_keys = async |State((_, inner)): State<(String, Shared)>| {
            let inner = inner.lock().unwrap();
            let keys: Vec<Value> = inner.keys.iter().map(|(id, key)| key.published(id)).collect();
            Json(json!({ "keys": keys }))
        };
        let routes = axum::Router::new()
            .route("/.well-known/openid-configuration", get(async move || Json(published)))
            .route("/keys", get(of_keys))
            .route("/device", post(device))
            .route("/token", post(token))
            .route("/userinfo", get(userinfo))
            .route("/authorize", get(authorize))
            .layer(axum::middleware::from_fn_with_state(inner.clone(), fail))
            .with_state((issuer, inner.clone()));
        runtime.spawn(async move { axum::serve(listener, routes).await });
        Provider { address, inner, _runtime: runtime }
    }

    pub fn issuer(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Answers the next request for a path with an error.
    pub fn fail_once(&self, path: &'static str, status: u16, body: &'static str) {
        self.inner.lock().unwrap().failures.insert(path, (status, body));
    }

    /// Publishes these keys from now on.
    pub fn rotate(&self, keys: Vec<(&str, Key)>) {
        self.inner.lock().unwrap().keys = keys.into_iter().map(|(id, key)| (id.to_owned(), key)).collect();
    }

    /// An ID token of a published key.
    pub fn token(&self, id: &str, claims: &Value) -> String {
        self.inner.lock().unwrap().keys[id].token(id, claims)
    }

    /// The published form of a key, as everybody can read it.
    pub fn published(&self, id: &str) -> Value {
        self.inner.lock().unwrap().keys[id].published(id)
    }
}
