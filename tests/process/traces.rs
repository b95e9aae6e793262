//! Export of traces to an OpenTelemetry collector, also without one that answers.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::collector::Collector;
use grey_testkit::metrics::{ask, scrape};
use grey_testkit::{Home, finish, free_port, kill, wait_until};

/// A trace that another program started.
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "b7ad6b7169203331";

/// `grey dev` that exports its spans.
struct Telling {
    home: Home,
    node: Child,
    port: u16,
    metrics: u16,
    token: String,
}

impl Telling {
    fn start(set: impl FnOnce(&mut std::process::Command)) -> Telling {
        let (home, port, metrics) = (Home::new(), free_port(), free_port());
        let (listen, read) = (format!("127.0.0.1:{port}"), metrics.to_string());
        let mut command =
            home.command(&["dev", "--listen", &listen, "--metrics-listen", &read, "-o", "jsonl"]);
        set(&mut command);
        let mut node = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(node.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let said: serde_json::Value = serde_json::from_str(&line).unwrap();
        let token = said["token"].as_str().unwrap().to_owned();
        Telling { home, node, port, metrics, token }
    }

    /// Sends a request with an additional header. Returns the status line.
    fn ask(&self, request: &str, header: &str) -> String {
        let request = format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: Bearer {}\r\n{header}\r\n\r\n",
            self.token
        );
        ask(self.port, &request).0
    }

    fn spans(&self, fate: &str) -> u64 {
        let text = scrape(self.metrics);
        let sample = format!("grey_trace_spans_total{{fate=\"{fate}\"}} ");
        text.lines().find_map(|line| line.strip_prefix(&sample)).unwrap().parse().unwrap()
    }

    /// Stops the process with SIGTERM. Returns how long that took, and the log.
    fn end(mut self) -> (Duration, String) {
        let begun = Instant::now();
        kill(i32::try_from(self.node.id()).unwrap(), "TERM");
        let node = std::mem::replace(&mut self.node, std::process::Command::new("true").spawn().unwrap());
        let ran = finish(node);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        (begun.elapsed(), ran.errors)
    }
}

impl Drop for Telling {
    fn drop(&mut self) {
        drop(self.node.kill());
        drop(self.node.wait());
    }
}

#[test]
fn request_and_attempt_spans_are_exported_to_collector() {
    let collector = Collector::new();
    let telling = Telling::start(|command| {
        command.env("GREY_TRACES_ENDPOINT", collector.endpoint());
    });
    let ran = telling.home.grey(&["run", "--", "sh", "-c", "exit 3"]);
    assert_eq!(ran.status, 3, "{}", ran.errors);
    wait_until("the attempt is told", || !collector.named("attempt").is_empty());
    let attempts = collector.named("attempt");
    let [attempt] = &attempts[..] else { panic!("{attempts:?}") };
    for (key, value) in [
        ("grey.task", "t1"),
        ("grey.job", "j1"),
        ("grey.attempt", "1"),
        ("grey.outcome", "exited"),
        ("grey.exit_code", "3"),
    ] {
        assert!(attempt.has(key, value), "{key} is not {value}: {attempt:?}");
    }
    assert!(attempt.span.end_time_unix_nano > attempt.span.start_time_unix_nano);
    // OTLP's number of an error: the command failed.
    assert_eq!(attempt.span.status.as_ref().unwrap().code, 2);
    for (key, value) in
        [("service.name", "grey"), ("service.version", env!("CARGO_PKG_VERSION")), ("grey.role", "local")]
    {
        assert_eq!(attempt.teller(key).as_deref(), Some(value), "{:?}", attempt.resource);
    }
    let node = attempt.teller("grey.node").unwrap();
    assert_eq!((node.len(), attempt.teller("service.instance.id")), (64, Some(node.clone())));
    wait_until("the submission is told", || !collector.named("POST /v1/jobs").is_empty());
    let submitted = collector.named("POST /v1/jobs").remove(0);
    assert!(submitted.has("http.response.status_code", "200"), "{submitted:?}");
    assert!(submitted.has("http.route", "/v1/jobs") && submitted.parent().is_empty(), "{submitted:?}");
}

#[test]
fn attempt_is_in_trace_of_its_job_which_links_to_the_submission() {
    let collector = Collector::new();
    let telling = Telling::start(|command| {
        command.env("GREY_TRACES_ENDPOINT", collector.endpoint());
    });
    let ran = telling.home.grey(&["run", "-q", "--", "sh", "-c", "echo $TRACEPARENT"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    wait_until("all is told", || {
        ["attempt", "job", "POST /v1/jobs"].iter().all(|name| !collector.named(name).is_empty())
    });
    let [attempt, job, submission] =
        ["attempt", "job", "POST /v1/jobs"].map(|name| collector.named(name).remove(0));
    assert_eq!((attempt.trace(), attempt.parent()), (job.trace(), job.id()));
    assert!(job.has("grey.job", "j1") && job.parent().is_empty(), "{job:?}");
    let [link] = &job.span.links[..] else { panic!("{job:?}") };
    assert_eq!((&link.trace_id, &link.span_id), (&submission.span.trace_id, &submission.span.span_id));
    // The spans of the task's own program are below the attempt.
    assert_eq!(ran.text.trim(), format!("00-{}-{}-01", attempt.trace(), attempt.id()));
    // A task's own variable stays.
    let own = telling.home.grey(&["run", "-q", "--env", "TRACEPARENT=x", "--", "printenv", "TRACEPARENT"]);
    assert_eq!(own.text, "x\n", "{}", own.errors);
}

#[test]
fn run_of_a_schedule_has_the_span_of_its_job() {
    let collector = Collector::new();
    let telling = Telling::start(|command| {
        command.env("GREY_TRACES_ENDPOINT", collector.endpoint());
    });
    let create = ["schedule", "create", "report", "--cron", "@hourly", "--since", "2h", "--", "true"];
    telling.home.ok(&create);
    wait_until("all is told", || ["attempt", "job"].iter().all(|name| !collector.named(name).is_empty()));
    let [attempt, job] = ["attempt", "job"].map(|name| collector.named(name).remove(0));
    assert_eq!((attempt.trace(), attempt.parent()), (job.trace(), job.id()));
    assert!(job.span.links.is_empty(), "{job:?}");
}

#[test]
fn standard_variables_export_over_http_and_keep_resource_attributes() {
    let collector = Collector::new();
    let telling = Telling::start(|command| {
        command.env("OTEL_EXPORTER_OTLP_ENDPOINT", collector.endpoint());
        command.env("OTEL_RESOURCE_ATTRIBUTES", "service.name=mine,deployment.environment=a%20test");
    });
    telling.home.ok(&["run", "--", "true"]);
    wait_until("the attempt is told", || !collector.named("attempt").is_empty());
    let attempt = collector.named("attempt").remove(0);
    for (key, value) in
        [("service.name", "mine"), ("deployment.environment", "a test"), ("grey.role", "local")]
    {
        assert_eq!(attempt.teller(key).as_deref(), Some(value), "{:?}", attempt.resource);
    }
}

#[test]
fn incoming_trace_is_continued_with_its_sampling_decision() {
    let collector = Collector::new();
    let telling = Telling::start(|command| {
        // Samples no new traces.
        command.args(["--traces-endpoint", &collector.endpoint(), "--traces-ratio", "0"]);
    });
    let wanted = format!("traceparent: 00-{TRACE}-{PARENT}-01\r\ntracestate: vendor=7");
    let unwanted = format!("traceparent: 00-{}-{PARENT}-00", "1".repeat(32));
    assert!(telling.ask("GET /v1/cluster", &unwanted).starts_with("HTTP/1.1 200"));
    assert!(telling.ask("GET /v1/cluster", "X-Other: 1").starts_with("HTTP/1.1 200"));
    assert!(telling.ask("GET /v1/cluster", "traceparent: nonsense").starts_with("HTTP/1.1 200"));
    assert!(telling.ask("GET /health/live", &wanted).starts_with("HTTP/1.1 200"));
    let answer = telling.ask("GET /v1/tasks/t999?x=secret", &format!("{wanted}\r\nX-Request-ID: mine"));
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    let (_, said) = telling.end();
    assert!(!said.contains("trace export failed"), "{said}");
    // The process has exported its last spans before its end.
    let all = collector.told();
    let [told] = &all[..] else { panic!("{all:?}") };
    assert_eq!((told.trace().as_str(), told.parent().as_str()), (TRACE, PARENT));
    assert_eq!(told.span.trace_state, "vendor=7");
    assert_eq!(told.span.name, "GET /v1/tasks/{id}");
    for (key, value) in [
        ("http.request.method", "GET"),
        ("url.path", "/v1/tasks/t999"),
        ("http.response.status_code", "400"),
        ("error.type", "invalid_request"),
        ("grey.request", "mine"),
    ] {
        assert!(told.has(key, value), "{key} is not {value}: {told:?}");
    }
    // OTLP's number of an unset status: the client caused the error.
    assert_eq!(told.span.status.clone().unwrap_or_default().code, 0);
}

#[test]
fn node_works_and_stops_without_collector() {
    // Given: one collector that is not there, and one that takes connections and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mute = silent.local_addr().unwrap().port();
    for (port, fails) in [(free_port(), true), (mute, false)] {
        let telling = Telling::start(|command| {
            // The standard variable of OpenTelemetry.
            command.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://127.0.0.1:{port}"));
        });
        // When: there is work to do.
        for _ in 0..5 {
            telling.home.ok(&["run", "--", "true"]);
        }
        if fails {
            wait_until("it is counted", || telling.spans("failed") > 5);
        }
        assert_eq!((telling.spans("exported"), telling.spans("dropped")), (0, 0));
        // Then: it ends promptly, and has logged the failure once.
        let (took, said) = telling.end();
        assert!(took < Duration::from_secs(30), "it took {took:?}");
        let complaints =
            said.matches("trace export failed; spans are dropped until the collector accepts them").count();
        assert_eq!(complaints, usize::from(fails), "{said}");
    }
}

#[test]
fn invalid_traces_endpoint_is_refused_and_none_disables_export() {
    let home = Home::new();
    for (arguments, field) in [
        (&["--traces-endpoint", "collector:4317"][..], "traces.endpoint"),
        (&["--traces-endpoint", "https://127.0.0.1:4317"], "traces.ca_file"),
        (&["--traces-endpoint", "http://127.0.0.1:4317", "--traces-ratio", "1.5"], "traces.ratio"),
    ] {
        let ran = home.grey(&[&["dev", "--listen", "127.0.0.1:0"], arguments].concat());
        assert_eq!(ran.status, 2, "{}", ran.errors);
        assert!(ran.errors.contains(field), "{}", ran.errors);
    }
    let collector = Collector::new();
    let telling = Telling::start(|command| {
        command.env("OTEL_EXPORTER_OTLP_ENDPOINT", collector.endpoint());
        command.args(["--traces-endpoint", "none"]);
    });
    telling.home.ok(&["run", "--", "true"]);
    drop(telling.end());
    assert!(collector.told().is_empty());
}

#[test]
fn invalid_otel_endpoint_variable_does_not_prevent_start() {
    for endpoint in ["https://127.0.0.1:4317", "collector:4317"] {
        let telling = Telling::start(|command| {
            command.env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint);
        });
        telling.home.ok(&["run", "--", "true"]);
        let (_, said) = telling.end();
        assert_eq!(said.matches("traces are off").count(), 1, "{said}");
        assert!(said.contains(endpoint) && said.contains("OTEL_EXPORTER_OTLP_ENDPOINT"), "{said}");
    }
}

#[test]
fn invalid_otel_variables_do_not_prevent_export_to_own_collector() {
    for (variable, value) in [
        // Grey's exporter compresses nothing.
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
        ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "zstd"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "brotli"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "=,no header\u{e9}=x"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "soon"),
        ("OTEL_EXPORTER_OTLP_INSECURE", "perhaps"),
        ("OTEL_RESOURCE_ATTRIBUTES", "=,="),
        ("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", "-1"),
    ] {
        let collector = Collector::new();
        let telling = Telling::start(|command| {
            command.env(variable, value).args(["--traces-endpoint", &collector.endpoint()]);
        });
        assert_eq!(telling.home.grey(&["run", "--", "true"]).status, 0, "{variable}={value}");
        let (_, said) = telling.end();
        assert!(!collector.told().is_empty(), "{variable}={value}: {said}");
    }
}
