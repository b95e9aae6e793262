//! `grey doctor`: the health of the cluster, and the limits and sandboxes that this machine enforces.

use grey_api::health::Condition;
use grey_api::{ClientError, ClusterStatus, HealthStatus};
use grey_request::NEWEST_FEATURE_LEVEL;

use super::cluster::EARLIER_LOCAL;
use super::status::{RETRIES, best_known, clocks, kept, secrets_key};
use super::{backup, sampling, servers};
use crate::cli::clock::wall_ms;
use crate::cli::connection::session::Target;
use crate::cli::error::{ANSWER_IS_NO, CliError};
use crate::cli::hosting::{OFF, look_at_directory, look_at_sandbox};
use crate::cli::output::Output;
use crate::cli::output::finding::{Finding, finding, in_lines, of_health};
use crate::cli::system::block_on;

/// Checks the machine, the data directory and the cluster. Starts nothing.
pub fn doctor(target: Result<&Target, &CliError>, output: &Output) -> Result<u8, CliError> {
    output.must_not_be_names()?;
    let mut findings = vec![finding("version", true, env!("CARGO_PKG_VERSION"))];
    match target {
        Ok(Target::Local(directory)) => {
            look_at_directory(directory, &mut findings);
            look_at_cluster(&Target::Local(directory.clone()), output, &mut findings)?;
        }
        Ok(remote @ Target::Remote(_)) => look_at_cluster(remote, output, &mut findings)?,
        Err(error) => findings.push(finding("data", false, error.message.clone())),
    }
    look_at_sandbox(&mut findings);
    let well = findings.iter().all(|finding| finding.well);
    output.result(&findings, || in_lines(&findings))?;
    Ok(if well { 0 } else { ANSWER_IS_NO })
}

fn workers(status: &ClusterStatus) -> String {
    let admitted = || status.workers.iter().filter(|worker| !worker.blocked);
    let present = admitted().filter(|worker| worker.presence == "present").count();
    let lost = admitted().count() - present;
    match status.workers.len() - present - lost {
        0 => format!("{present} present, {lost} lost"),
        blocked => format!("{present} present, {lost} lost, {blocked} blocked"),
    }
}

/// A line about each part of the cluster. A part is well unless a condition says otherwise.
fn parts(status: &ClusterStatus, health: &HealthStatus) -> Vec<Finding> {
    let ((history, blobs), has_nodes) = (kept(&status.retention), !status.servers.is_empty());
    let parts = [
        ("kept", Some(history)),
        ("kept", Some(blobs)),
        ("backup", status.backup.as_ref().map(backup::shown)),
        ("secrets", status.secrets.as_ref().map(|key| secrets_key(key, status.leader.is_some()))),
        ("sampling", status.sampling.as_ref().map(sampling::setting)),
        ("workers", has_nodes.then(|| workers(status))),
        ("servers", has_nodes.then(|| servers::in_lines(status).join("; "))),
        ("clocks", clocks(health)),
        ("cluster", Some(format!("process {} runs cluster {}", status.process_id, status.cluster))),
    ];
    let is_ill =
        |subject: &str| health.findings.iter().any(|one| one.subject == subject && one.needs_attention());
    parts.into_iter().filter_map(|(subject, says)| Some(finding(subject, !is_ill(subject), says?))).collect()
}

/// The conditions that keep a client from asking, because the server's certificate is not of this machine's date.
fn behind_certificate_error(error: &str) -> HealthStatus {
    let mut health = HealthStatus::default();
    if error.contains("certificate not valid yet") {
        health.add(Condition::ClockSkew, None, "the server's clock is ahead, or this machine's is behind");
    } else if error.contains("certificate expired") {
        let detail =
            "the server's clock is behind or this machine's is ahead, unless the issuing key has expired";
        health.add(Condition::ClockSkew, None, detail);
    }
    health
}

fn look_at_cluster(target: &Target, output: &Output, findings: &mut Vec<Finding>) -> Result<(), CliError> {
    let client = target.client(output).with_retries(Some(RETRIES));
    let known = block_on(async { Ok(best_known(&client).await) })?;
    let instead = match (known, target) {
        (Ok((status, _)), _) => {
            if matches!(target, Target::Local(_)) && status.understood_by_all < NEWEST_FEATURE_LEVEL {
                findings.push(finding("version", true, EARLIER_LOCAL));
            }
            let health = status.diagnosis(wall_ms());
            findings.extend(parts(&status, &health).into_iter().chain(of_health(&health)));
            return Ok(());
        }
        (Err(ClientError::Unreachable { .. }), Target::Local(_)) => finding("cluster", true, OFF),
        (Err(ClientError::Refused(problem)), _) if problem.code == grey_api::ErrorCode::Forbidden => finding(
            "cluster",
            false,
            "it answers, but its health was not checked: that needs the token of an operator or an auditor",
        ),
        (Err(error), _) => {
            findings.extend(of_health(&behind_certificate_error(&error.to_string())));
            finding("cluster", false, error.to_string())
        }
    };
    findings.push(instead);
    Ok(())
}
