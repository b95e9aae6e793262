//! A commit may be deployed when its other pipelines and the latest nightly benchmark have passed.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::process::output_of;

/// Workflows that run for every push.
const PIPELINES: [&str; 4] = ["build", "test", "verify", "security"];
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The slowest job of these workflows may take 2 hours.
const LIMIT: Duration = Duration::from_secs(150 * 60);

#[derive(Debug, PartialEq, Eq)]
enum Gate {
    Open,
    /// Pipelines that have not ended.
    Waits(Vec<&'static str>),
    Closed(Vec<&'static str>),
}

/// Judges runs, newest first, as `gh run list` prints them. Only the newest run of a pipeline counts.
fn judge(runs: &Value) -> Gate {
    let newest = |name: &str| runs.as_array()?.iter().find(|run| run["workflowName"] == name);
    let has_ended = |name: &&str| newest(name).is_some_and(|run| run["status"] == "completed");
    let (ended, open): (Vec<&str>, Vec<&str>) = PIPELINES.into_iter().partition(has_ended);
    let failed: Vec<&str> = ended
        .into_iter()
        .filter(|name| newest(name).is_none_or(|run| run["conclusion"] != "success"))
        .collect();
    match (failed.is_empty(), open.is_empty()) {
        (false, _) => Gate::Closed(failed),
        (true, false) => Gate::Waits(open),
        (true, true) => Gate::Open,
    }
}

/// Judges the ended nightly runs of `benchmark`, newest first. A new repository has none.
fn judge_benchmark(runs: &Value) -> Result<(), String> {
    let mut runs = runs.as_array().into_iter().flatten().filter(|run| run["event"] != "pull_request");
    match runs.find(|run| run["conclusion"] != "cancelled") {
        Some(run) if run["conclusion"] != "success" => Err(format!(
            "the latest nightly benchmark failed: {}; mend it, and run `gh workflow run benchmark.yml`",
            run["url"].as_str().unwrap_or_default()
        )),
        _ => Ok(()),
    }
}

fn runs(filters: &[&str]) -> Result<Value, String> {
    let mut list = Command::new("gh");
    list.args(["run", "list", "--limit", "100", "--json", "workflowName,status,conclusion,event,url"]);
    serde_json::from_slice(&output_of(list.args(filters))?)
        .map_err(|error| format!("gh prints no JSON: {error}"))
}

/// Waits until the other pipelines of a commit have passed.
pub fn wait(commit: &str) -> Result<(), String> {
    judge_benchmark(&runs(&["--workflow", "benchmark.yml", "--branch", "main", "--status", "completed"])?)?;
    let begun = Instant::now();
    loop {
        match judge(&runs(&["--commit", commit, "--event", "push"])?) {
            Gate::Open => {
                println!("{} have passed for {commit}", PIPELINES.join(", "));
                return Ok(());
            }
            Gate::Closed(failed) => {
                return Err(format!("{} failed or was cancelled for {commit}", failed.join(", ")));
            }
            Gate::Waits(open) if begun.elapsed() > LIMIT => {
                return Err(format!("{} have not ended for {commit}", open.join(", ")));
            }
            Gate::Waits(open) => println!("waiting for {}", open.join(", ")),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn gate_opens_when_the_newest_run_of_every_pipeline_passed() {
        let run = |name: &str, status: &str, conclusion: &str| json!({"workflowName": name, "status": status, "conclusion": conclusion});
        let passed = |name: &str| run(name, "completed", "success");
        let mut runs = vec![passed("build"), passed("test"), passed("verify")];
        assert_eq!(judge(&json!(runs)), Gate::Waits(vec!["security"]));
        runs.push(run("security", "in_progress", ""));
        assert_eq!(judge(&json!(runs)), Gate::Waits(vec!["security"]));
        runs.insert(0, run("test", "completed", "failure"));
        assert_eq!(judge(&json!(runs)), Gate::Closed(vec!["test"]));
        // A repeated run replaces the failed one.
        runs.splice(0..0, [passed("test"), passed("security")]);
        assert_eq!(judge(&json!(runs)), Gate::Open);
        assert_eq!(judge(&Value::Null), Gate::Waits(PIPELINES.to_vec()));
    }

    #[test]
    fn latest_benchmark_of_the_main_branch_must_have_passed() {
        let run =
            |event: &str, conclusion: &str| json!({"event": event, "conclusion": conclusion, "url": "u"});
        let (passed, failed) = (run("schedule", "success"), run("schedule", "failure"));
        let others = [run("pull_request", "success"), run("schedule", "cancelled")];
        assert!(
            judge_benchmark(&json!([others[0], others[1], failed, passed]))
                .unwrap_err()
                .contains("failed: u")
        );
        assert_eq!(judge_benchmark(&json!([run("workflow_dispatch", "success"), failed])), Ok(()));
        assert_eq!(judge_benchmark(&json!([])), Ok(()));
    }
}
