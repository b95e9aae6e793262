//! `grey doctor`: the health of the cluster, and the limits and sandboxes that this machine enforces.

use std::time::Duration;

use grey_api::health::Condition;
use grey_api::{Capacity, Client, ClientError, ClusterStatus, EqualWorkers, HealthStatus, TlsFault, calls};
use grey_client::clock::wall_ms;
use grey_client::connection::session::Target;
use grey_client::error::{ANSWER_IS_NO, Error};
use grey_client::system::block_on;
use grey_request::NEWEST_FEATURE_LEVEL;

use super::cluster::EARLIER_LOCAL;
use super::status::{RETRIES, best_known, clocks, kept, secrets_key};
use super::{backup, sampling, servers};
use crate::cli::hosting::{OFF, look_at_directory, look_at_sandbox};
use crate::cli::output::Output;
use crate::cli::output::finding::{Finding, finding, in_lines, of_health};

/// The time for the checks of a member of a tenant.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the machine, the data directory and the cluster. Starts nothing.
pub fn doctor(target: Result<&Target, &Error>, output: &Output) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let mut findings = vec![finding("version", true, env!("CARGO_PKG_VERSION"))];
    match target {
        Ok(local @ Target::Local(directory, _)) => {
            if look_at_directory(directory, &mut findings) {
                look_at_cluster(local, output, &mut findings)?;
            }
        }
        Ok(remote @ Target::Remote(_)) => look_at_cluster(remote, output, &mut findings)?,
        Err(error) => findings.push(finding("data", false, error.message.clone())),
    }
    look_at_sandbox(target.ok().and_then(|target| target.directory().ok()), &mut findings);
    findings.extend(apparmor_profile());
    let well = findings.iter().all(|finding| finding.well);
    output.result(&findings, || in_lines(&findings))?;
    Ok(if well { 0 } else { ANSWER_IS_NO })
}

/// The profile that allows this binary user namespaces, if AppArmor refuses them. A profile is for one path.
fn apparmor_profile() -> Option<Finding> {
    let says = |path: &str, value: &str| std::fs::read_to_string(path).is_ok_and(|text| text.trim() == value);
    if !says("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1")
        || !says("/proc/self/attr/current", "unconfined")
    {
        return None;
    }
    let path = std::env::current_exe().ok()?;
    let text = format!(
        "it refuses user namespaces to this binary, unless root writes `abi <abi/4.0>, profile grey-own \"{}\" \
         flags=(unconfined) {{ userns, }}` to /etc/apparmor.d/grey-own, and loads it with `apparmor_parser -r`",
        path.display()
    );
    Some(finding("apparmor", true, text))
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
fn behind_certificate_error(error: &ClientError) -> HealthStatus {
    let mut health = HealthStatus::default();
    if let ClientError::Unreachable { tls: Some(TlsFault::NotValidYet), .. } = error {
        health.add(Condition::ClockSkew, None, "the server's clock is ahead, or this machine's is behind");
    } else if let ClientError::Unreachable { tls: Some(TlsFault::Expired), .. } = error {
        let detail =
            "the server's clock is behind or this machine's is ahead, unless the issuing key has expired";
        health.add(Condition::ClockSkew, None, detail);
    }
    health
}

fn usable_workers(capacity: &Capacity, waiting_tasks: u64) -> Finding {
    let count = |is_counted: fn(&&EqualWorkers) -> bool| -> usize {
        capacity.workers.iter().filter(is_counted).map(|equal| equal.names.len()).sum()
    };
    match (count(|equal| equal.present && equal.open), count(|_| true)) {
        // A cluster that scales by itself has no workers while it is idle.
        (0, 0) if waiting_tasks == 0 => {
            finding("workers", true, "none at the moment, and no task waits for one")
        }
        (0, all) => {
            finding("workers", false, format!("0 of {all} take your tasks; ask the cluster's operator"))
        }
        (ready, all) => {
            finding("workers", true, format!("{ready} of {all} take your tasks; `grey top` lists them"))
        }
    }
}

/// Whether a member of a tenant can work. Only a leader with a quorum answers the request for the capacity.
async fn of_member(client: &Client) -> Result<Vec<Finding>, ClientError> {
    let capacity = client.call(calls::get_capacity()).await?;
    let identity = client.call(calls::get_identity()).await?;
    let tenant = client.call(calls::get_tenant(&capacity.tenant)).await?;
    let state = if tenant.suspended {
        "suspended and cannot submit jobs; ask the cluster's operator"
    } else {
        "active"
    };
    Ok(vec![
        finding("token", true, format!("`{}` has the role {}", identity.name, identity.role)),
        finding("tenant", !tenant.suspended, format!("`{}` is {state}", tenant.name)),
        usable_workers(&capacity, tenant.queued_tasks),
    ])
}

fn look_at_cluster(target: &Target, output: &Output, findings: &mut Vec<Finding>) -> Result<(), Error> {
    let client = target.client(output).with_retries(Some(RETRIES));
    let known = block_on(async { Ok(best_known(&client).await) })?;
    let instead = match (known, target) {
        (Ok((status, _)), _) => {
            if matches!(target, Target::Local(_, _)) && status.understood_by_all < NEWEST_FEATURE_LEVEL {
                findings.push(finding("version", true, EARLIER_LOCAL));
            }
            let health = status.diagnosis(wall_ms());
            findings.extend(parts(&status, &health).into_iter().chain(of_health(&health)));
            return Ok(());
        }
        (Err(ClientError::Unreachable { .. }), Target::Local(_, _)) => finding("cluster", true, OFF),
        (Err(ClientError::Refused(problem)), _) if problem.code == grey_api::ErrorCode::Forbidden => {
            match block_on(async { Ok(tokio::time::timeout(MEMBER_TIMEOUT, of_member(&client)).await) })? {
                Ok(Ok(found)) => {
                    findings.extend(found);
                    finding(
                        "cluster",
                        true,
                        "it has a leader; only operators and auditors can check the rest of its health",
                    )
                }
                Ok(Err(error)) => finding("cluster", false, format!("its health was not checked: {error}")),
                Err(_) => finding(
                    "cluster",
                    false,
                    format!("no leader answers within {} s", MEMBER_TIMEOUT.as_secs()),
                ),
            }
        }
        (Err(error), _) => {
            findings.extend(of_health(&behind_certificate_error(&error)));
            finding("cluster", false, error.to_string())
        }
    };
    findings.push(instead);
    Ok(())
}
