//! The cluster: facts that need attention, servers, workers, and the latest refusals and changes.

use std::collections::BTreeMap;

use askama::Template;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use grey_api::{
    AuditEntry, ClusterStatus, ErrorCode, NodeStatus, Right, WorkerReputation, WorkerStatus, calls,
};

use crate::attention::{self, Attention};
use crate::audit::AuditRow;
use crate::bar::Bar;
use crate::chart::{self, Chart};
use crate::chrome::{Chrome, page};
use crate::session::{Failure, Session};
use crate::text::{cores, count, duration, now_ms, number, short, size};

/// Seconds between 2 refreshes without events: the load of workers has none.
const REFRESH_S: u64 = 5;
/// The most workers on the page, those with trouble and the busiest first.
const WORKERS_SHOWN: usize = 100;
/// Audit records on the page.
const RECORDS_SHOWN: usize = 6;

/// A number with its name.
struct Figure {
    name: &'static str,
    value: String,
    detail: String,
}

struct ServerRow {
    name: String,
    icon: &'static str,
    state: String,
    behind: String,
    version: String,
    address: String,
}

struct WorkerRow {
    name: String,
    icon: &'static str,
    state: String,
    cpu: Bar,
    cpu_text: String,
    memory: Bar,
    memory_text: String,
    tasks: String,
    facts: Vec<String>,
    /// Trouble and load, for the order.
    rank: (bool, u64),
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage {
    chrome: Chrome,
    attention: Vec<Attention>,
    figures: Vec<Figure>,
    charts: Vec<Chart>,
    servers: Vec<ServerRow>,
    workers: Vec<WorkerRow>,
    more_workers: usize,
    suspects: Vec<WorkerReputation>,
    refusals: Vec<AuditRow>,
    changes: Vec<AuditRow>,
    sees_audit: bool,
}

fn figures(status: &ClusterStatus) -> Vec<Figure> {
    let present = status.workers.iter().filter(|worker| worker.presence == "present");
    let running: u64 = present.clone().map(|worker| u64::from(worker.running.unwrap_or(worker.held))).sum();
    let capacity: u64 = present.clone().map(|worker| worker.cpu_millicores).sum();
    let mut figures = vec![
        Figure {
            name: "Running tasks",
            value: number(running),
            detail: count(status.jobs_live, "active job"),
        },
        Figure {
            name: "Finished per minute",
            value: number(status.attempts_ended_in_last_minute),
            detail: "attempts, with retries".to_owned(),
        },
        Figure { name: "Workers", value: number(present.count() as u64), detail: cores(capacity) },
    ];
    if let Some(times) = status.commit_times {
        figures.push(Figure {
            name: "Commit latency",
            value: short(times.median_us),
            detail: format!("99 % within {}", short(times.p99_us)),
        });
    }
    figures
}

fn server_row(node: &NodeStatus) -> ServerRow {
    let replication = node.replication.as_ref();
    let state =
        replication.map_or(if node.leads { "leads" } else { "follows" }, |found| found.state.as_str());
    let (icon, words) = match state {
        "leads" => ("ok", "Leads"),
        "in_step" | "follows" if replication.is_some_and(|found| found.spare) => ("ok", "Spare"),
        "in_step" | "follows" => ("ok", "Follows"),
        "snapshot" => ("run", "Catching up from a snapshot"),
        "behind" => ("warn", "Lags behind"),
        "lost" => ("bad", "Lost"),
        _ => ("off", "Unknown"),
    };
    let since = replication.and_then(|found| found.since_ms).filter(|_| icon != "ok");
    let since = since.map(|since_ms| format!(" for {}", duration(now_ms().saturating_sub(since_ms))));
    let behind = match replication.map_or(0, |found| found.behind_entries) {
        _ if node.leads => String::new(),
        0 => "no lag".to_owned(),
        1 => "1 entry behind".to_owned(),
        entries => format!("{} entries behind", number(entries)),
    };
    ServerRow {
        name: node.name.clone(),
        icon,
        state: format!("{words}{}", since.unwrap_or_default()),
        behind,
        version: node.version.as_ref().map(|version| format!("version {version}")).unwrap_or_default(),
        address: node.address.clone().unwrap_or_default(),
    }
}

fn worker_row(
    worker: &WorkerStatus,
    node: Option<&NodeStatus>,
    checks: Option<&WorkerReputation>,
) -> WorkerRow {
    let health = node.and_then(|node| node.health.as_deref()).unwrap_or("active");
    let is_cordoned = node.is_some_and(|node| node.cordoned);
    let (icon, state) = match (worker.presence.as_str(), health) {
        _ if worker.blocked => ("off", "Blocked"),
        _ if checks.is_some_and(|checks| checks.suspected) => ("bad", "Outvoted"),
        ("lost", _) => ("bad", "Lost"),
        _ if worker.closure.as_deref() == Some("disk_full") => ("bad", "Disk full"),
        _ if worker.closure.as_deref() == Some("stopping") => ("off", "Stopping"),
        (_, "quarantined") => ("warn", "In quarantine"),
        (_, "suspect") => ("warn", "Suspect"),
        (_, "probation") => ("warn", "On probation"),
        _ if is_cordoned => ("off", "Cordoned"),
        _ => ("ok", "Present"),
    };
    let text = |used: u64, all: u64, shown: fn(u64) -> String| format!("{} of {}", shown(used), shown(all));
    let (cpu, memory) = (
        worker.asked_cpu_millicores.min(worker.cpu_millicores),
        worker.asked_memory_bytes.min(worker.memory_bytes),
    );
    let (cpu_text, memory_text) =
        (text(cpu, worker.cpu_millicores, cores), text(memory, worker.memory_bytes, size));
    let running = worker.running.unwrap_or(worker.held);
    let mut facts: Vec<String> = worker.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    // Results name their workers by these digits.
    facts.insert(0, worker.node.chars().take(12).collect());
    facts.extend(worker.owner.iter().map(|owner| format!("owner {owner}")));
    facts.extend(checks.map(|checks| format!("{} % checked", f64::from(checks.rate_ppm) / 10_000.0)));
    let devices = worker.devices.iter();
    facts.extend(devices.map(|(kind, found)| {
        format!("{} of {} {kind}", found.asked_for.min(found.count.into()), found.count)
    }));
    WorkerRow {
        name: worker.name.clone(),
        icon,
        state: state.to_owned(),
        cpu: Bar::level(cpu, worker.cpu_millicores, format!("CPUs: {cpu_text}")),
        cpu_text,
        memory: Bar::level(memory, worker.memory_bytes, format!("Memory: {memory_text}")),
        memory_text,
        tasks: count(running.into(), "running task"),
        facts,
        rank: (icon != "ok", (cpu * 1_000).checked_div(worker.cpu_millicores).unwrap_or(0)),
    }
}

/// The latest audit records with an outcome, if the user may see them.
async fn records(session: &Session, sees_audit: bool, outcome: &str) -> Result<Vec<AuditEntry>, Failure> {
    if !sees_audit {
        return Ok(Vec::new());
    }
    Ok(session.call(calls::list_audit_records().limit(RECORDS_SHOWN as u64).outcome(outcome)).await?.records)
}

/// `GET /ui/cluster`. Without a leader, the page reloads itself until there is one.
pub(crate) async fn show(session: Session) -> Response {
    match cluster_page(session).await {
        Err(Failure(problem)) if problem.code == ErrorCode::Unavailable => {
            let problem = problem.hint("`grey cluster status` shows what this server knows without a leader");
            ([(header::REFRESH, REFRESH_S.to_string())], Failure(problem)).into_response()
        }
        shown => shown.into_response(),
    }
}

async fn cluster_page(session: Session) -> Result<Response, Failure> {
    let user = session.user().await?;
    let sees_audit = user.may(Right::ReadAudit);
    let (status, nodes, refusals, changes) = tokio::try_join!(
        session.call(calls::get_cluster()),
        session.call(calls::list_nodes()),
        records(&session, sees_audit, "refused"),
        records(&session, sees_audit, "applied"),
    )?;
    let nodes = nodes.nodes;
    let load = session.call(calls::get_cluster_load()).await?;
    let by_worker: BTreeMap<&str, &NodeStatus> =
        nodes.iter().filter_map(|node| Some((node.worker.as_deref()?, node))).collect();
    let reputations = match status.sampling {
        Some(_) => session.call(calls::list_reputations()).await?.workers,
        None => Vec::new(),
    };
    let checks: BTreeMap<&String, &WorkerReputation> = reputations.iter().map(|one| (&one.id, one)).collect();
    let mut workers: Vec<WorkerRow> = status
        .workers
        .iter()
        .map(|worker| {
            worker_row(worker, by_worker.get(worker.id.as_str()).copied(), checks.get(&worker.node).copied())
        })
        .collect();
    workers.sort_by(|one, other| other.rank.cmp(&one.rank).then_with(|| one.name.cmp(&other.name)));
    let more_workers = workers.len().saturating_sub(WORKERS_SHOWN);
    workers.truncate(WORKERS_SHOWN);
    let chrome = Chrome::new("Cluster", "cluster", user).live(format!("/ui/live?every={REFRESH_S}"));
    Ok(page(&ClusterPage {
        chrome,
        attention: attention::of(&status.diagnosis(now_ms())),
        suspects: reputations
            .into_iter()
            .filter(|one| one.suspected && !one.blocked)
            .take(WORKERS_SHOWN)
            .collect(),
        figures: figures(&status),
        charts: chart::of_cluster(&load),
        servers: nodes.iter().filter(|node| node.server.is_some()).map(server_row).collect(),
        workers,
        more_workers,
        refusals: refusals.iter().map(AuditRow::new).collect(),
        changes: changes.iter().map(AuditRow::new).collect(),
        sees_audit,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_row_tells_a_blocked_worker_from_a_lost_one() {
        let worker = serde_json::json!({
            "id": "w1", "node": "", "name": "a", "sandbox": "none", "presence": "lost", "tier": "software",
            "held": 0, "slots": 2, "cpu_millicores": 1, "memory_bytes": 1, "blocked": true,
        });
        let blocked: WorkerStatus = serde_json::from_value(worker).unwrap();
        assert_eq!(worker_row(&blocked, None, None).state, "Blocked");
        let (presence, closure) = ("present".to_owned(), Some("disk_full".to_owned()));
        let full = WorkerStatus { blocked: false, presence, closure, ..blocked.clone() };
        assert_eq!(worker_row(&full, None, None).state, "Disk full");
        assert_eq!(worker_row(&WorkerStatus { blocked: false, ..blocked }, None, None).state, "Lost");
    }
}
