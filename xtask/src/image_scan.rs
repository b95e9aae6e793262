//! Known vulnerabilities in Grey's images: in the packages of the workers' image, and in the crates of the binary that
//! both images have.

use std::process::Command;

use serde_json::Value;

use crate::pipeline::NOT_RUN;
use crate::process::{cargo, output_of, results, root, run, text_of, write};
use crate::tools::from_conda;

const TRIVY_VERSION: &str = "0.70.0";
const TAG: &str = "scan";
/// Part of Trivy's message when it cannot read its database.
const UNREACHABLE: &str = "failed to download vulnerability DB";

/// Builds the images as a release does, but without optimisation, which changes none of their packages.
fn build() -> Result<(), String> {
    output_of(Command::new("docker").arg("info")).map_err(|_| format!("{NOT_RUN}Docker does not answer"))?;
    // The last line names the binary.
    let built = text_of(cargo().args(["xtask", "static", "--trial"]))?;
    let binary = built.lines().last().ok_or("`cargo xtask static` names no binary")?;
    run(Command::new(root().join("deploy/image/build")).arg(binary).env("GREY_TAG", TAG))
}

/// A line of text for each finding of a report, and whether it blocks: a secret does, and a high or critical
/// vulnerability that has a fix. No update removes the others, and Debian's base image always has some.
fn findings(report: &Value, ignored: &[&str]) -> Result<Vec<(String, bool)>, String> {
    let targets = report["Results"].as_array().ok_or("Trivy found no packages in the image")?;
    let all = targets.iter().filter_map(|target| target["Vulnerabilities"].as_array()).flatten();
    let judged = all.filter_map(|found| {
        let text = |key: &str| found[key].as_str().unwrap_or_default();
        let (id, severity, fixed) = (text("VulnerabilityID"), text("Severity"), text("FixedVersion"));
        let fix = if fixed.is_empty() { "no fix".to_owned() } else { format!("fixed in {fixed}") };
        let line = format!("{id}, {severity}: {}: {fix}", text("PkgName"));
        let blocks = matches!(severity, "HIGH" | "CRITICAL") && !fixed.is_empty();
        (!ignored.contains(&id)).then_some((line, blocks))
    });
    let secrets = targets.iter().flat_map(|target| {
        let (file, found) = (target["Target"].as_str().unwrap_or_default(), target["Secrets"].as_array());
        found
            .into_iter()
            .flatten()
            .map(move |secret| (format!("{file} has a secret: {}", secret["Title"]), true))
    });
    Ok(judged.chain(secrets).collect())
}

/// High and critical findings, without the ignored ones. A deep scan has those of every severity, and secrets.
pub fn scan(ignored: &[&str], is_deep: bool) -> Result<Vec<(String, bool)>, String> {
    let program = from_conda("trivy", TRIVY_VERSION, "trivy").map_err(|error| format!("{NOT_RUN}{error}"))?;
    let report = |kind: &str, scanners: &str, target: &str| {
        let mut trivy = Command::new(&program);
        trivy.args([kind, "--quiet", "--disable-telemetry", "--skip-version-check", "--format", "json"]);
        let severities = if is_deep { "UNKNOWN,LOW,MEDIUM,HIGH,CRITICAL" } else { "HIGH,CRITICAL" };
        trivy.args(["--scanners", scanners, "--severity", severities, target]);
        let report = output_of(&mut trivy).map_err(|error| match error.contains(UNREACHABLE) {
            true => format!("{NOT_RUN}Trivy's database does not respond; TRIVY_DB_REPOSITORY names a copy"),
            false => error,
        })?;
        write(&results().join(format!("trivy-{kind}.json")), &report)?;
        findings(
            &serde_json::from_slice(&report).map_err(|error| format!("Trivy's report: {error}"))?,
            ignored,
        )
    };
    // Trivy cannot tell the crates of the binary from the image. This scan is also the quick one, so it comes first.
    crate::sbom::write_bill()?;
    let mut found = report("sbom", "vuln", &results().join("sbom.json").display().to_string())?;
    build()?;
    found.extend(report(
        "image",
        if is_deep { "vuln,secret" } else { "vuln" },
        &format!("grey-worker:{TAG}"),
    )?);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn high_and_critical_findings_block_if_they_have_a_fix_and_others_are_reported() {
        let report = json!({"Results": [{"Target": "clean"}, {"Vulnerabilities": [
            {"VulnerabilityID": "A", "PkgName": "p", "Severity": "CRITICAL", "FixedVersion": "2"},
            {"VulnerabilityID": "B", "PkgName": "p", "Severity": "CRITICAL"},
            {"VulnerabilityID": "C", "PkgName": "p", "Severity": "HIGH", "FixedVersion": "2"},
            {"VulnerabilityID": "D", "PkgName": "p", "Severity": "CRITICAL", "FixedVersion": "2"},
            {"VulnerabilityID": "E", "PkgName": "p", "Severity": "HIGH"},
            {"VulnerabilityID": "F", "PkgName": "p", "Severity": "MEDIUM", "FixedVersion": "2"},
        ]}]});
        let found = findings(&report, &["D"]).unwrap();
        assert_eq!(
            found.iter().map(|(_, blocks)| *blocks).collect::<Vec<_>>(),
            [true, false, true, false, false]
        );
        assert_eq!(found[0].0, "A, CRITICAL: p: fixed in 2");
        assert_eq!(found[1].0, "B, CRITICAL: p: no fix");
        assert!(findings(&json!({}), &[]).is_err(), "an image that was not understood is not clean");
        let leaked = json!({"Results": [{"Target": "/key", "Secrets": [{"Title": "a key"}]}]});
        assert_eq!(findings(&leaked, &[]).unwrap(), [("/key has a secret: \"a key\"".to_owned(), true)]);
    }
}
