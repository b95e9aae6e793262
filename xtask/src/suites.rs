//! Test suites with their time limits.

use std::process::Command;
use std::time::Duration;

use crate::pipeline::Pipeline;
use crate::process::{cargo, read_text, results, root, run, run_logged};

/// Arguments of `cargo test` that select test binaries, and parts of test names. Without names, all tests run.
type Selection = (&'static [&'static str], &'static [&'static str]);

pub struct Suite {
    pub name: &'static str,
    selections: &'static [Selection],
    /// The limit of each selection.
    limit_minutes: u64,
}

const fn suite(name: &'static str, selections: &'static [Selection], limit_minutes: u64) -> Suite {
    Suite { name, selections, limit_minutes }
}

const E2E: &[&str] = &["--test", "e2e"];
const SYSTEM: &[&str] = &["--test", "system"];

/// The integration suites, one for each workflow of a cluster.
const INTEGRATION: [Suite; 6] = [
    suite("bootstrap", &[(&["--test", "bootstrap"], &[])], 2),
    suite("task_pipeline", &[(&["--test", "task_pipeline"], &[])], 3),
    suite("failure_recovery", &[(&["--test", "failure_recovery"], &[])], 4),
    suite("multi_tenant", &[(&["--test", "multi_tenant"], &[])], 3),
    suite("network_stress", &[(&["--test", "network_stress"], &[])], 5),
    suite("security", &[(&["--test", "security"], &[])], 3),
];

/// Suites that `cargo xtask test` runs only by name.
const OTHERS: [Suite; 9] = [
    suite("unit", &[(&["--lib"], &[])], 10),
    suite("pipelines", &[(&["--package", "xtask"], &[])], 5),
    suite("cluster", &[(E2E, &["cluster_basics::"]), (SYSTEM, &["cluster::"])], 15),
    suite(
        "process",
        &[
            (E2E, &["process::"]),
            (SYSTEM, &["completions::", "object_storage::", "package::", "wrong_clock::"]),
            (&["--test", "process"], &[]),
        ],
        15,
    ),
    suite("properties", &[(&["--test", "core", "--test", "stable"], &[])], 15),
    suite("attestation", &[(&["--test", "attest", "--test", "trust"], &[])], 10),
    suite(
        "tenant_isolation",
        &[
            (&["--test", "multi_tenant", "--test", "core"], &[]),
            (E2E, &["isolation::"]),
            (SYSTEM, &["capabilities::", "registries::"]),
        ],
        10,
    ),
    suite("state_authorization", &[(&["--lib", "--test", "core"], AUTHORIZATION)], 10),
    suite(
        "injection",
        &[
            (
                &["--lib", "--test", "stable", "--test", "e2e", "--test", "process", "--test", "repository"],
                INJECTION,
            ),
            (SYSTEM, INJECTION),
        ],
        10,
    ),
];

const AUTHORIZATION: &[&str] = &["auth", "identity", "refused", "unauthorized", "blocked"];
/// Grey has no SQL. Text of a request could become part of a command, a path, a terminal's output or a query.
const INJECTION: &[&str] = &[
    "arguments::",
    "shells::",
    "submission",
    "task_file",
    "task_stream",
    "words",
    "output_pattern",
    "escape",
    "quote",
    "path",
];

/// Clients in other languages: the name of each one's script in `.ci`, and its arguments.
pub const CLIENTS: [(&str, &[&str]); 3] = [("go", &["test"]), ("python", &[]), ("web", &[])];
const CLIENT_LIMIT: Duration = Duration::from_secs(15 * 60);

pub fn find(name: &str) -> Option<&'static Suite> {
    INTEGRATION.iter().chain(&OTHERS).find(|suite| suite.name == name)
}

/// Number of passed tests in the output of `cargo test`.
fn passed(output: &str) -> u64 {
    let results = output.lines().filter_map(|line| line.strip_prefix("test result: ")?.split_once(" passed"));
    results.filter_map(|(before, _)| before.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

impl Suite {
    /// Builds the suite without a limit, and then runs it. Its output, with the logs of a failed cluster, stays in
    /// `target/ci/logs`.
    fn run(&self) -> Result<(), String> {
        for (position, (targets, names)) in self.selections.iter().enumerate() {
            run(cargo().args(["test", "--locked", "--no-run"]).args(*targets))?;
            let suffix = if position == 0 { String::new() } else { format!("-{}", position + 1) };
            let log = results().join(format!("logs/{}{suffix}.log", self.name));
            let mut tests = cargo();
            tests.args(["test", "--locked"]).args(*targets).arg("--").args(*names);
            run_logged(&mut tests, &log, Duration::from_secs(60 * self.limit_minutes))?;
            if passed(&read_text(&log)?) == 0 {
                return Err(format!("suite {} selects no test with {targets:?} and {names:?}", self.name));
            }
        }
        Ok(())
    }
}

/// Runs one suite, or all integration suites.
pub fn test(suite: Option<&'static Suite>) -> Result<(), String> {
    let mut pipeline = Pipeline::new("test");
    for suite in suite.map_or(&INTEGRATION[..], std::slice::from_ref) {
        pipeline.stage(suite.name, || suite.run());
    }
    pipeline.finish()
}

/// Runs the tests of a client on clusters of the build that the other suites use.
pub fn test_client(name: &str, arguments: &[&str]) -> Result<(), String> {
    let mut pipeline = Pipeline::new("test");
    pipeline.stage(name, || {
        run(cargo().args(["test", "--locked", "--no-run", "--test", "repository"]))?;
        let mut script = Command::new(root().join(".ci").join(name));
        run_logged(script.args(arguments), &results().join(format!("logs/{name}.log")), CLIENT_LIMIT)
    });
    pipeline.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passed_tests_of_all_binaries_are_added() {
        let output = "test a ... ok\ntest result: ok. 7 passed; 0 failed; 0 ignored\n\ntest result: 72 passed; 0 failed\n";
        assert_eq!(passed(output), 79);
        assert_eq!(passed("test result: ok. 0 passed; 0 failed"), 0);
    }
}
