//! `grey doctor`: shows which limits and sandboxes this machine enforces, and why others are missing.

use std::time::Duration;

use grey_api::{ClientError, ClusterStatus, calls};
use grey_request::NEWEST_FEATURE_LEVEL;

use super::cluster::EARLIER_LOCAL;
use super::status::{RETRIES, kept, secrets_key, takes_no_tasks, uncapped, unisolated, within};
use super::{backup, servers};
use crate::cli::connection::session::Target;
use crate::cli::error::{ANSWER_IS_NO, CliError};
use crate::cli::hosting::{OFF, look_at_directory, look_at_sandbox};
use crate::cli::output::finding::{Finding, finding};
use crate::cli::output::{Output, harmless};
use crate::cli::system::block_on;

/// The most names of workers in a finding.
const NAMES_SHOWN: usize = 5;
/// A cluster that gives no status within this time hangs. It is longer than the retries of a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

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
    output.result(&findings, || {
        let line = |finding: &Finding| {
            let mark = if finding.well { "ok  " } else { "BAD " };
            format!("{mark} {:9} {}\n", finding.subject, harmless(&finding.says))
        };
        findings.iter().map(line).collect()
    })?;
    Ok(if well { 0 } else { ANSWER_IS_NO })
}

/// Whether workers can take tasks.
fn workers(status: &ClusterStatus) -> Finding {
    let admitted = || status.workers.iter().filter(|worker| !worker.blocked);
    let present = admitted().filter(|worker| worker.presence == "present").count();
    let lost = admitted().count() - present;
    let blocked = match status.workers.len() - present - lost {
        0 => String::new(),
        blocked => format!(", {blocked} blocked"),
    };
    let mut closed = std::collections::BTreeMap::<(&str, bool), Vec<String>>::new();
    for worker in admitted() {
        if let Some(why) = takes_no_tasks(worker) {
            closed.entry(why).or_default().push(harmless(&worker.name));
        }
    }
    let is_stuck = status.jobs_live > 0 && closed.values().map(Vec::len).sum::<usize>() == present;
    let waiting = match (is_stuck, present) {
        (false, _) => "",
        (true, 0) => "; unfinished jobs wait for one",
        (true, _) => "; jobs are unfinished, and no worker takes tasks",
    };
    // A cluster without work needs no workers.
    let is_well = !is_stuck && (present > 0 || status.workers.is_empty());
    let mut says = format!("{present} present, {lost} lost{blocked}{waiting}");
    says.extend(closed.iter().map(|((why, _), names)| {
        let shown = names.get(..NAMES_SHOWN).filter(|_| names.len() > NAMES_SHOWN);
        let listed =
            shown.map_or_else(|| names.join(", "), |shown| format!("{} and others", shown.join(", ")));
        format!("; {} without new tasks: {why} ({listed})", names.len())
    }));
    finding("workers", is_well && closed.keys().all(|(_, is_fault)| !is_fault), says)
}

fn look_at_cluster(target: &Target, output: &Output, findings: &mut Vec<Finding>) -> Result<(), CliError> {
    let client = target.client(output).with_retries(Some(RETRIES));
    let status =
        block_on(async { Ok(within(&client, ANSWER_TIMEOUT, client.call(calls::get_cluster())).await) })?;
    if let Ok(status) = &status {
        if matches!(target, Target::Local(_)) && status.understood_by_all < NEWEST_FEATURE_LEVEL {
            findings.push(finding("version", true, EARLIER_LOCAL));
        }
        let (history, blobs) = kept(&status.retention);
        findings.push(finding("kept", true, history));
        findings.push(finding("kept", true, blobs));
        if let Some(backup) = &status.backup {
            findings.push(finding("backup", backup.warning.is_none(), backup::shown(backup)));
        }
        if let Some(warning) = status.issuing_key.as_ref().and_then(|key| key.warning.clone()) {
            findings.push(finding("issuing", false, warning));
        }
        if let Some((well, says)) =
            status.secrets.as_ref().map(|key| secrets_key(key, status.leader.is_some()))
        {
            findings.push(finding("secrets", well, says));
        }
        if let Some(warning) = unisolated(status) {
            // It is no failure: the operator may trust all tenants.
            findings.push(finding("tenants", true, warning));
        }
        findings.extend(uncapped(status).map(|warning| finding("quotas", true, warning)));
        findings.extend(status.guarantee_warning.clone().map(|warning| finding("quotas", true, warning)));
        let sampled = status.sampling.iter().flat_map(super::sampling::findings);
        findings.extend(sampled.map(|(well, says)| finding("sampling", well, says)));
        if !status.servers.is_empty() {
            findings.push(workers(status));
            findings.push(finding(
                "servers",
                servers::are_well(status),
                servers::in_lines(status).join("; "),
            ));
        }
    }
    findings.push(match (status, target) {
        (Ok(status), _) => {
            let says = format!("process {} runs cluster {}", status.process_id, status.cluster);
            match status.refusing {
                None => finding("cluster", true, says),
                Some(why) => finding("cluster", false, format!("{says} and accepts no new work: {why}")),
            }
        }
        (Err(ClientError::Unreachable { .. }), Target::Local(_)) => finding("cluster", true, OFF),
        (Err(ClientError::Refused(problem)), _) if problem.code == grey_api::ErrorCode::Forbidden => finding(
            "cluster",
            false,
            "it answers, but its health was not checked: that needs the token of an operator or an auditor",
        ),
        (Err(error), _) => finding("cluster", false, error.to_string()),
    });
    Ok(())
}
