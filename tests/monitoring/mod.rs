//! Generates the alert rules and the reference of health conditions from their table, and tests the rules and the
//! dashboard with `promtool`.

use std::process::Command;

use grey_api::health::{Condition, Definition, Observer, Severity};
use grey_testkit::manual::{assert_generated, read};
use grey_testkit::metrics::listed;
use grey_testkit::prometheus::{ALERTS, dashboard_queries};
use serde_json::{Value, json};

const HEADER: &str = "# Generated from the table of health conditions: GREY_UPDATE_DOCS=1 cargo test --test repository\n\
    # Several clusters can share a Prometheus if their targets differ in the label `namespace`.\n";
/// Operators route and silence alerts by these names.
const RELEASED_ALERTS: &str = "NoLeader ServerLost WorkerLost WorkerOutvoted ToleratesNoLoss CommitsAreSlow \
    DiskIsFilling WorkerDiskIsFilling BackupIsOld TasksWaitWithoutWorkers AttemptsFailOnWorkers RequestsFail \
    IssuingKeyExpires InternalBug";

fn expression(condition: Condition) -> String {
    let share = |metric: &str, failed: &str, time: &str| {
        format!(
            "sum by (namespace) (rate({metric}{{{failed}}}[{time}]))\n> 0.05 * sum by (namespace) (rate({metric}[{time}]))"
        )
    };
    match condition {
        // No server may be left to report it.
        Condition::NoLeader => "(max by (namespace) (grey_raft_leads) or 0 * max by (namespace) \
            (up{pod=~\"grey-server-.*\"})) == 0\nor absent(grey_raft_leads)"
            .to_owned(),
        Condition::InternalBug => "grey_internal_bugs_total > 0 or grey_invariant_violations_total > 0".to_owned(),
        Condition::CommitsSlow => {
            "histogram_quantile(0.99, sum by (namespace, le) (rate(grey_commit_duration_seconds_bucket[5m]))) > 0.5".to_owned()
        }
        Condition::TasksWaiting => "sum by (namespace) (grey_tasks{state=\"pending\"}) > 0\n\
            and sum by (namespace) (grey_tasks{state=\"held\"}) == 0"
            .to_owned(),
        Condition::AttemptsFailing => share("grey_attempts_ended_total", "outcome=~\"infrastructure|lost\"", "10m"),
        Condition::RequestsFailing => share("grey_http_requests_total", "status=\"5xx\"", "5m"),
        _ => {
            assert_ne!(condition.definition().observer, Observer::Prometheus, "{condition:?} needs an expression");
            format!("max by (namespace) (grey_health_condition{{condition=\"{}\"}}) > 0", condition.name())
        }
    }
}

/// The conditions with an alert, its name, and its delay in seconds.
fn alerts() -> impl Iterator<Item = (Condition, &'static str, u32)> {
    Condition::ALL
        .iter()
        .filter_map(|one| one.definition().alert.map(|(name, seconds)| (*one, name, seconds)))
}

fn delay(seconds: u32) -> String {
    if seconds < 60 { format!("{seconds}s") } else { format!("{}m", seconds / 60) }
}

fn rule((condition, alert, seconds): (Condition, &str, u32)) -> String {
    let Definition { name, severity, observer, cause, remedy, .. } = condition.definition();
    let severity = (*severity).min(Severity::Warning).name();
    let details = if *observer == Observer::Prometheus { "" } else { "`grey doctor` has the details. " };
    let (expression, delay) = (expression(condition).replace('\n', "\n          "), delay(seconds));
    format!(
        r#"      - alert: {alert}
        expr: >-
          {expression}
        for: {delay}
        labels: {{ severity: {severity}, condition: {name} }}
        annotations:
          summary: "{cause}"
          description: "{details}{remedy}"
"#
    )
}

fn assert_current(path: &str, expected: &str) {
    if std::env::var("GREY_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(grey_testkit::repository().join(path), expected).unwrap();
    }
    assert!(read(path) == expected, "{path} is stale; run this test with GREY_UPDATE_DOCS=1");
}

fn rules() -> String {
    format!("groups:\n  - name: grey\n    rules:\n{}", alerts().map(rule).collect::<String>())
}

#[test]
fn rules_and_reference_follow_the_table() {
    assert_current(ALERTS, &format!("{HEADER}{}", rules()));
    // Kustomize cannot include a file in a resource.
    let resource =
        "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata:\n  name: grey\nspec:\n";
    let spec: String = rules().lines().flat_map(|line| ["  ", line, "\n"]).collect();
    assert_current(
        "deploy/kubernetes/components/monitoring/rules.yaml",
        &format!("{HEADER}{resource}{spec}"),
    );

    let heading_of = |row: &Definition| match (row.observer, row.severity) {
        (Observer::Prometheus, _) => "Only in Prometheus",
        (_, Severity::Critical) => "Critical",
        (_, Severity::Warning) => "Warnings",
        (_, Severity::Notice) => "Notices",
    };
    let mut page = String::new();
    for heading in ["Critical", "Warnings", "Notices", "Only in Prometheus"] {
        page += &format!(
            "\n## {heading}\n\n| condition | cause | remedy | alert, and its delay |\n|---|---|---|---|\n"
        );
        for row in Condition::ALL.iter().map(|one| one.definition()).filter(|row| heading_of(row) == heading)
        {
            let alert =
                row.alert.map(|(name, seconds)| format!("`{name}`, {}", delay(seconds))).unwrap_or_default();
            page += &format!("| `{}` | {} | {} | {alert} |\n", row.name, row.cause, row.remedy);
        }
    }
    assert_generated("docs/reference/health.md", &page);
}

#[test]
fn released_alerts_stay_and_each_failure_has_an_alert() {
    for released in RELEASED_ALERTS.split(' ') {
        assert_eq!(
            alerts().filter(|(_, name, _)| *name == format!("Grey{released}")).count(),
            1,
            "{released}"
        );
    }
    for row in Condition::ALL.iter().map(|one| one.definition()) {
        assert!(row.alert.is_some() || row.severity == Severity::Notice, "{}", row.name);
    }
}

/// Another test generates the reference from the scrape of a running node.
#[test]
fn rules_and_dashboard_name_only_metrics_of_the_reference() {
    let (known, text) =
        (listed(&["Every node", "Servers", "Workers"]), rules() + &dashboard_queries().join(" "));
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    for metric in words.filter(|word| word.starts_with("grey_")) {
        assert!(known.contains_key(metric.trim_end_matches("_bucket")), "{metric} is no metric");
    }
}

/// Series in which a condition holds for 70 minutes, and is then over for 20.
fn series(condition: Condition) -> Vec<Value> {
    let [holds, lacks, grows, always_grows] = ["1+0x69 0+0x20", "0+0x69 1+0x20", "0+9x69 621+0x20", "0+9x90"];
    let label = format!("condition='{}'", condition.name());
    let both = |metric, one, other, values| vec![(metric, one, values), (metric, other, always_grows)];
    let series = match condition {
        Condition::NoLeader => vec![("raft_leads", "", lacks)],
        Condition::InternalBug => vec![("internal_bugs_total", "", holds)],
        Condition::CommitsSlow => {
            let mut buckets =
                both("commit_duration_seconds_bucket", "le='0.256'", "le='1.024'", "0+0x69 9+9x20");
            buckets.push(("commit_duration_seconds_bucket", "le='+Inf'", always_grows));
            buckets
        }
        Condition::TasksWaiting => both("tasks", "state='held'", "state='pending'", lacks),
        Condition::AttemptsFailing => {
            both("attempts_ended_total", "outcome='lost'", "outcome='exited'", grows)
        }
        Condition::RequestsFailing => both("http_requests_total", "status='5xx'", "status='2xx'", grows),
        _ => vec![("health_condition", label.as_str(), holds)],
    };
    let named = series.into_iter().map(|(metric, label, values)| {
        json!({"series": format!("grey_{metric}{{namespace='{}',{label}}}", condition.name()), "values": values})
    });
    named.collect()
}

/// Each condition holds in a cluster of its own, so an alert that mixes clusters or conditions fails the test.
#[test]
fn promtool_accepts_all_queries_and_each_alert_fires_only_while_its_condition_lasts() {
    if !grey_testkit::require("prometheus") {
        return;
    }
    let firing = |minute: u32, alerts: Vec<(Condition, &str, u32)>| {
        let samples = alerts.iter().map(|(condition, alert, _)| {
            json!({"labels": format!("{{alertname='{alert}',namespace='{}'}}", condition.name()), "value": 1})
        });
        let query = "count by (alertname, namespace) (ALERTS{alertstate='firing'})";
        json!({"expr": query, "eval_time": format!("{minute}m"), "exp_samples": samples.collect::<Vec<_>>()})
    };
    let early = alerts().filter(|(.., seconds)| *seconds <= 180).collect();
    let without_servers = json!({"expr": "count(ALERTS{alertname='GreyNoLeader',alertstate='firing'})",
        "eval_time": "2m", "exp_samples": [{"labels": "{}", "value": 1}]});
    let tests = json!({"rule_files": ["alerts.yaml"], "evaluation_interval": "1m", "tests": [
        {
            "interval": "1m",
            "input_series": alerts().flat_map(|(condition, ..)| series(condition)).collect::<Vec<_>>(),
            "promql_expr_test": [firing(3, early), firing(65, alerts().collect()), firing(85, Vec::new())],
        },
        {"interval": "1m", "promql_expr_test": [without_servers]},
    ]});
    let queries = dashboard_queries().into_iter().zip(0..);
    let panels: Vec<Value> =
        queries.map(|(query, at)| json!({"record": format!("panel{at}"), "expr": query})).collect();
    let panels = json!({"groups": [{"name": "dashboard", "rules": panels}]});
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in
        [("alerts.yaml", rules()), ("tests.yaml", tests.to_string()), ("panels.yaml", panels.to_string())]
    {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    for arguments in ["check rules alerts.yaml panels.yaml", "test rules tests.yaml"] {
        let ran =
            Command::new("promtool").args(arguments.split(' ')).current_dir(&directory).output().unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()));
    }
}
