//! Logins that fail halfway, because of the browser, the provider or the configuration.

use grey_api::LoginRequest;
use grey_testkit::RunsGrey;
use grey_testkit::provider::{Key, Provider, forged};
use grey_testkit::runtime;
use serde_json::{Value, json};

use super::{Site, refusal};

const DISCOVERY: &str = "/.well-known/openid-configuration";

struct Page {
    status: u16,
    location: String,
    cookie: String,
    text: String,
}

impl Page {
    fn get(site: &Site, url: &str, cookie: &str) -> Page {
        let roots =
            reqwest::Certificate::from_pem_bundle(&std::fs::read(site.cluster.path("ca.pem")).unwrap());
        let builder = grey_api::web::client_without_roots().redirect(reqwest::redirect::Policy::none());
        let builder = builder.no_proxy();
        let builder = roots.unwrap().into_iter().fold(builder, reqwest::ClientBuilder::add_root_certificate);
        runtime().block_on(async {
            let response = builder.build().unwrap().get(url).header("cookie", cookie).send().await.unwrap();
            let header =
                |name: &str| response.headers().get(name).map_or("", |value| value.to_str().unwrap());
            let location = header("location").to_owned();
            let cookie = header("set-cookie").split(';').next().unwrap().to_owned();
            Page {
                status: response.status().as_u16(),
                location,
                cookie,
                text: response.text().await.unwrap(),
            }
        })
    }

    #[track_caller]
    fn fails(self, status: u16, reason: &str) {
        assert!(self.status == status && self.text.contains(reason), "{} {}", self.status, self.text);
        assert_eq!(self.cookie, "");
    }
}

#[test]
fn failed_login_of_a_browser_names_its_reason_and_gives_no_session() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    let site =
        Site::with(vec![("k1", Key::ed25519())], &format!("client_secret_file = {:?}\n", secret.path()), "");
    let get = |url: &str, cookie: &str| Page::get(&site, url, cookie);
    let login = format!("{}/ui/login/oidc", site.cluster.address(1));
    get(&format!("{login}?provider=other"), "").fails(404, "no such provider");
    get(&format!("{login}/callback?error=%3Cscript%3E"), "").fails(403, "`&#60;script&#62;`");
    get(&format!("{login}/callback?code=c1"), "").fails(400, "incomplete");
    let Page { location, cookie, .. } = get(&login, "");
    let back = get(&location, "").location;
    get(&back, &cookie.replace("provider=corp", "provider=other")).fails(404, "no such provider");
    for (status, answer, reason) in
        [(400, r#"{"error":"invalid_grant"}"#, "invalid_grant"), (200, "{}", "cannot be read")]
    {
        site.provider.fail_once("/token", status, answer);
        get(&back, &cookie).fails(502, reason);
    }
    get(&back, &cookie.replace("nonce=", "nonce=0")).fails(401, "nonce differs");
    drop(secret);
    get(&back, &cookie).fails(502, "cannot read the client&#39;s secret");
}

#[test]
fn provider_with_wrong_documents_and_token_with_wrong_header_log_nobody_in() {
    let [renamed, bare] = [(); 2].map(|()| Provider::new(vec![("k1", Key::ed25519())], Value::Null));
    let tables = [("renamed", &renamed, "another".to_owned()), ("bare", &bare, bare.issuer())].map(
        |(name, provider, published)| {
            let issuer = provider.issuer();
            let document = json!({ "issuer": published, "jwks_uri": format!("{issuer}/keys") });
            provider.fail_once(DISCOVERY, 200, document.to_string().leak());
            format!(
                "[oidc.{name}]\nissuer = '{issuer}'\nclient_id = 'grey'\nweb_url = 'https://grey.invalid'\n\
             userinfo = true\n[[oidc.{name}.rule]]\nclaims = {{ sub = 'u1' }}\nrole = 'operator'\n"
            )
        },
    );
    let site = Site::with(vec![("k1", Key::ed25519()), ("k2", Key::ed25519())], "", &tables.concat());
    for (name, reason) in [("renamed", "calls itself `another`"), ("bare", "no endpoint for browsers")] {
        let url = format!("{}/ui/login/oidc?provider={name}&moved=true", site.cluster.address(1));
        Page::get(&site, &url, "").fails(502, reason);
    }
    let (mut claims, mut of_bare) = (site.claims(), site.claims());
    of_bare["iss"] = bare.issuer().into();
    let request = LoginRequest {
        id_token: bare.token("k1", &of_bare),
        nonce: None,
        access_token: Some("a".to_owned()),
    };
    let reason = refusal(runtime().block_on(site.client(None).post("/v1/login/oidc", &request, None)));
    assert!(reason.contains("no UserInfo endpoint"), "{reason}");
    for (header, claims, told) in [
        (json!({ "alg": "EdDSA", "kid": "k1", "crit": ["b64"] }), &claims, "extensions"),
        // Without an id, only a provider's single key is tried.
        (json!({ "alg": "EdDSA" }), &claims, "does not publish the key"),
        (json!({ "alg": "EdDSA" }), &of_bare, "signature"),
    ] {
        let reason = refusal(site.exchange(forged(&header, claims, |_| vec![0; 64]), None));
        assert!(reason.contains(told), "{header}: {reason}");
    }
    // The key of one provider does not count for another.
    assert!(refusal(site.exchange(bare.token("k1", &claims), None)).contains("signature"));
    claims["sub"] = "".into();
    assert!(refusal(site.exchange(site.provider.token("k1", &claims), None)).contains("no subject"));
    // A long subject is cut between characters.
    claims["sub"] = "€".repeat(2_000).into();
    let created = site.exchange(site.provider.token("k1", &claims), None).unwrap();
    assert_eq!(created.status.name, "€".repeat(grey_core::limits::NAME_BYTES / 3));
}
