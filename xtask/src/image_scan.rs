//! Known vulnerabilities in the packages of the workers' image. The servers' image has only Grey's binary.

use std::process::Command;

use serde_json::Value;

use crate::pipeline::NOT_RUN;
use crate::process::{output_of, read_text, results, root, write};
use crate::tools::from_conda;

const TRIVY_VERSION: &str = "0.70.0";
const DOCKERFILE: &str = "deploy/image/Dockerfile";
/// Part of Trivy's message when it cannot read its database.
const UNREACHABLE: &str = "failed to download vulnerability DB";

/// The image from which the workers' image takes all of its packages.
fn base_image() -> Result<String, String> {
    let text = read_text(&root().join(DOCKERFILE))?;
    let base = text.lines().find_map(|line| line.strip_prefix("ARG BASE="));
    base.map(str::to_owned).ok_or_else(|| format!("{DOCKERFILE} has no line `ARG BASE=IMAGE`"))
}

/// A line of text for each finding of a report, and whether it blocks: a critical one does once it has a fix.
fn findings(report: &Value, ignored: &[&str]) -> Result<Vec<(String, bool)>, String> {
    let targets = report["Results"].as_array().ok_or("Trivy found no packages in the image")?;
    let all = targets.iter().filter_map(|target| target["Vulnerabilities"].as_array()).flatten();
    let judged = all.filter_map(|found| {
        let text = |key: &str| found[key].as_str().unwrap_or_default();
        let (id, severity, fixed) = (text("VulnerabilityID"), text("Severity"), text("FixedVersion"));
        let fix = if fixed.is_empty() { "no fix".to_owned() } else { format!("fixed in {fixed}") };
        let line = format!("{id}, {severity}: {}: {fix}", text("PkgName"));
        (!ignored.contains(&id)).then_some((line, severity == "CRITICAL" && !fixed.is_empty()))
    });
    Ok(judged.collect())
}

/// High and critical findings, without the ignored ones.
pub fn scan(ignored: &[&str]) -> Result<Vec<(String, bool)>, String> {
    let mut trivy =
        Command::new(from_conda("trivy", TRIVY_VERSION).map_err(|error| format!("{NOT_RUN}{error}"))?);
    trivy.args(["image", "--quiet", "--disable-telemetry", "--skip-version-check", "--scanners", "vuln"]);
    trivy.args(["--severity", "HIGH,CRITICAL", "--format", "json", &base_image()?]);
    let report = output_of(&mut trivy).map_err(|error| match error.contains(UNREACHABLE) {
        true => format!("{NOT_RUN}Trivy's database does not respond; TRIVY_DB_REPOSITORY names a copy"),
        false => error,
    })?;
    write(&results().join("image.json"), &report)?;
    let report = serde_json::from_slice(&report).map_err(|error| format!("Trivy's report: {error}"))?;
    findings(&report, ignored)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn critical_findings_with_a_fix_block_unless_they_are_ignored() {
        let report = json!({"Results": [{"Target": "clean"}, {"Vulnerabilities": [
            {"VulnerabilityID": "A", "PkgName": "p", "Severity": "CRITICAL", "FixedVersion": "2"},
            {"VulnerabilityID": "B", "PkgName": "p", "Severity": "CRITICAL"},
            {"VulnerabilityID": "C", "PkgName": "p", "Severity": "HIGH", "FixedVersion": "2"},
            {"VulnerabilityID": "D", "PkgName": "p", "Severity": "CRITICAL", "FixedVersion": "2"},
        ]}]});
        let found = findings(&report, &["D"]).unwrap();
        assert_eq!(found.iter().map(|(_, blocks)| *blocks).collect::<Vec<_>>(), [true, false, false]);
        assert_eq!(found[0].0, "A, CRITICAL: p: fixed in 2");
        assert!(findings(&json!({}), &[]).is_err(), "an image that was not understood is not clean");
        assert!(base_image().unwrap().contains(':'));
    }
}
