//! The health of the cluster and of a task, from the state and from the troubles that nodes have reported.

use std::collections::BTreeSet;
use std::time::Instant;

use grey_api::health::Condition;
use grey_api::{ClusterStatus, ErrorCode, HealthStatus, Problem};
use grey_core::{NodeRole, NodeStanding, Presence, State, TaskId, WorkerHealth};
use grey_node::clock::wall_ms;
use grey_node::troubles::Trouble;

use crate::health::holder;
use crate::metrics::known_workers;
use crate::node::Node;

/// The time that a worker may take from joining to its first session.
const CONNECT_GRACE_MS: u64 = 15_000;

fn add_trouble(health: &mut HealthStatus, node: Option<&str>, trouble: &Trouble) {
    let task = trouble.task.map(|task| task.to_string());
    let about: String = node.into_iter().chain(task.as_deref()).flat_map(|name| [name, ": "]).collect();
    if let Some(finding) = health.add(trouble.condition, node, format_args!("{about}{}", trouble.detail)) {
        finding.task = task;
    }
}

/// The conditions of workers that the fields of a status do not show.
fn add_workers(health: &mut HealthStatus, state: &State, now_ms: u64) {
    let mut registered = BTreeSet::new();
    for (id, worker) in known_workers(state) {
        registered.insert(worker.node);
        let is_shut = state.breakers(*id).is_some_and(|row| row.executors.iter().any(|one| one.is_shut()));
        let failure = match worker.quarantine.standing {
            _ if worker.presence == Presence::Lost => continue,
            WorkerHealth::Suspect { .. } => "is suspect",
            _ if is_shut => "fails to start tasks",
            _ => continue,
        };
        health.add(Condition::WorkerFailing, Some(&worker.name), format_args!("{} {failure}", worker.name));
    }
    let admitted =
        state.nodes().filter(|row| row.role == NodeRole::Worker && row.standing == NodeStanding::Admitted);
    for row in admitted.filter(|row| !registered.contains(&row.node)) {
        if now_ms.abs_diff(row.admitted_wall_ms) > CONNECT_GRACE_MS {
            let detail = format!("{} has joined, but has never connected to the leader", row.name);
            health.add(Condition::WorkerNotConnected, Some(&row.name), detail);
        }
    }
}

/// The health as a function of the state and the rest of the status, for the thread that has them.
pub fn of_cluster(node: &Node) -> impl FnOnce(&State, &ClusterStatus) -> HealthStatus + Send + use<> {
    let mut servers = vec![(node.live.server, node.monitoring.health.own())];
    servers.extend(node.monitoring.health.others().into_iter().map(|(number, peer)| (number, peer.troubles)));
    let (workers, leads) = (node.monitoring.health.workers.current(Instant::now()), node.live.leads());
    let offsets_ms = grey_node::clock::offsets_ms();
    let pools = node.live.pools.failing();
    let refusal = node.monitoring.raise_obstacle.refusal(&node.live.membership(), node.live.is_local);
    let blocked = refusal.filter(|problem| problem.code == ErrorCode::Conflict);
    move |state, status| {
        let mut health = status.diagnosis(wall_ms());
        if !state.is_served() {
            // This raise is not the operator's to order.
            let pending = Condition::UpgradePending.name();
            health.findings.retain(|one| one.condition != pending);
            health.counts.remove(pending);
        }
        if let Some(Problem { detail, hint, .. }) = blocked {
            health.add(
                Condition::UpgradeBlocked,
                None,
                format_args!("{detail}; {}", hint.unwrap_or_default()),
            );
        }
        let name_of = |server: u64| state.node_of_server(server).map(|row| row.name.as_str());
        // Disks also show in the fields of the status.
        let derived: Vec<_> =
            health.findings.iter().map(|one| (one.condition.clone(), one.node.clone())).collect();
        for (server, troubles) in servers {
            let name = name_of(server);
            for trouble in troubles {
                if !derived
                    .iter()
                    .any(|(one, node)| one == trouble.condition.name() && node.as_deref() == name)
                {
                    add_trouble(&mut health, name, &trouble);
                }
            }
        }
        for (worker, troubles) in workers {
            let Some(row) = state.node(&worker).filter(|row| row.standing != NodeStanding::Blocked) else {
                continue;
            };
            let is_its_own = |one: &&Trouble| one.task.is_none_or(|task| holder(state, task) == Some(worker));
            troubles.iter().filter(is_its_own).for_each(|one| add_trouble(&mut health, Some(&row.name), one));
        }
        if leads {
            add_workers(&mut health, state, wall_ms());
            for (task, worker) in state.dropped_checkpoints().iter() {
                let dropped = Trouble::new(
                    Condition::CheckpointDropped,
                    Some(*task),
                    "its last checkpoint was dropped",
                );
                add_trouble(&mut health, Some(worker), &dropped);
            }
            for (pool, reason) in pools {
                health.add(Condition::PoolFailing, None, format_args!("{pool}: {reason}"));
            }
        }
        let named = offsets_ms.into_iter().filter_map(|(server, ms)| Some((name_of(server)?.to_owned(), ms)));
        HealthStatus { clock_offsets_ms: named.collect(), ..health }
    }
}

/// Adds the troubles of a task to the reason for its state.
pub async fn add_to_reason(node: &Node, task: TaskId, reason: &mut Option<String>) -> Result<(), Problem> {
    let is_about_it = |one: &Trouble| one.task == Some(task);
    let (mut troubles, mut reports) =
        (node.monitoring.troubles.list(), node.monitoring.health.workers.current(Instant::now()));
    reports.retain(|(_, report)| report.iter().any(is_about_it));
    if !reports.is_empty() {
        let holder = node.live.control.read_local(move |replica| holder(replica.state(), task)).await?;
        let of_holder = reports.iter().filter(|(worker, _)| Some(*worker) == holder);
        troubles.extend(of_holder.flat_map(|(_, report)| report.iter().cloned()));
    }
    for Trouble { condition, detail, .. } in troubles.into_iter().filter(is_about_it) {
        let before = reason.take().map(|before| before + "; ").unwrap_or_default();
        *reason = Some(format!("{before}{detail} [{}]", condition.name()));
    }
    Ok(())
}
