//! Images by name, from a real registry.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::image::{add, programs};
use grey_testkit::registry::{LOGIN, TestRegistry};
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, Ran};
use serde_json::{Value, json};
use tar::Builder;

fn layer(files: impl IntoIterator<Item = (String, Vec<u8>)>) -> Vec<u8> {
    let mut layer = Builder::new(Vec::new());
    files.into_iter().for_each(|(path, content)| add(&mut layer, &path, &content));
    layer.into_inner().unwrap()
}

fn configure(directory: &std::path::Path, config: &Value) {
    std::fs::create_dir_all(directory).unwrap();
    std::fs::write(directory.join("config.json"), config.to_string()).unwrap();
}

#[test]
fn image_is_pulled_with_dockers_login_pinned_and_shares_its_layers() {
    let Some(registry) = TestRegistry::start() else { return };
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    if !cluster.isolates_fully() {
        return;
    }
    let (base, host) = (layer(programs()), format!("127.0.0.1:{}", registry.port));
    let push = |note: &str| {
        let top = layer([("note".to_owned(), note.into())]);
        registry.push("team/app", "1", &json!({ "Cmd": ["/bin/cat", "/note"] }), &[&base, &top]);
    };
    let name = format!("{host}/team/app:1");
    let run = |name: &str| cluster.grey(&["run", "--image", name]);
    push("first");
    assert!(run(&name).errors.contains(&format!("log in with `docker login {host}`")));
    configure(
        &cluster.path("docker"),
        &json!({ "auths": { format!("https://{host}/v1/"): { "auth": STANDARD.encode(LOGIN) } } }),
    );
    let first = run(&name);
    assert_eq!(first.text, "first", "{}", first.errors);
    let digest = first.errors.split(&format!("{name} is ")).nth(1).unwrap().lines().next().unwrap();
    // The tag moves. Only the new layer is sent and charged, and the digest still means the first image.
    push("second");
    let second = run(&name);
    assert!(second.text == "second" && second.errors.contains(" KiB\n"), "{second:?}");
    let stored = cluster.json(&["tenant", "show", "default"])["stored"]["inputs_bytes"].as_u64().unwrap();
    assert!((1..30_000).contains(&(stored - base.len() as u64)), "{stored}");
    let pinned = run(&format!("{host}/team/app@{digest}"));
    assert!(pinned.text == "first" && !pinned.errors.contains("sent"), "{pinned:?}");
    assert!(run(&format!("{host}/team/app:2")).errors.contains("the registry has no such image"));
    // A task file takes the name, a mirror stands for Docker Hub, and a helper program has the login.
    let helper = cluster.path("docker/docker-credential-test");
    std::fs::write(
        &helper,
        r#"#!/bin/sh
echo '{"Username": "puller", "Secret": "pass:word"}'"#,
    )
    .unwrap();
    std::fs::set_permissions(&helper, std::fs::Permissions::from_mode(0o755)).unwrap();
    configure(&cluster.path("docker"), &json!({ "credsStore": "test" }));
    std::fs::write(
        cluster.path("job.toml"),
        "version = 1\n[[task]]\ncommand = ['/bin/ls', '/note']\nimage = 'team/app:1'\n",
    )
    .unwrap();
    let mut submit = cluster.command(&["submit", "--wait", "job.toml"]);
    let ran = Ran::of(
        submit.env("GREY_REGISTRY_MIRROR", &host).env("PATH", cluster.path("docker")).output().unwrap(),
    );
    assert!(ran.status == 0 && ran.errors.contains("docker.io/team/app:1 is sha256:"), "{ran:?}");
    // A file of that name wins.
    std::fs::create_dir_all(cluster.path(&format!("{host}/team"))).unwrap();
    std::fs::write(cluster.path(&name), layer(programs())).unwrap();
    let ran = cluster.grey(&["run", "--image", &name, "--", "/bin/ls", "/"]);
    assert!(ran.text.contains("bin") && !ran.text.contains("note"), "{ran:?}");
}

#[test]
fn image_that_is_named_by_its_digest_verifies_without_its_registry() {
    let Some(registry) = TestRegistry::start() else { return };
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    if !cluster.isolates_fully() {
        return;
    }
    let host = format!("127.0.0.1:{}", registry.port);
    // The bundle needs every index on the way to the image.
    let inner = registry.push("app", "inner", &json!({ "Env": ["WORD=private"] }), &[&layer(programs())]);
    registry.push_index("app", "1", &[inner]);
    configure(&cluster.path("docker"), &json!({ "auths": { &host: { "auth": STANDARD.encode(LOGIN) } } }));
    let names = |image: &str| {
        cluster.writes_job(&format!("[[task]]\ncommand = ['/bin/ls']\nimage = '{host}/app{image}'"))
    };
    names(":1");
    let said =
        cluster.runs("grey submit job.toml --wait --results results 2>&1; grey cluster root > own-root.json");
    let digest = said.split("app:1 is ").nth(1).unwrap().lines().next().unwrap();
    let verify = "grey verify --strict --root own-root.json --task-file job.toml --results results";
    assert!(!cluster.runs("grey job proof j1 --bundle sealed; zcat sealed").contains("private"));
    cluster.runs("grey job proof j1 --bundle whole --commands");
    assert_has(&cluster.fails(&format!("{verify} whole")), &["a tag can move"]);
    cluster.runs(&format!("{verify} whole --resolve-images"));

    names(&format!("@{digest}"));
    let elsewhere =
        |command: &str| cluster.runs(&format!("XDG_CACHE_HOME=$PWD/elsewhere grey {command} 2>&1"));
    assert_has(&elsewhere("job proof j1 --bundle other --commands"), &["grey image upload"]);
    assert_has(&cluster.fails(&format!("{verify} other")), &["the bundle lacks its documents"]);
    elsewhere(&format!("image upload {host}/app@{digest}"));
    drop(registry);
    elsewhere("job proof j1 --bundle other --commands");
    cluster.runs(&format!("{verify} other; DOCKER_DEFAULT_PLATFORM=linux/s390x {verify} whole"));
    let edited =
        |script: &str| cluster.fails(&format!("zcat whole | sed '{script}' > edited; {verify} edited"));
    assert_has(&edited("s/WORD=private/WORD=other/"), &["has another digest"]);
    edited("s/\"path\":\"sha256:/\"path\":\"other:/");
}

/// Public registries want tokens, for which the real one needs a login server of its own.
#[test]
fn pull_answers_a_challenge_for_a_token_and_refuses_content_with_another_digest() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap().to_string();
    let challenge = format!(
        "401 Unauthorized\r\nwww-authenticate: Bearer realm=\"http://{host}/token\",service=\"test\""
    );
    std::thread::spawn(move || {
        for stream in listener.incoming().take(8) {
            let mut reader = BufReader::new(stream.unwrap());
            // The first try is with TLS.
            if !reader.fill_buf().unwrap().starts_with(b"GET") {
                continue;
            }
            let request: String =
                (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let (status, body) = match request {
                _ if request.starts_with("GET /token?scope=repository%3Aapp%3Apull&service=test ") => {
                    ("200 OK", r#"{"token":"t0"}"#)
                }
                _ if request.contains("authorization: Bearer t0") => ("200 OK", "{}"),
                _ => (challenge.as_str(), ""),
            };
            write!(
                reader.get_mut(),
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
        }
    });
    let ran = Home::new().grey(&["run", "--image", &format!("{host}/app@sha256:{}", "0".repeat(64))]);
    assert!(
        ran.status != 0 && ran.errors.contains("the registry sent the wrong data for sha256:000"),
        "{ran:?}"
    );
}
