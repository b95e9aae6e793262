//! Test suites with their time limits.

use std::process::Command;
use std::time::Duration;

use crate::pipeline::Pipeline;
use crate::process::{cargo, read_text, results, root, run, run_logged};

pub struct Suite {
    pub name: &'static str,
    /// Arguments of `cargo test` that select test binaries.
    targets: &'static [&'static str],
    /// Parts of test names; all tests without them.
    names: &'static [&'static str],
    limit_minutes: u64,
}

const fn suite(name: &'static str, targets: &'static [&'static str], limit_minutes: u64) -> Suite {
    Suite { name, targets, names: &[], limit_minutes }
}

/// The integration suites, one for each workflow of a cluster.
const INTEGRATION: [Suite; 6] = [
    suite("bootstrap", &["--test", "bootstrap"], 2),
    suite("task_pipeline", &["--test", "task_pipeline"], 3),
    suite("failure_recovery", &["--test", "failure_recovery"], 4),
    suite("multi_tenant", &["--test", "multi_tenant"], 3),
    suite("network_stress", &["--test", "network_stress"], 5),
    suite("security", &["--test", "security"], 3),
];

/// Suites that `cargo xtask test` runs only by name.
const OTHERS: [Suite; 9] = [
    suite("unit", &["--lib", "--bins"], 10),
    suite("pipelines", &["--package", "xtask"], 5),
    suite("cluster", &["--test", "cluster"], 15),
    suite("process", &["--test", "process"], 15),
    suite("properties", &["--test", "core", "--test", "stable"], 15),
    suite(
        "attestation",
        &["--test", "tpm", "--test", "dcap", "--test", "joining", "--test", "handshake"],
        10,
    ),
    suite("tenant_isolation", &["--test", "multi_tenant", "--test", "core", "--test", "isolation"], 10),
    Suite {
        name: "state_authorization",
        targets: &["--lib", "--test", "core"],
        names: &["auth", "identity", "refused", "unauthorized", "blocked"],
        limit_minutes: 10,
    },
    // Grey has no SQL. Text of a request could become part of a command, a path, a terminal's output or a query.
    Suite {
        name: "injection",
        targets: &["--lib", "--test", "stable", "--test", "process", "--test", "tidy"],
        names: &[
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
        ],
        limit_minutes: 10,
    },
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
        run(cargo().args(["test", "--locked", "--no-run"]).args(self.targets))?;
        let log = results().join(format!("logs/{}.log", self.name));
        let limit = Duration::from_secs(60 * self.limit_minutes);
        let mut tests = cargo();
        tests.args(["test", "--locked"]).args(self.targets).arg("--").args(self.names);
        run_logged(&mut tests, &log, limit)?;
        match passed(&read_text(&log)?) {
            0 => Err(format!("suite {} selects no test", self.name)),
            _ => Ok(()),
        }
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
        run(cargo().args(["test", "--locked", "--no-run", "--test", "readme"]))?;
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
