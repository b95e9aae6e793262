//! Authentication and attestation of nodes, on real servers and workers. No machine of the tests has a real enclave, so
//! quotes are signed under a root that the test makes, and go through the same verification.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

/// The files in `tests/security`.
mod security {

    pub mod enclave;
    pub mod handshake;
    pub mod log_commands;
    pub mod node_calls;
}

use grey_api::{ENDPOINTS, Right};
use grey_proof::{Certificate, Digest, ProofError, Role, SigningKey};
use grey_testkit::RunsGrey;
use grey_testkit::attest::{Authority, Simulator};
use grey_testkit::channel::credentials;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;
use security::enclave::{Behaviour, Enclave};
use security::log_commands::{WAYS, Way};
use security::node_calls::{Callers, calls, is_let_in};
use serde_json::Value;

const HOUR_S: i64 = 3_600;
/// The measurement of the laboratory's enclave.
const MEASUREMENT: u8 = 0xaa;

/// A cluster of 1 server, which accepts evidence under roots that the test makes, and the enclave of its workers.
fn laboratory() -> (TestCluster, Enclave) {
    let cluster = TestCluster::laboratory();
    let enclave = Enclave::start(&cluster.path("enclave"));
    std::fs::write(cluster.path("enclave.toml"), enclave.worker_configuration()).unwrap();
    set_policy(&cluster, &enclave.policy(MEASUREMENT));
    (cluster, enclave)
}

fn set_policy(cluster: &TestCluster, policy: &str) {
    let file = cluster.path("policy.toml");
    std::fs::write(&file, policy).unwrap();
    // A new cluster raises its feature level step by step.
    wait_until("the policy is set", || {
        cluster.grey(&["trust", "policy", "set", file.to_str().unwrap()]).status == 0
    });
}

/// Starts a worker in the enclave.
fn start_attested(cluster: &TestCluster, name: &str) {
    start_configured(cluster, name, "enclave.toml");
}

/// Starts a worker in an enclave of its own, under the root of `honest`.
fn start_in_another(cluster: &TestCluster, name: &str, honest: &Enclave, behaviour: Behaviour) {
    let enclave = honest.another(&cluster.path(&format!("enclave-{name}")), behaviour);
    let file = format!("enclave-{name}.toml");
    std::fs::write(cluster.path(&file), enclave.worker_configuration()).unwrap();
    start_configured(cluster, name, &file);
}

fn start_configured(cluster: &TestCluster, name: &str, file: &str) {
    let token = cluster.token("worker");
    let mut command = cluster.worker_command(name, Some(&token));
    command.env("GREY_CONFIG", cluster.path(file));
    cluster.spawn(name, command);
}

fn is_present(cluster: &TestCluster, name: &str) -> bool {
    cluster.node(name).is_some_and(|node| node["presence"] == "present")
}

fn audited(cluster: &TestCluster, action: &str) -> Vec<Value> {
    cluster.rows(&["audit", "list", "--action", action])
}

#[test]
fn test_identity_generation() {
    let cluster = TestCluster::founded(1);
    for name in ["w1", "w2"] {
        cluster.start_worker(name);
        wait_until("the worker is there", || is_present(&cluster, name));
    }
    let id = |name: &str| cluster.node(name).unwrap()["id"].as_str().unwrap().to_owned();
    let (first, second) = (id("w1"), id("w2"));
    assert_ne!(first, second, "each node has a key of its own");
    // The identity is the digest of the key in the node's certificate, and follows from the secret on its disk.
    let file: Value = serde_json::from_slice(&std::fs::read(cluster.path("w1/node.json")).unwrap()).unwrap();
    let payload = file["certificate"].to_string();
    let envelope: grey_proof::Envelope = serde_json::from_str(&payload).unwrap();
    let certificate = Certificate::decode(&envelope.payload).unwrap();
    assert_eq!(Digest::of(&certificate.public_key.to_bytes()).to_string(), first);
    cluster.terminate("w1");
    cluster.restart_worker("w1");
    wait_until("the worker is back", || is_present(&cluster, "w1"));
    assert_eq!(id("w1"), first);
}

#[test]
fn test_certificate_validation() {
    let (root, issuing, node) =
        (SigningKey::from_seed([1; 32]), SigningKey::from_seed([2; 32]), SigningKey::from_seed([3; 32]));
    let certify = |key: &SigningKey, role, (not_before_ms, not_after_ms)| Certificate {
        cluster: root.verifying_key().id(),
        node_id: key.verifying_key().id(),
        role,
        public_key: key.verifying_key(),
        tier: "software".to_owned(),
        serial: 1,
        not_before_ms,
        not_after_ms,
    };
    let issuer = certify(&issuing, Role::Issuer, (1_000, 9_000)).sign(&root).unwrap();
    let worker = certify(&node, Role::Worker, (2_000, 3_000));
    let signed = worker.sign(&issuing).unwrap();
    let open = |envelope, issuers: &[_]| Certificate::open_issued(envelope, [&root.verifying_key()], issuers);
    assert_eq!(open(&signed, std::slice::from_ref(&issuer)).unwrap(), worker);
    // Nobody vouches for the issuer.
    assert!(open(&signed, &[]).is_err());
    let foreign = certify(&issuing, Role::Issuer, (1_000, 9_000)).sign(&node).unwrap();
    assert!(open(&signed, &[foreign]).is_err());
    // The issuer's certificate had expired, or was not valid yet.
    for validity in [(1_000, 1_999), (2_001, 9_000)] {
        let expired = certify(&issuing, Role::Issuer, validity).sign(&root).unwrap();
        assert!(matches!(open(&signed, &[expired]), Err(ProofError::NotVouchedFor)), "{validity:?}");
    }
    // A node cannot certify others.
    let by_worker = certify(&issuing, Role::Worker, (1_000, 9_000)).sign(&root).unwrap();
    assert!(open(&signed, &[by_worker]).is_err());
    let mut altered = signed.clone();
    let last = altered.payload.len() - 5;
    altered.payload[last] ^= 1;
    assert!(open(&altered, &[issuer]).is_err());
}

#[test]
fn test_hardware_attestation() {
    // Given: a worker in an enclave, and one without evidence.
    let (cluster, _enclave) = laboratory();
    start_attested(&cluster, "enclave1");
    cluster.start_worker("plain");
    wait_until("both workers are there", || cluster.workers() == 2);
    let tier = |name: &str| cluster.node(name).unwrap()["tier"].as_str().unwrap().to_owned();
    assert_eq!([tier("enclave1"), tier("plain")], ["hardware", "software"]);
    // When: a task needs hardware. Then: it runs in the enclave, and its proof says that a laboratory vouches for it.
    let (proof, root) = (cluster.path("proof.json"), cluster.path("root.json"));
    let ran = cluster.grey(&[
        "run",
        "--tier",
        "hardware",
        "--proof",
        proof.to_str().unwrap(),
        "--",
        "echo",
        "secret",
    ]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "secret\n"), "{}", ran.errors);
    std::fs::write(&root, cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let verified = cluster.grey(&["verify", "-v", "--root", root.to_str().unwrap(), proof.to_str().unwrap()]);
    assert_eq!(verified.status, 0, "{}{}", verified.text, verified.errors);
    assert!(verified.text.contains("The tier is lab-hardware: "), "{}", verified.text);
    let proof: Value = serde_json::from_slice(&std::fs::read(proof).unwrap()).unwrap();
    assert!(proof.to_string().contains("\"lab-hardware\""), "{proof}");
    let root: Value = serde_json::from_slice(&std::fs::read(root).unwrap()).unwrap();
    assert_eq!(root["class"], "lab");
}

#[test]
fn restarted_worker_gets_no_task_by_the_tier_of_its_last_run() {
    let (cluster, _enclave) = laboratory();
    start_attested(&cluster, "w1");
    let submit = |command: &[&str]| {
        let task =
            serde_json::json!({ "command": command, "cpu": "100m", "constraints": { "tier": "hardware" } });
        std::fs::write(
            cluster.path("job.json"),
            serde_json::json!({ "version": 1, "task": [task] }).to_string(),
        )
        .unwrap();
        cluster.ok(&["submit", cluster.path("job.json").to_str().unwrap()]);
    };
    let state = |task: &str| cluster.json(&["task", "status", task])["state"].clone();
    submit(&["sleep", "300"]);
    wait_until("a task runs", || state("t1") == "running");
    cluster.terminate("w1");
    let started = cluster.path("started");
    submit(&["touch", started.to_str().unwrap()]);
    // When: it comes back without its enclave. Then: it runs only what needs none.
    cluster.restart_worker("w1");
    cluster.ok(&["run", "true"]);
    assert_eq!(cluster.node("w1").unwrap()["tier"], "software");
    wait_until("both tasks wait", || state("t1") == "pending" && state("t2") == "pending");
    assert!(!started.exists());
    assert_eq!(cluster.grey(&["task", "verify", "t999", "--wait"]).status, 3);
    std::fs::rename(cluster.path("w1"), cluster.path("moved")).unwrap();
    wait_until("the worker ends without its directory", || {
        cluster.said("w1").contains("was removed or moved")
    });
}

#[test]
fn test_software_attestation() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || is_present(&cluster, "w1"));
    let appraisal = cluster.node("w1").unwrap()["appraisal"].clone();
    assert_eq!((&appraisal["claimed"], &appraisal["tier"]), (&"software".into(), &"software".into()));
    // When: only another binary is allowed. Then: a node with this one is refused, and the reason names it.
    set_policy(&cluster, &format!("[software]\nmeasurements = [\"{}\"]\n", "12".repeat(32)));
    cluster.start_worker("w2");
    assert_eq!(cluster.status_of("w2"), Some(3), "{}", cluster.said("w2"));
    assert!(cluster.said("w2").contains("measurement_not_allowed"), "{}", cluster.said("w2"));
    // Then: the status names the nodes that had joined before, because the server's certificate will expire.
    wait_until("doctor names both", || {
        let doctor = cluster.grey(&["doctor"]);
        let names = ["the trust policy refuses s1", "takes no tasks: refused by the trust policy"];
        doctor.status == 1 && names.iter().all(|text| doctor.text.contains(text))
    });
}

#[test]
fn node_shows_the_digest_of_its_own_binary() {
    let cluster = TestCluster::founded(1);
    let own = Digest::of(&std::fs::read(grey_testkit::grey_binary()).unwrap());
    set_policy(&cluster, &format!("[software]\nmeasurements = [\"{own}\"]\n"));
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.env_remove(grey_testkit::node_starts::BINARY_DIGEST);
    cluster.spawn("w1", worker);
    wait_until("the worker is there", || is_present(&cluster, "w1"));
}

/// Files as a failed export or redirection leaves them.
const BLANK_FILES: [&[u8]; 6] = [b"", b"\n", b" \r\n\t\n", b"\xef\xbb\xbf", b"\xff\xfe", b"\xff\xfe\r\0\n\0"];

#[test]
fn trust_policy_is_removed_only_on_request() {
    let cluster = TestCluster::founded(1);
    let file = cluster.path("policy.toml");
    let set = |content: &[u8]| {
        std::fs::write(&file, content).unwrap();
        cluster.grey(&["trust", "policy", "set", file.to_str().unwrap()])
    };
    let show = || cluster.grey(&["trust", "policy", "show"]).text;
    let default = show();
    let own = Digest::of(&std::fs::read(grey_testkit::grey_binary()).unwrap());
    let strict = format!("[software]\nmeasurements = [\"{own}\"]\n");
    set_policy(&cluster, &strict);
    let without_settings = [&b"# a comment\n"[..], b"[software]\n[tcb]\n", b"[tcb]\ngrace_days = 0\n"];
    for content in BLANK_FILES.into_iter().chain(without_settings) {
        let refused = set(content);
        assert!(
            refused.status == 3 && refused.errors.contains("sets nothing"),
            "{content:?}: {}",
            refused.errors
        );
        assert_eq!(cluster.grey(&["trust", "policy", "check", file.to_str().unwrap()]).status, 1);
    }
    assert_eq!(show(), strict);
    assert!(set(strict.as_bytes()).text.ends_with("it allows nothing in addition\n"));
    let removed = cluster.grey(&["trust", "policy", "set", "--default"]);
    assert!(
        removed.text.ends_with("it also allows any binary, instead of the 1 listed\n"),
        "{}",
        removed.text
    );
    assert_eq!(show(), default);
    assert_eq!(set(default.as_bytes()).status, 0, "the output of `show` is a policy");
}

#[test]
fn blank_file_replaces_no_secret_and_no_configuration() {
    let home = grey_testkit::Home::new();
    let file = home.path("blank");
    let path = file.to_str().unwrap();
    for content in BLANK_FILES {
        std::fs::write(&file, content).unwrap();
        let refused = home.grey(&["secret", "set", "PASSWORD", "--from-file", path]);
        assert!(refused.status == 2 && refused.errors.contains("blank"), "{content:?}: {}", refused.errors);
    }
    for content in BLANK_FILES.into_iter().chain([&b"# a comment\n"[..], b"[worker]\n[worker.limits]\n"]) {
        std::fs::write(&file, content).unwrap();
        for node in ["server", "worker"] {
            let refused = home.grey(&[node, "--config", path]);
            assert!(refused.status == 2 && refused.errors.contains("sets nothing"), "{}", refused.errors);
        }
    }
}

#[test]
fn test_node_join_authentication() {
    let cluster = TestCluster::founded(1);
    let token = cluster.token("worker");
    cluster.start_worker_with("w1", &token);
    wait_until("the worker is there", || is_present(&cluster, "w1"));
    // A token admits 1 node.
    cluster.start_worker_with("w2", &token);
    assert_eq!(cluster.status_of("w2"), Some(3), "{}", cluster.said("w2"));
    assert!(cluster.said("w2").contains("used up"), "{}", cluster.said("w2"));
    // A token for a server admits no worker.
    cluster.start_worker_with("w3", &cluster.token("server"));
    assert_eq!(cluster.status_of("w3"), Some(3), "{}", cluster.said("w3"));
    assert!(cluster.said("w3").contains("another role"), "{}", cluster.said("w3"));
}

#[test]
fn test_unauthorized_node_rejection() {
    let (cluster, enclave) = laboratory();
    start_attested(&cluster, "honest");
    wait_until("the worker is there", || is_present(&cluster, "honest"));
    for (behaviour, name, code) in
        [(Behaviour::Replays, "thief", "evidence_not_bound"), (Behaviour::Debug, "debugger", "debug_mode")]
    {
        start_in_another(&cluster, name, &enclave, behaviour);
        assert_eq!(cluster.status_of(name), Some(3), "{}", cluster.said(name));
        assert!(cluster.said(name).contains(code), "{}", cluster.said(name));
        assert!(cluster.node(name).is_none(), "{name} is no node");
    }
    // A production cluster accepts no evidence that its operator can forge.
    let production = TestCluster::founded(1);
    let file = cluster.path("policy.toml");
    let refused = production.grey(&["trust", "policy", "set", file.to_str().unwrap()]);
    assert_eq!(refused.status, 3, "{}", refused.errors);
    assert!(refused.errors.contains("--lab"), "{}", refused.errors);
    // A token of another cluster is worth nothing.
    let foreign = production.token("worker");
    cluster.start_worker_with("stranger", &foreign);
    wait_until("the worker says that this is another cluster", || {
        let said = cluster.said("stranger");
        said.contains("certificate") || said.contains("another cluster")
    });
    assert!(cluster.node("stranger").is_none());
}

#[test]
fn test_audit_logging() {
    let (cluster, enclave) = laboratory();
    start_attested(&cluster, "w1");
    wait_until("the worker is there", || is_present(&cluster, "w1"));
    start_in_another(&cluster, "w2", &enclave, Behaviour::Debug);
    assert_eq!(cluster.status_of("w2"), Some(3), "{}", cluster.said("w2"));
    cluster.ok(&["node", "block", "w1"]);
    let change = |action: &str| audited(&cluster, action)[0]["change"].as_str().unwrap().to_owned();
    assert!(change("cluster.trust-policy").starts_with("policy "));
    // The server is appraised under the new policy, too.
    let appraisals = audited(&cluster, "node.appraise");
    let of_worker = |record: &Value| {
        record["change"].as_str().is_some_and(|change| change.contains("tier lab-hardware, claimed sgx"))
    };
    assert!(appraisals.iter().any(of_worker), "{appraisals:?}");
    assert_eq!(audited(&cluster, "node.block").len(), 1);
    wait_until("the refused join is recorded", || {
        cluster
            .rows(&["audit", "list", "--outcome", "refused"])
            .iter()
            .any(|record| record["action"] == "join")
    });
    // The records are leaves of the signed log.
    let (export, root) = (cluster.path("audit.jsonl"), cluster.path("root.json"));
    cluster.ok(&["audit", "export", "--out", export.to_str().unwrap()]);
    std::fs::write(&root, cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let verified =
        cluster.grey(&["audit", "verify", "--root", root.to_str().unwrap(), export.to_str().unwrap()]);
    assert_eq!(verified.status, 0, "{}{}", verified.text, verified.errors);
}

#[test]
fn test_node_blocking() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || is_present(&cluster, "w1"));
    let file = cluster.task_file("long", "test -e go || sleep 600; echo done");
    let submitted = cluster.json(&["submit", file.to_str().unwrap()]);
    let job = submitted["job"].as_str().unwrap();
    wait_until("the task runs", || cluster.json(&["job", "status", job])["counts"]["running"] == 1);
    // When: its node is blocked. Then: the task runs again elsewhere, and the node is not let in again.
    cluster.ok(&["node", "block", "w1"]);
    cluster.start_worker("w2");
    wait_until("the task runs on the other worker", || {
        cluster.node("w2").is_some_and(|node| node["held"] == 1)
    });
    assert_eq!(cluster.node("w1").unwrap()["standing"], "blocked");
    assert_eq!(cluster.node("w1").unwrap()["held"], 0);
    cluster.ok(&["job", "cancel", job]);
}

#[test]
fn test_trust_verification() {
    // Given: a worker in an enclave that the policy accepts.
    let (cluster, enclave) = laboratory();
    start_attested(&cluster, "w1");
    wait_until("the worker is there", || is_present(&cluster, "w1"));
    let appraisal = || cluster.node("w1").unwrap()["appraisal"].clone();
    assert_eq!((&appraisal()["tier"], &appraisal()["lab"]), (&"hardware".into(), &true.into()));
    let shown = cluster.grey(&["node", "show", "w1"]);
    assert!(shown.text.contains("evidence  sgx") && shown.text.contains("laboratory"), "{}", shown.text);
    // When: the policy changes. Then: the worker is appraised again at once and gets no tasks, and everybody sees why.
    let long = cluster.task_file("long", "sleep 300");
    cluster.ok(&["submit", long.to_str().unwrap()]);
    let state = || cluster.json(&["task", "status", "t1"])["state"].clone();
    wait_until("a task runs", || state() == "running");
    set_policy(&cluster, &enclave.policy(MEASUREMENT + 1));
    wait_until("the tier falls", || cluster.node("w1").unwrap()["tier"] == "none");
    wait_until("the task without a tier is stopped, too", || state() == "pending");
    assert!(appraisal()["note"].as_str().unwrap().contains("measurement_not_allowed"), "{}", appraisal());
    let file = cluster.task_file("waits", "true");
    let submitted = cluster.json(&["submit", file.to_str().unwrap()]);
    let task = cluster.grey(&["task", "explain", submitted["first_task"].as_str().unwrap()]);
    assert!(task.text.contains("no worker has the tier software"), "{}{}", task.text, task.errors);
    // When: its certificate expires. Then: it can only ask for a new one, which it does not get.
    cluster.terminate("w1");
    for machine in ["s1", "w1", "operator"] {
        cluster.clock().set(machine, 3 * HOUR_S);
    }
    let before = cluster.said("w1").matches("certificate renewal failed").count();
    let mut command = cluster.worker_command("w1", None);
    command.env("GREY_CONFIG", cluster.path("enclave.toml"));
    cluster.spawn("w1", command);
    wait_until("the renewal is refused", || {
        cluster.said("w1").matches("certificate renewal failed").count() > before + 1
    });
    assert!(!is_present(&cluster, "w1"), "{}", cluster.said("w1"));
    wait_until("the audit log names the worker and the reason", || {
        let records = cluster.rows(&["audit", "list", "--outcome", "refused", "--actor", "w1"]);
        records.iter().any(|record| record.to_string().contains("renewal_refused"))
    });
}

#[test]
fn security_module_raises_tier_until_its_registers_change() {
    // Given: a machine whose module a manufacturer certified, and a policy that names the value of a register.
    let manufacturer = Authority::new("Modules Inc.");
    let Some(module) = Simulator::certified(&manufacturer) else { return };
    let cluster = TestCluster::laboratory();
    let registers = format!("[tpm.registers]\n16 = [\"{}\"]\n", "00".repeat(32));
    set_policy(&cluster, &format!("[tpm]\nroots = \"\"\"{}\"\"\"\n{registers}", manufacturer.pem));
    let configuration = format!("[attestation]\ntpm = \"{}\"\n", module.socket().display());
    std::fs::write(cluster.path("enclave.toml"), configuration).unwrap();
    // When: it joins. Then: it has the tier of its module.
    start_attested(&cluster, "w1");
    // The renewal at its start must not overlap with the one below.
    cluster.ok(&["run", "true"]);
    let appraisal = cluster.node("w1").unwrap()["appraisal"].clone();
    assert_eq!(
        (&appraisal["claimed"], &appraisal["tier"]),
        (&"tpm".into(), &"measured-tpm".into()),
        "{appraisal}"
    );
    // When: other software is measured, and the worker renews its certificate. Then: it loses the tier.
    module.extend_register(16);
    for machine in ["operator", "s1", "w1"] {
        cluster.clock().set(machine, HOUR_S * 3 / 4);
    }
    wait_until("the tier falls", || cluster.node("w1").unwrap()["tier"] == "none");
    let note = cluster.node("w1").unwrap()["appraisal"]["note"].as_str().unwrap().to_owned();
    assert!(note.contains("measurement_not_allowed"), "{note}");
}

#[test]
fn every_call_between_nodes_is_refused_to_nodes_that_may_not_make_it() {
    let cluster = TestCluster::founded(1);
    for name in ["w1", "blocked", "removed"] {
        cluster.start_worker(name);
        wait_until("the worker is there", || is_present(&cluster, name));
    }
    cluster.terminate("removed");
    cluster.ok(&["node", "block", "blocked"]);
    cluster.ok(&["node", "remove", "removed"]);
    wait_until("the node is removed", || cluster.node("removed").is_none());
    let root: Value = serde_json::from_slice(&cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let address = cluster.address(1);
    let server = (root["cluster"].as_str().unwrap().parse().unwrap(), address.trim_start_matches("https://"));
    let is_of = |callers: Callers, kind: &str| match kind {
        "s1" => matches!(callers, Callers::Anybody | Callers::Nodes | Callers::Servers),
        "w1" => matches!(callers, Callers::Anybody | Callers::Nodes | Callers::Workers),
        _ => callers == Callers::Anybody,
    };
    let calls = calls();
    assert!(calls.len() > 10 && calls.contains(&("Cosign", Callers::Servers)));
    for kind in ["s1", "w1", "blocked", "removed", "a node without a certificate"] {
        let directory = cluster.path(kind);
        let identity = directory.exists().then(|| credentials(&directory));
        for (call, callers) in &calls {
            let let_in = grey_testkit::runtime().block_on(is_let_in(server, identity.as_ref(), call));
            assert_eq!(let_in, is_of(*callers, kind), "{kind} calls {call}");
        }
    }
}

#[test]
fn every_command_of_the_log_has_a_restricted_way_into_it() {
    let mut listed: Vec<&str> = WAYS.iter().map(|(command, _)| *command).collect();
    let mut declared = grey_core::Command::NAMES.to_vec();
    listed.sort_unstable();
    declared.sort_unstable();
    assert_eq!(listed, declared, "list each command with its ways into the log");
    let calls = calls();
    for (command, ways) in WAYS {
        assert!(!ways.is_empty(), "{command}");
        for way in *ways {
            match way {
                Way::Endpoint(named) => {
                    let is_named = |endpoint: &&grey_api::Endpoint| {
                        format!("{} {}", endpoint.method, endpoint.path) == *named
                    };
                    let endpoint = ENDPOINTS.iter().find(is_named);
                    let endpoint = endpoint.unwrap_or_else(|| panic!("{command}: {named} is no endpoint"));
                    // People and programs that log in prove themselves by their ID token, or by the root key.
                    let proves_itself = ["post /v1/login/oidc", "post /v1/login/root"].contains(named);
                    assert!(proves_itself || endpoint.needs != Right::None, "{command}: {named}");
                }
                Way::Call(named) => {
                    let call = calls.iter().find(|(call, _)| call == named);
                    let (_, callers) = call.unwrap_or_else(|| panic!("{command}: {named} is no call"));
                    // Joining and renewing nodes prove themselves by their evidence.
                    let proves_itself = ["Join", "Renew"].contains(named);
                    assert!(proves_itself || *callers == Callers::Workers, "{command}: {named}");
                }
                Way::Server | Way::Nothing => {}
            }
        }
    }
}

#[test]
fn offline_appraisal_applies_the_minimum_tier() {
    let home = grey_testkit::Home::new();
    let enclave = Enclave::start(&home.path("enclave"));
    let (quote, collateral) = enclave.recorded_degraded();
    std::fs::write(home.path("quote"), quote).unwrap();
    std::fs::write(home.path("collateral"), collateral).unwrap();
    for (minimum, status, text) in [("software", 0, "hardware-degraded"), ("hardware", 1, "tier_too_low")] {
        let sections = enclave.policy(MEASUREMENT);
        let policy = format!("minimum_tier = '{minimum}'\n[tcb]\nminimum = 'hardening-needed'\n{sections}");
        std::fs::write(home.path("policy"), policy).unwrap();
        let ran =
            home.grey(&["trust", "appraise", "quote", "--collateral", "collateral", "--policy", "policy"]);
        assert!(ran.status == status && ran.text.contains(text), "{ran:?}");
    }
}
