//! Certificates that servers show to clients: that of the cluster, and one of the operator's.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, require, wait_until};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};

/// Python that verifies as strictly as its version 3.13 does.
const REQUEST: &str = "\
import ssl, sys, urllib.request
context = ssl.create_default_context(cafile=sys.argv[2])
context.verify_flags |= ssl.VERIFY_X509_STRICT
print(urllib.request.urlopen(sys.argv[1] + '/health/live', context=context, timeout=30).status)
";

fn request(address: &str, ca_file: &Path) -> Ran {
    Ran::of(Command::new("python3").args(["-c", REQUEST, address]).arg(ca_file).output().unwrap())
}

/// Writes a certificate for this machine that is valid for so many days.
fn certificate(cluster: &TestCluster, days: u64) {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    // A certificate that signs itself is an authority for strict clients.
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature, rcgen::KeyUsagePurpose::KeyCertSign];
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + Duration::from_secs(days * 24 * 3_600);
    let certificate = params.self_signed(&key).unwrap().pem();
    std::fs::write(cluster.path("own.pem"), &certificate).unwrap();
    std::fs::write(cluster.path("own.key"), key.serialize_pem()).unwrap();
}

#[test]
fn strict_clients_accept_the_clusters_certificate_or_the_operators() {
    if !require("python3") {
        return;
    }
    // Given: a server that shows the certificate of its cluster.
    let cluster = TestCluster::founded(1);
    let (address, ca_file) = (cluster.address(1), cluster.path("ca.pem"));
    let ran = request(&address, &ca_file);
    assert_eq!(ran.text, "200\n", "{}", ran.errors);

    // When: it starts with a certificate of its operator's.
    certificate(&cluster, 8);
    cluster.terminate("s1");
    let mut command = cluster.server_command(1, None);
    command.env("GREY_CERTIFICATE", cluster.path("own.pem"));
    command.env("GREY_CERTIFICATE_KEY", cluster.path("own.key"));
    cluster.spawn("s1", command);
    wait_until("the server answers", || cluster.try_json(&["cluster", "status"]).is_some());

    // Then: others trust that one, and Grey's own commands and nodes still the cluster's.
    assert_eq!(request(&address, &cluster.path("own.pem")).text, "200\n");
    assert_ne!(request(&address, &ca_file).status, 0);
    cluster.start_worker("w1");
    wait_until("the worker has joined", || cluster.workers() == 1);

    // When: the certificate is renewed, then: the server shows the new one without a restart.
    let warns = || cluster.said("s1").contains("the certificate for clients expires within 7 days");
    assert!(!warns());
    certificate(&cluster, 6);
    wait_until("the new certificate is shown", || request(&address, &cluster.path("own.pem")).status == 0);
    wait_until("the server warns of its end", warns);
}

#[test]
fn wrong_certificate_at_the_first_start_costs_no_feature_level() {
    let cluster = TestCluster::new(1);
    cluster.init();
    let mut command = cluster.server_command(1, None);
    command
        .env("GREY_CERTIFICATE", cluster.path("s1/ca.pem"))
        .env("GREY_CERTIFICATE_KEY", cluster.path("s1/ca.pem"));
    assert!(!command.output().unwrap().status.success());
    cluster.start_server("s1");
    let level = || cluster.try_json(&["cluster", "status"]).map(|status| status["feature_level"].clone());
    wait_until("the level is the newest", || level() == Some(grey_core::NEWEST_FEATURE_LEVEL.into()));
}

#[test]
fn certificate_has_further_names_beside_the_advertised_one() {
    let cluster = TestCluster::new(1);
    cluster.set_variables(vec![("GREY_CERTIFICATE_NAMES", "::1, localhost:443".to_owned())]);
    cluster.init();
    let cluster = cluster.led();
    cluster.start_worker("w1");
    wait_until("a node accepts the server", || cluster.workers() == 1);
    let port = cluster.address(1).rsplit(':').next().unwrap().to_owned();
    for host in ["localhost", "127.0.0.1"] {
        let ran = cluster.grey(&["node", "list", "--addr", &format!("https://{host}:{port}")]);
        assert_eq!(ran.status, 0, "{host}: {}", ran.errors);
    }
}
