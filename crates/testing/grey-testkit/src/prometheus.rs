//! The files that Grey ships for Prometheus and Grafana.

use serde_json::Value;

pub const ALERTS: &str = "deploy/monitoring/alerts.yaml";
const DASHBOARD: &str = "deploy/monitoring/dashboard.json";

/// The queries of all panels, with values for Grafana's variables.
pub fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&crate::manual::read(DASHBOARD)).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries = targets.map(|target| target["expr"].as_str().unwrap());
    queries.map(|query| query.replace("$namespace", ".*").replace("$__rate_interval", "5m")).collect()
}
