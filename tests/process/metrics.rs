//! Metrics of a node, all of which docs/reference/metrics.md must list.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};

use grey_testkit::RunsGrey;
use grey_testkit::manual::assert_generated;
use grey_testkit::metrics::{ask, exposed, scrape};
use grey_testkit::{Home, Ran, free_port, kill, wait_until};

/// `grey dev` with metrics.
struct Watched {
    home: Home,
    node: Child,
    port: u16,
    token: String,
}

impl Watched {
    fn new() -> Watched {
        let (home, port) = (Home::new(), free_port());
        let mut node = home
            .command(&[
                "dev",
                "--listen",
                "127.0.0.1:0",
                "--metrics-listen",
                &port.to_string(),
                "-o",
                "jsonl",
            ])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(node.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let said: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(said["metrics"], format!("http://127.0.0.1:{port}/metrics"));
        let token = said["token"].as_str().unwrap().to_owned();
        Watched { home, node, port, token }
    }

    /// The value of a sample, by its name and labels as they are written.
    fn value(&self, sample: &str) -> Option<f64> {
        let text = scrape(self.port);
        let found = text.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
        found.map(|value| value.parse().unwrap())
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        kill(i32::try_from(self.node.id()).unwrap(), "INT");
        drop(self.node.wait());
    }
}

/// The heading of the nodes that expose a metric. A test of a cluster checks it on servers and workers.
fn heading_of(name: &str) -> &'static str {
    let of_every_node = [
        "grey_build_",
        "grey_certificate_expires_",
        "grey_process_",
        "grey_disk_free_",
        "grey_disk_size_",
        "grey_trace_",
        "grey_transfer_",
    ];
    if of_every_node.iter().any(|start| name.starts_with(start)) {
        "Every node"
    } else if name.starts_with("grey_worker_") {
        "Workers"
    } else {
        "Servers"
    }
}

/// A table of those metrics of a scrape that `is_wanted` selects, with their help texts.
fn table(heading: &str, scraped: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let help = |family: &str| {
        let start = format!("# HELP {family} ");
        scraped.lines().find_map(|line| line.strip_prefix(&start))
    };
    let mut lines = vec![format!("## {heading}\n\n| name | type | labels | meaning |\n|---|---|---|---|")];
    for (name, (kind, labels)) in exposed(scraped).into_iter().filter(|(name, _)| is_wanted(name)) {
        // OpenMetrics names a family without `_total` and `_info`.
        let meaning = help(&name).or_else(|| help(name.rsplit_once('_')?.0)).unwrap();
        let labels: Vec<String> = labels.split_terminator(", ").map(|label| format!("`{label}`")).collect();
        lines.push(format!("| `{name}` | {kind} | {} | {meaning} |", labels.join(", ")));
    }
    assert!(lines.len() > 4, "too few metrics for `{heading}` in {scraped}");
    lines.join("\n")
}

#[test]
fn documented_metrics_match_exposed_metrics() {
    let watched = Watched::new();
    watched.home.ok(&["run", "--", "true"]);
    watched.home.ok(&["tenant", "quota", "default", "--max-concurrent", "100"]);
    let (of_the_node, mut of_tenants) = (scrape(watched.port), String::new());
    let mut api = UnixStream::connect(watched.home.data().join("grey.sock")).unwrap();
    api.write_all(b"GET /v1/metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    api.read_to_string(&mut of_tenants).unwrap();
    let tables = ["Every node", "Servers", "Workers"]
        .map(|heading| table(heading, &of_the_node, |name| heading_of(name) == heading));
    let tables = [tables.join("\n\n"), table("For tenants, at `/v1/metrics`", &of_tenants, |_| true)];
    assert_generated("docs/reference/metrics.md", &tables.join("\n\n"));
}

#[test]
fn metrics_count_per_tenant_and_have_no_task_labels() {
    let watched = Watched::new();
    let home = &watched.home;
    home.ok(&["tenant", "create", "red"]);
    home.ok(&["run", "-t", "red", "--", "true"]);
    assert_eq!(home.grey(&["run", "-t", "red", "--", "false"]).status, 1);
    home.ok(&["run", "--", "true"]);
    home.ok(&["schedule", "create", "yearly", "--cron", "@yearly", "--", "true"]);
    home.ok(&["schedule", "run", "yearly"]);
    assert_ne!(home.grey(&["task", "status", "t999"]).status, 0);
    // Scrapes soon after each other get the same text, so repeat them.
    wait_until("all of it is counted", || {
        watched.value("grey_tasks_ended_total{state=\"completed\"}") == Some(3.0)
    });
    for (sample, value) in [
        ("grey_submissions_total{tenant=\"red\"}", 2.0),
        ("grey_submissions_total{tenant=\"default\"}", 2.0),
        ("grey_submissions_total{tenant=\"system\"}", 0.0),
        ("grey_submitted_tasks_total{tenant=\"red\"}", 2.0),
        ("grey_tasks_ended_total{state=\"failed\"}", 1.0),
        ("grey_attempts_ended_total{outcome=\"exited\"}", 4.0),
        ("grey_worker_attempts_ended_total{outcome=\"exited\"}", 4.0),
        ("grey_attempts_ended_total{outcome=\"timed_out\"}", 0.0),
        ("grey_refusals_total{code=\"not_found\"}", 1.0),
        ("grey_tasks{tenant=\"red\",state=\"pending\"}", 0.0),
        ("grey_workers{presence=\"present\"}", 1.0),
        ("grey_workers{presence=\"lost\"}", 0.0),
        ("grey_raft_leads", 1.0),
        ("grey_pressure_level", 0.0),
        ("grey_worker_registered", 1.0),
    ] {
        assert_eq!(watched.value(sample), Some(value), "{sample}");
    }
    for (sample, least) in [
        ("grey_commit_duration_seconds_count", 4.0),
        ("grey_http_request_duration_seconds_count", 4.0),
        ("grey_task_wait_seconds_count", 3.0),
        ("grey_task_run_seconds_count", 3.0),
        ("grey_store_sync_duration_seconds_count", 1.0),
        ("grey_raft_applied_index", 5.0),
        ("grey_disk_free_bytes", 1.0),
        ("grey_process_resident_bytes", 1_000_000.0),
        ("grey_process_open_files", 5.0),
        ("grey_http_requests_total{method=\"post\",status=\"2xx\"}", 4.0),
    ] {
        let value = watched.value(sample).unwrap_or_else(|| panic!("there is no {sample}"));
        assert!(value >= least, "{sample} is {value}");
    }
    let text = scrape(watched.port);
    for secret in ["\"t1\"", "\"j1\"", &watched.token] {
        assert!(!text.contains(secret), "`{secret}` is exposed");
    }
}

#[test]
fn metrics_are_plain_text_unless_open_metrics_are_asked_for() {
    let watched = Watched::new();
    let open_metrics = scrape(watched.port);
    let (head, plain) = ask(watched.port, "GET /metrics HTTP/1.1\r\nHost: localhost\r\nAccept: */*\r\n\r\n");
    assert!(head.contains("text/plain; version=0.0.4"), "{head}");
    // The format has only these types, and names a counter as its samples.
    for line in plain.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        let (name, kind) = line.split_once(' ').unwrap();
        assert!(["counter", "gauge", "histogram"].contains(&kind), "{line}");
        assert_eq!(name.ends_with("_total"), kind == "counter", "{line}");
    }
    assert!(!plain.contains("# EOF") && !plain.contains("# UNIT"));
    // Prometheus computes quantiles only if the last bucket has this bound.
    let histograms = plain.lines().filter(|line| line.ends_with(" histogram")).count();
    assert_eq!(plain.matches("le=\"+Inf\"").count(), histograms, "{plain}");
    let samples = |text: &str| text.lines().filter(|line| !line.starts_with('#')).count();
    assert_eq!(samples(&plain), samples(&open_metrics));
}

#[test]
fn metrics_listener_serves_only_metrics_and_needs_free_loopback_port() {
    let watched = Watched::new();
    for (request, status) in [
        ("GET /v1/cluster HTTP/1.1\r\nHost: localhost\r\n\r\n", 404),
        ("POST /metrics HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n", 405),
        ("GET /metrics HTTP/1.1\r\nHost: localhost\r\nOrigin: http://localhost\r\n\r\n", 403),
        ("nonsense\r\n\r\n", 400),
    ] {
        let (head, body) = ask(watched.port, request);
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {head}");
        assert!(!body.contains("grey_"), "{body}");
    }
    let home = Home::new();
    let ran = home.grey(&["dev", "--metrics-listen", "0.0.0.0:7655"]);
    assert_eq!(ran.status, 1);
    assert!(ran.errors.contains("loopback"), "{}", ran.errors);
    let taken = watched.port.to_string();
    let ran: Ran = home.grey(&["dev", "--listen", "127.0.0.1:0", "--metrics-listen", &taken]);
    assert_eq!(ran.status, 1);
    assert!(ran.errors.contains("--metrics-listen"), "{}", ran.errors);
}
