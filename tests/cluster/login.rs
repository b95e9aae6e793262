//! Logins by OpenID Connect, against a provider of the test: people, CI jobs, browsers, and forged ID tokens.

mod refusals;

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use grey_api::{Client, ClientError, JobList, LoginRequest, RootLoginRequest, TokenCreated};
use grey_proof::{Digest, SigningKey};
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::provider::{
    CLIENT, INSTALLED_CLIENT, INSTALLED_SECRET, Key, Provider, STRICT_CLIENT, forged, now_s,
};
use grey_testkit::{Ran, runtime, wait_until};
use ring::hmac;
use serde_json::{Value, json};

use super::leader;

struct Site {
    cluster: TestCluster,
    provider: Provider,
}

impl Site {
    /// A cluster whose provider knows Ada, who belongs to the tenant `blue`.
    fn new(keys: Vec<(&str, Key)>) -> Site {
        Site::with(keys, "", "")
    }

    /// `settings` are further keys of the provider, and `others` further providers.
    fn with(keys: Vec<(&str, Key)>, settings: &str, others: &str) -> Site {
        Site::of_client(CLIENT, keys, settings, others)
    }

    fn of_client(client: &str, keys: Vec<(&str, Key)>, settings: &str, others: &str) -> Site {
        let person = json!({ "sub": "u1", "email": "ada@corp.example", "groups": ["staff", "blue"] });
        let (provider, cluster) = (Provider::new(keys, person), TestCluster::founded(1));
        let rules = "[[oidc.corp.rule]]\nclaims = { groups = \"blue\" }\nrole = \"submitter\"\ntenant = \"blue\"\n\
                     [[oidc.corp.rule]]\nclaims = { repository = \"acme/*\" }\nrole = \"viewer\"\ntenant_claim = \"team\"\n";
        let config = format!(
            "[oidc.corp]\nissuer = \"{}\"\nclient_id = \"{client}\"\nweb_url = \"{}\"\ntoken_valid = \"10m\"\n{settings}{rules}{others}",
            provider.issuer(),
            cluster.address(1)
        );
        std::fs::write(cluster.path("grey.toml"), config).unwrap();
        cluster.terminate("s1");
        let mut command = cluster.server_command(1, None);
        command.env("GREY_CONFIG", cluster.path("grey.toml"));
        cluster.spawn("s1", command);
        wait_until("the server leads", || leader(&cluster).is_some());
        cluster.ok(&["tenant", "create", "blue"]);
        Site { cluster, provider }
    }

    /// Runs a command as somebody who has contexts and no variables.
    fn grey(&self, arguments: &[&str], variable: Option<(&str, &str)>) -> Ran {
        let mut command = self.cluster.command(arguments);
        command.env_remove("GREY_ADDR").env_remove("GREY_TOKEN").env_remove("GREY_CA").envs(variable);
        Ran::of(command.output().unwrap())
    }

    fn client(&self, token: Option<String>) -> Client {
        self.cluster.client_with(1, token.as_deref()).with_retries(None)
    }

    fn exchange(&self, id_token: String, nonce: Option<&str>) -> Result<TokenCreated, ClientError> {
        let request = LoginRequest { id_token, nonce: nonce.map(str::to_owned), access_token: None };
        runtime().block_on(self.client(None).post("/v1/login/oidc", &request, None))
    }

    /// Claims that are accepted.
    fn claims(&self) -> Value {
        json!({
            "iss": self.provider.issuer(), "aud": CLIENT, "sub": "u1", "exp": now_s() + 300, "groups": ["blue"],
        })
    }
}

/// The reason of a refusal.
fn refusal(answer: Result<TokenCreated, ClientError>) -> String {
    let error = answer.map(|created| created.status).unwrap_err();
    let problem = error.problem().unwrap_or_else(|| panic!("{error}"));
    assert!([401, 409].contains(&problem.status), "{problem:?}");
    problem.detail.clone()
}

#[test]
fn people_and_ci_jobs_log_in_and_get_the_rights_of_their_rules() {
    let site = Site::new(vec![("k1", Key::ed25519())]);
    let (address, ca) = (site.cluster.address(1), site.cluster.path("ca.pem"));
    let ca = ca.to_str().unwrap();
    // A person confirms a code in a browser. The provider makes the command ask twice.
    let ran = site.grey(&["login", "blue", &address, "--ca", ca, "--use"], None);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    for told in ["/device", "ABCD-EFGH", "logged in as ada@corp.example, submitter of blue"] {
        assert!(ran.errors.contains(told), "`{told}` is missing in {}", ran.errors);
    }
    let whoami = site.grey(&["job", "list"], None);
    assert_eq!(whoami.status, 0, "{}", whoami.errors);
    assert_eq!(site.grey(&["tenant", "create", "green"], None).status, 3);
    let audited = site.cluster.grey(&["audit", "list", "--json"]).text;
    assert!(audited.contains("token.login") && audited.contains("subject u1"), "{audited}");
    // A CI job has an ID token in a variable, and another rule.
    let mut claims = site.claims();
    (claims["groups"], claims["repository"], claims["team"]) =
        (Value::Null, "acme/app".into(), "blue".into());
    let token = site.provider.token("k1", &claims);
    let login = ["login", "ci", &address, "--ca", ca, "--id-token-env", "ID_TOKEN"];
    for _ in 0..2 {
        let ran = site.grey(&login, Some(("ID_TOKEN", &token)));
        assert!(ran.status == 0 && ran.errors.contains("viewer of blue"), "{}", ran.errors);
    }
    let ran = site.grey(&login, None);
    assert!(ran.status == 2 && ran.errors.contains("has no ID token"), "{}", ran.errors);
    claims["team"] = "nobody".into();
    let ran = site.grey(&login, Some(("ID_TOKEN", &site.provider.token("k1", &claims))));
    assert!(ran.errors.contains("the tenant `nobody`, which does not exist"), "{}", ran.errors);
    // `blue` is the current context.
    for (arguments, variable) in
        [(&["--context", "ci", "login"][..], None), (&["login"], Some(("GREY_CONTEXT", "ci")))]
    {
        let ran = site.grey(arguments, variable);
        assert!(ran.errors.contains("the token in the context `ci`"), "{}", ran.errors);
    }
    let ran = site.grey(&["--context", "local", "login"], None);
    assert!(ran.status == 2 && ran.errors.contains("needs no login"), "{}", ran.errors);
    assert_eq!(site.grey(&["login"], Some(("GREY_ADDR", &address))).status, 2);
    assert_eq!(site.grey(&["context", "add", "empty", &address, "--ca", ca], None).status, 0);
    let ran = site.grey(&["--context", "empty", "job", "list"], None);
    assert!(ran.errors.contains("run `grey login empty`"), "{}", ran.errors);
    let ran = site.grey(&["login", "missing"], None);
    assert!(ran.status == 2 && ran.errors.contains("no context `missing`"), "{}", ran.errors);
}

#[test]
fn mapped_login_needs_a_verified_name_and_covers_each_of_its_tokens() {
    let site = Site::new(vec![("k1", Key::ed25519())]);
    let log_in = |subject: &str, is_verified: bool| {
        let mut claims = site.claims();
        (claims["sub"], claims["email"], claims["email_verified"]) =
            (subject.into(), "ada@corp.example".into(), is_verified.into());
        site.exchange(site.provider.token("k1", &claims), None).unwrap().token
    };
    let uid = |token: String| {
        let identity = runtime().block_on(site.client(Some(token)).call(grey_api::calls::get_identity()));
        identity.unwrap().user.map(|user| user.uid)
    };
    let earlier = log_in("u1", true);
    let ran = site.cluster.grey(&["user", "map", "ada", "--login", "ada@corp.example", "--uid", "1501"]);
    assert!(ran.text.contains("login corp:ada@corp.example"), "{}", ran.errors);
    assert_eq!(
        [earlier.clone(), log_in("u1", true), log_in("u2", false)].map(uid),
        [Some(1_501), Some(1_501), None]
    );
    assert!(site.cluster.grey(&["user", "list"]).errors.contains("have no user: corp:sub:u2"));
    site.cluster.ok(&["user", "unmap", "ada", "--login", "ada@corp.example"]);
    assert_eq!(uid(earlier), None);
}

#[test]
fn tokens_of_one_login_are_one_person_and_a_login_of_the_same_name_is_another() {
    let site = Site::new(vec![("k1", Key::ed25519())]);
    let log_in = |subject: &str| {
        let mut claims = site.claims();
        claims["sub"] = subject.into();
        claims["preferred_username"] = "ada".into();
        site.exchange(site.provider.token("k1", &claims), None).unwrap().token
    };
    let grey = |token: &str, arguments: &[&str]| {
        Ran::of(site.cluster.command(arguments).env("GREY_TOKEN", token).output().unwrap())
    };
    let create = ["token", "create", "ci", "--role", "submitter", "--tenant", "blue", "--same-as", "j1"];
    assert_eq!(grey(&log_in("u1"), &["run", "--detach", "--", "true"]).status, 0);
    let refused = grey(&log_in("u2"), &["cancel", "j1"]);
    assert!(refused.errors.contains("another person with the name ada"), "{refused:?}");
    for token in [log_in("u1"), site.cluster.grey(&create).text.trim().to_owned()] {
        let ran = grey(&token, &["job", "timeout", "j1", "1h"]);
        assert_eq!(ran.status, 0, "{ran:?}");
    }
}

/// The claims of a job of GitLab that a member of the group `platform` has started.
fn gitlab_job(site: &Site, project: &str) -> Value {
    json!({
        "iss": site.provider.issuer(), "aud": CLIENT, "exp": now_s() + 300,
        "sub": format!("project_path:{project}:ref_type:branch:ref:main"), "project_path": project,
        "pipeline_id": "455", "job_id": "1123", "user_login": "ada", "groups_direct": ["platform"],
    })
}

#[test]
fn ci_job_does_not_get_the_rights_of_the_person_who_started_it() {
    let rules = "[[oidc.corp.rule]]\nclaims = { groups_direct = \"platform\" }\nrole = \"operator\"\n\
                 [[oidc.corp.rule]]\nclaims = { project_path = \"acme/*\" }\nrole = \"viewer\"\ntenant = \"blue\"\n";
    let site = Site::with(vec![("k1", Key::ed25519())], "", rules);
    let log_in = |claims: &Value| site.exchange(site.provider.token("k1", claims), None);
    let mut of_github = site.claims();
    (of_github["repository"], of_github["run_id"]) = ("other/app".into(), "7".into());
    for job in [gitlab_job(&site, "other/app"), of_github] {
        let reason = refusal(log_in(&job));
        assert!(reason.contains("the rules that match it are for people"), "{reason}");
    }
    let of_project = log_in(&gitlab_job(&site, "acme/app")).unwrap().status;
    assert_eq!(
        (of_project.role.to_string().as_str(), of_project.tenant.as_deref()),
        ("viewer", Some("blue"))
    );
    let mut person = site.claims();
    (person["groups"], person["groups_direct"]) = (Value::Null, json!(["platform"]));
    assert_eq!(log_in(&person).unwrap().status.role.to_string(), "operator");
}

#[test]
fn key_for_gives_people_and_programs_of_one_group_different_roles() {
    let rules = [("programs", "viewer"), ("people", "submitter")].map(|(holders, role)| {
        format!(
            "[[oidc.corp.rule]]\nfor = \"{holders}\"\nclaims = {{ groups_direct = \"platform\" }}\n\
             role = \"{role}\"\ntenant = \"blue\"\n"
        )
    });
    let site = Site::with(vec![("k1", Key::ed25519())], "audience = \"programs\"\n", &rules.concat());
    let role = |claims: &Value| {
        site.exchange(site.provider.token("k1", claims), None).unwrap().status.role.to_string()
    };
    assert_eq!(role(&gitlab_job(&site, "other/app")), "viewer");
    let mut member = site.claims();
    (member["groups"], member["groups_direct"]) = (Value::Null, json!(["platform"]));
    assert_eq!(role(&member), "submitter");
    member["aud"] = "programs".into();
    assert_eq!(role(&member), "viewer");
}

#[test]
fn command_line_uses_its_own_client_and_remembers_its_provider() {
    let settings = format!(
        "cli_client_id = \"{INSTALLED_CLIENT}\"\ncli_client_secret = \"{INSTALLED_SECRET}\"\nscopes = [\"groups\"]\n"
    );
    // Nobody logs in with these, so the server never asks them.
    let others = [("ci", "audience"), ("partner", "client_id")].map(|(name, key)| {
        format!(
            "[oidc.{name}]\nissuer = \"https://{name}.invalid\"\n{key} = \"g\"\n\
             [[oidc.{name}.rule]]\nclaims = {{ a = \"b\" }}\nrole = \"operator\"\n"
        )
    });
    let site = Site::with(vec![("k1", Key::ed25519())], &settings, &others.concat());
    let (address, ca) = (site.cluster.address(1), site.cluster.path("ca.pem"));
    let first = ["login", "work", &address, "--ca", ca.to_str().unwrap(), "--use"];
    let ran = site.grey(&first, None);
    assert!(ran.status == 2 && ran.errors.contains("--provider: corp, partner"), "{}", ran.errors);
    for arguments in [&[&first[..], &["--provider", "corp"]].concat()[..], &["login"]] {
        let ran = site.grey(arguments, None);
        assert!(ran.status == 0 && ran.errors.contains("submitter of blue"), "{}", ran.errors);
    }
}

#[test]
fn people_log_in_at_a_provider_that_demands_basic_and_pkce_and_has_groups_in_userinfo() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, INSTALLED_SECRET).unwrap();
    let settings = format!(
        "userinfo = true\nclient_secret_file = {:?}\ncli_client_id = '{STRICT_CLIENT}'\ncli_client_secret = '{INSTALLED_SECRET}'\n",
        secret.path()
    );
    let site = Site::of_client(STRICT_CLIENT, vec![("k1", Key::ed25519())], &settings, "");
    let (address, ca) = (site.cluster.address(1), site.cluster.path("ca.pem"));
    let ran = site.grey(&["login", "blue", &address, "--ca", ca.to_str().unwrap()], None);
    assert!(ran.status == 0 && ran.errors.contains("submitter of blue"), "{}", ran.errors);
    // Then: the web page logs in, too.
    let roots = reqwest::Certificate::from_pem_bundle(&std::fs::read(&ca).unwrap()).unwrap();
    let builder =
        grey_api::web::client_without_roots().redirect(reqwest::redirect::Policy::none()).no_proxy();
    let browser =
        roots.into_iter().fold(builder, reqwest::ClientBuilder::add_root_certificate).build().unwrap();
    runtime().block_on(async {
        let header =
            |response: &reqwest::Response, name: &str| response.headers()[name].to_str().unwrap().to_owned();
        let begun = browser.get(format!("{address}/ui/login/oidc")).send().await.unwrap();
        let back = browser.get(header(&begun, "location")).send().await.unwrap();
        let cookie = header(&begun, "set-cookie");
        let request =
            browser.get(header(&back, "location")).header("cookie", cookie.split(';').next().unwrap());
        let entered = request.send().await.unwrap();
        assert_eq!(entered.status(), 200, "{}", entered.text().await.unwrap());
    });
    // Then: an ID token needs its own access token.
    let mut claims = site.claims();
    claims["aud"] = STRICT_CLIENT.into();
    let unbound = site.provider.token("k1", &claims);
    claims["at_hash"] = "of-another-token".into();
    for (id_token, access_token, told) in [
        (unbound.clone(), None, "needs `access_token`"),
        (unbound, Some("b"), "another person"),
        (site.provider.token("k1", &claims), Some("a"), "does not belong to the ID token"),
    ] {
        let request = LoginRequest { id_token, nonce: None, access_token: access_token.map(str::to_owned) };
        let refused = refusal(runtime().block_on(site.client(None).post("/v1/login/oidc", &request, None)));
        assert!(refused.contains(told), "{refused}");
    }
}

#[test]
fn browser_of_this_machine_logs_the_command_line_in() {
    let site = Site::new(vec![("k1", Key::ed25519())]);
    let (address, ca) = (site.cluster.address(1), site.cluster.path("ca.pem"));
    let arguments = ["login", "blue", &address, "--ca", ca.to_str().unwrap(), "--use", "--browser"];
    let mut command = site.cluster.command(&arguments);
    command.env_remove("GREY_ADDR").env_remove("GREY_TOKEN").env_remove("GREY_CA");
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut login = command.spawn().unwrap();
    let mut errors = BufReader::new(login.stderr.take().unwrap()).lines().map(Result::unwrap);
    let shown = errors.find_map(|line| line.strip_prefix("grey: open ").map(str::to_owned)).unwrap();
    let shown = reqwest::Url::parse(&shown).unwrap();
    let redirect = shown.query_pairs().find(|(name, _)| name == "redirect_uri").unwrap().1.into_owned();
    let pages = runtime().block_on(async {
        let browser = grey_api::web::client_without_roots().build().unwrap();
        let mut pages = Vec::new();
        for url in [format!("{redirect}?code=c1&state=guessed").parse().unwrap(), shown] {
            let page = browser.get::<reqwest::Url>(url).send().await.unwrap();
            pages.push((page.status().as_u16(), page.text().await.unwrap()));
        }
        pages
    });
    assert_eq!(pages[0].0, 404, "the state of another login: {}", pages[0].1);
    assert!(pages[1].0 == 200 && pages[1].1.contains("The terminal completes the login"), "{pages:?}");
    let told: Vec<String> = errors.collect();
    assert!(login.wait().unwrap().success(), "{told:?}");
    assert!(told.iter().any(|line| line.contains("submitter of blue")), "{told:?}");
    assert_eq!(site.grey(&["job", "list"], None).status, 0);
}

#[test]
fn id_tokens_that_prove_nothing_are_refused() {
    let mut keys = vec![("ed", Key::ed25519()), ("ec", Key::p256())];
    keys.extend(Key::rsa().map(|rsa| ("rsa", rsa)));
    let names: Vec<&str> = keys.iter().map(|(name, _)| *name).collect();
    let site = Site::new(keys);
    let good = site.claims();
    for name in names {
        let created = site.exchange(site.provider.token(name, &good), None).unwrap();
        assert_eq!(created.status.tenant.as_deref(), Some("blue"), "{name}");
        let jobs: JobList = runtime().block_on(site.client(Some(created.token)).get("/v1/jobs")).unwrap();
        assert!(jobs.jobs.is_empty());
    }
    let with = |name: &str, value: Value| {
        let mut claims = good.clone();
        claims[name] = value;
        site.provider.token("ed", &claims)
    };
    for (token, told) in [
        (with("aud", "other".into()), "audience"),
        (with("aud", Value::Null), "aud"),
        (with("aud", json!([CLIENT, "other"])), "does not name its client in `azp`"),
        (with("iss", "https://other.example".into()), "no provider"),
        (with("iss", json!([site.provider.issuer()])), "no provider"),
        (with("exp", (now_s() - 120).into()), "expired"),
        (with("exp", Value::Null), "exp"),
        (with("exp", "9999999999".into()), "exp"),
        (with("nbf", (now_s() + 600).into()), "not valid yet"),
        (with("groups", json!(["bluer"])), "no rule"),
        (with("nonce", "n".into()), "nonce differs"),
        (Key::ed25519().token("ed", &good), "signature"),
        (Key::p256().token("ed", &good), "signature"),
        (Key::ed25519().token("unknown", &good), "does not publish the key"),
        (site.provider.token("ed", &good).replace('.', ""), "cannot be read"),
        (String::new(), "cannot be read"),
        ("a.b.c".repeat(10_000), "more than"),
    ] {
        let reason = refusal(site.exchange(token, None));
        assert!(reason.contains(told), "{told}: {reason}");
    }
    let mut of_other = good.clone();
    (of_other["aud"], of_other["azp"]) = (json!([CLIENT, "other"]), "other".into());
    assert!(refusal(site.exchange(site.provider.token("ed", &of_other), None)).contains("another client"));
    // Without a signature, and with the public key as the secret of an HMAC.
    let none = forged(&json!({ "alg": "none", "kid": "ed" }), &good, |_| Vec::new());
    assert!(refusal(site.exchange(none, None)).contains("algorithm"));
    let public = site.provider.published("ed");
    let key = hmac::Key::new(hmac::HMAC_SHA256, public["x"].as_str().unwrap().as_bytes());
    let hmac = |message: &[u8]| hmac::sign(&key, message).as_ref().to_vec();
    let hmac = forged(&json!({ "alg": "HS256", "kid": "ed" }), &good, hmac);
    assert!(refusal(site.exchange(hmac, None)).contains("algorithm"));

    // A login with a nonce counts once, and only for whoever began it.
    let mine = with("nonce", "n1".into());
    assert!(refusal(site.exchange(mine.clone(), Some("n2"))).contains("nonce differs"));
    site.exchange(mine.clone(), Some("n1")).unwrap();
    assert!(refusal(site.exchange(mine, Some("n1"))).contains("completed before"));
    assert!(refusal(site.exchange(site.provider.token("ed", &good), Some("n1"))).contains("nonce differs"));

    // When the provider changes its keys, the new one counts soon. The server asks for keys at most every 10 s.
    site.provider.rotate(vec![("new", Key::ed25519())]);
    wait_until("the new key counts", || site.exchange(site.provider.token("new", &good), None).is_ok());
}

#[test]
fn browser_logs_in_by_code_and_gets_the_session_of_the_web_page() {
    let site = Site::new(vec![("k1", Key::p256())]);
    let address = site.cluster.address(1);
    let roots = reqwest::Certificate::from_pem_bundle(&std::fs::read(site.cluster.path("ca.pem")).unwrap());
    let mut builder =
        grey_api::web::client_without_roots().redirect(reqwest::redirect::Policy::none()).no_proxy();
    for root in roots.unwrap() {
        builder = builder.add_root_certificate(root);
    }
    let browser = builder.build().unwrap();
    let get = |url: &str, cookie: &str| {
        let request = browser.get(url).header("cookie", cookie);
        runtime().block_on(async {
            let response = request.send().await.unwrap();
            let header = |name: &str| {
                response
                    .headers()
                    .get(name)
                    .map(|value| value.to_str().unwrap().to_owned())
                    .unwrap_or_default()
            };
            let (status, location, cookie) =
                (response.status().as_u16(), header("location"), header("set-cookie"));
            (status, location, cookie, response.text().await.unwrap())
        })
    };
    let (.., page) = get(&format!("{address}/ui/login?next=/ui/jobs/j1"), "");
    let link = page.split('"').find(|part| part.starts_with("/ui/login/oidc")).unwrap().replace("&amp;", "&");
    // A login that begins under another name of the server moves to the `web_url`, where its cookie must be.
    let elsewhere = browser.get(format!("{address}{link}")).header("host", "other.example");
    let moved = runtime().block_on(async { elsewhere.send().await }).unwrap();
    let moved = moved.headers()["location"].to_str().unwrap();
    assert!(moved.starts_with(&format!("{address}/ui/login/oidc?")), "{moved}");
    let (.., other_tab, _) = get(moved, "");
    let (status, to_provider, begun, _) = get(moved, "");
    assert_ne!(other_tab.split('=').next(), begun.split('=').next());
    assert_eq!(status, 303);
    assert!(begun.contains("HttpOnly; Secure") && to_provider.starts_with(&site.provider.issuer()));
    let cookie = begun.split(';').next().unwrap().to_owned();
    let (_, back, ..) = get(&to_provider, "");
    assert!(back.starts_with(&format!("{address}/ui/login/oidc/callback?code=c1&state=")), "{back}");
    // Another browser cannot complete this login.
    assert_eq!(get(&back, "").0, 400);
    assert_eq!(get(&back, &cookie.replace("state=", "state=0")).0, 400);
    let (status, _, session, page) = get(&back, &cookie);
    assert_eq!(status, 200, "{page}");
    assert!(page.contains("url=/ui/jobs/j1"), "{page}");
    let port = address.rsplit_once(':').unwrap().1;
    let token = session.strip_prefix(&format!("grey-{port}=")).unwrap().split(';').next().unwrap();
    assert!(session.contains("Path=/ui; HttpOnly; SameSite=Strict; Secure"), "{session}");
    let jobs: JobList = runtime().block_on(site.client(Some(token.to_owned())).get("/v1/jobs")).unwrap();
    assert!(jobs.jobs.is_empty());
}

#[test]
fn root_key_creates_an_operator_token_after_the_last_one_was_revoked() {
    let cluster = TestCluster::new(1);
    cluster.init();
    cluster.start_server("s1");
    wait_until("the server leads", || leader(&cluster).is_some());
    let founder = cluster.rows(&["token", "list"]).remove(0);
    cluster.ok(&["token", "revoke", founder["id"].as_str().unwrap()]);
    let refused = cluster.grey(&["token", "list"]);
    assert!(refused.errors.contains("--root-key"), "{}", refused.errors);

    let create =
        |key: &str| cluster.grey(&["token", "create", "ada", "--role", "operator", "--root-key", key]);
    std::fs::write(cluster.path("other.key"), "ab".repeat(32)).unwrap();
    assert!(create("other.key").errors.contains("has not signed the request"));
    assert!(create("s1/ca.pem").errors.contains("is not a root key"));
    let created = create("s1/root.key");
    assert_eq!(created.status, 0, "{}", created.errors);
    std::fs::write(cluster.path("operator.token"), created.text).unwrap();
    assert_eq!(cluster.rows(&["token", "list"])[0]["created_by"], "root key");

    let records = cluster.rows(&["audit", "list", "--actor", "root key"]);
    assert_eq!(records.iter().map(|record| &record["action"]).collect::<Vec<_>>(), ["token.login"]);
    let seed: Digest = std::fs::read_to_string(cluster.path("s1/root.key")).unwrap().trim().parse().unwrap();
    let log_in = |time_ms: u64| {
        let request =
            RootLoginRequest::signed(&SigningKey::from_seed(seed.0), "eve".to_owned(), 60_000, time_ms);
        let client = cluster.client_with(1, None).with_retries(None);
        runtime().block_on(client.post::<_, TokenCreated>("/v1/login/root", &request, None)).map(drop)
    };
    let now_ms = now_s() * 1_000;
    assert!(log_in(now_ms).is_ok());
    assert!(log_in(now_ms).unwrap_err().to_string().contains("completed before"));
    assert!(log_in(now_ms - 301_000).unwrap_err().to_string().contains("the limit is 300 s"));

    // A renewed token is the same person.
    assert_eq!(create("s1/root.key").status, 0);
    let [ada, eve, renewed] = &cluster.rows(&["token", "list"])[..] else { panic!() };
    assert!(ada["person"] == renewed["person"] && ada["person"] != eve["person"]);
}

#[test]
fn trouble_of_the_provider_is_told_apart_from_a_wrong_login() {
    let site = Site::new(vec![("k1", Key::p256())]);
    let (address, ca) = (site.cluster.address(1), site.cluster.path("ca.pem"));
    let log_in = || site.grey(&["login", "work", &address, "--ca", ca.to_str().unwrap()], None);
    site.provider.fail_once(
        "/device",
        400,
        r#"{"error": "unauthorized_client", "error_description": "it is off"}"#,
    );
    let refused = log_in();
    assert!(refused.errors.contains("unauthorized_client: it is off"), "{}", refused.errors);

    site.provider.fail_once("/keys", 503, "");
    for _ in 0..2 {
        let error = site.exchange(site.provider.token("k1", &site.claims()), None).map(drop).unwrap_err();
        assert_eq!(error.problem().map(|problem| problem.status), Some(503), "{error}");
    }
    // The command outlasts a failure of a poll, and the pause between two requests for keys.
    site.provider.fail_once("/token", 502, "Bad Gateway");
    let entered = log_in();
    assert_eq!(entered.status, 0, "{}", entered.errors);
}

#[test]
fn job_of_github_keeps_its_provider_and_learns_why_it_gets_no_token() {
    let issuer = Provider::new(vec![("k1", Key::ed25519())], json!({}));
    let other = format!(
        "[oidc.enterprise]\nissuer = \"{}\"\naudience = \"g\"\n\
         [[oidc.enterprise.rule]]\nclaims = {{ sub = \"job\" }}\nrole = \"operator\"\n",
        issuer.issuer()
    );
    let site = Site::with(vec![("k1", Key::ed25519())], "", &other);
    let (address, ca) = (site.cluster.address(1), site.cluster.path("ca.pem"));
    let log_in = |url: &str, options: &[&str]| {
        let login = ["login", "ci", &address, "--ca", ca.to_str().unwrap(), "--github-actions"];
        let mut command = site.cluster.command(&[&login, options].concat());
        command.env("ACTIONS_ID_TOKEN_REQUEST_URL", url).env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "t");
        Ran::of(command.output().unwrap()).errors
    };
    let url = format!("{}/job", issuer.issuer());
    let claims = json!({ "iss": issuer.issuer(), "aud": "g", "sub": "job", "exp": now_s() + 300 });
    issuer.fail_once("/job", 200, json!({ "value": issuer.token("k1", &claims) }).to_string().leak());
    let said = log_in(&url, &["--provider", "enterprise"]);
    assert!(said.contains("logged in"), "{said}");
    issuer.fail_once("/job", 401, r#"{"message": "no"}"#);
    let said = log_in(&url, &[]);
    assert!(said.contains("refused the credentials"), "{said}");
    // The cluster's certificate leads to no root of the machine.
    let said = log_in(&format!("{address}/secret"), &[]);
    assert!(said.contains(&address) && said.contains("SSL_CERT_FILE") && !said.contains("secret"), "{said}");
}
