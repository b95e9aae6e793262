//! Clients that do not verify Ed25519 signatures, such as browsers.

use std::path::{Path, PathBuf};
use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, require, wait_until, without_ed25519};

/// Python that verifies as strictly as its version 3.13 does, and prints the status of an answer.
const REQUEST: &str = "\
import ssl, sys, urllib.request
context = ssl.create_default_context(cafile=sys.argv[2])
context.verify_flags |= ssl.VERIFY_X509_STRICT
print(urllib.request.urlopen(sys.argv[1] + '/health/live', context=context, timeout=30).status)
";

/// The programs of this machine that get an answer from a server without Ed25519, and the errors of the others.
fn satisfied(cluster: &TestCluster, server: usize, ca_file: &Path) -> (Vec<&'static str>, String) {
    let address = cluster.address(server);
    let mut python = Command::new("python3");
    python.args(["-c", REQUEST, &address]).arg(ca_file);
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--cacert"]).arg(ca_file);
    curl.arg(format!("{address}/health/live"));
    let (mut satisfied, mut errors) = (Vec::new(), String::new());
    for (name, mut command) in [("python3", python), ("curl", curl)] {
        if require(name) {
            without_ed25519(&mut command, &cluster.path(""));
            let ran = Ran::of(command.output().unwrap());
            if ran.status == 0 { satisfied.push(name) } else { errors += &ran.errors }
        }
    }
    (satisfied, errors)
}

fn assert_satisfied(cluster: &TestCluster, server: usize, ca_file: &Path) {
    let (_, errors) = satisfied(cluster, server, ca_file);
    assert_eq!(errors, "", "s{server}");
}

#[test]
fn client_without_ed25519_trusts_all_servers_by_one_file_after_each_rekey() {
    let cluster = TestCluster::of_three();
    let ca_file = cluster.path("ca.pem");
    for server in 1..=3 {
        assert_satisfied(&cluster, server, &ca_file);
        let kept = std::fs::read(cluster.path(&format!("s{server}")).join("ca.pem")).unwrap();
        assert!(kept == std::fs::read(&ca_file).unwrap(), "every server has the same roots");
    }
    // When: the issuing key is replaced. Then: clients need no other file, for the new certificate either.
    let secret = || std::fs::read(cluster.path("s3").join("authority.key")).unwrap();
    let before = secret();
    let root_key = cluster.path("s1").join("root.key");
    let ran = cluster.grey(&["cluster", "rekey", "--root-key", root_key.to_str().unwrap()]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    wait_until("the last server has the next key", || secret() != before);
    for name in ["s1", "s2", "s3"] {
        cluster.terminate(name);
        cluster.start_server(name);
    }
    wait_until("a server leads", || cluster.try_json(&["cluster", "status"]).is_some());
    for server in 1..=3 {
        assert_satisfied(&cluster, server, &ca_file);
    }
}

/// Installs the certificate of a file as an authority of the browsers in a home directory.
fn trust(home: &Path, ca_file: &Path) {
    let database = home.join(".pki/nssdb");
    std::fs::create_dir_all(&database).unwrap();
    let certutil = |arguments: &[&str]| {
        let database = format!("sql:{}", database.display());
        let ran = Command::new("certutil").args(["-d", &database]).args(arguments).output().unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    };
    certutil(&["-N", "--empty-password"]);
    certutil(&["-A", "-t", "C,,", "-n", "grey", "-i", ca_file.to_str().unwrap()]);
}

/// A page as Chromium shows it, with the authorities of a home directory.
fn shown(home: &PathBuf, url: &str) -> Ran {
    let profile = tempfile::tempdir_in(home).unwrap();
    let mut command = Command::new("chromium");
    command
        .args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"])
        .args(["--disable-background-networking", "--disable-component-update", "--dump-dom"])
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .env("HOME", home)
        .env_remove("XDG_DATA_HOME")
        .env_remove("XDG_CONFIG_HOME");
    // Chromium does not start as root with its sandbox.
    if rustix::process::geteuid().is_root() {
        command.arg("--no-sandbox");
    }
    Ran::of(command.arg(url).output().unwrap())
}

#[test]
fn chromium_shows_pages_of_server_without_certificate_warning() {
    if !require("chromium") || !require("certutil") {
        return;
    }
    let cluster = TestCluster::founded(1);
    let url = format!("{}/health/live", cluster.address(1));
    let (stranger, user) = (cluster.path("stranger"), cluster.path("user"));
    std::fs::create_dir(&stranger).unwrap();
    trust(&user, &cluster.path("s1").join("browser-ca.pem"));
    let page = shown(&user, &url);
    assert!(page.text.contains("live"), "{}{}", page.text, page.errors);
    // A browser without the cluster's roots refuses the same certificate.
    let refused = shown(&stranger, &url);
    assert!(!refused.text.contains("\"live\""), "{}", refused.text);
}
