//! Status, root, health and shutdown of the cluster.

pub(crate) mod audit;
pub(crate) mod authority;
pub(crate) mod check;
pub(crate) mod clock;
pub(crate) mod demand;
mod isolation;
pub(crate) mod join_tokens;
pub(crate) mod nodes;
pub(crate) mod partitions;
pub(crate) mod retention;
pub(crate) mod sampling;
mod server_removal;
pub(crate) mod snapshot;
pub(crate) mod transfer;
pub(crate) mod trust;
pub(crate) mod upgrade;

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Query, State};
use axum::response::Response;
use grey_api::{ClusterStatus, DeviceStatus, Preemption, Problem, ServiceHalfLife, WorkerStatus};
use grey_core::{
    ADDRESS_LABEL, Command, SetPreemption, SetServiceHalfLife, Worker, WorkerDevices, WorkerId, label_value,
};
use grey_replica::Replica;
use grey_server::auth::{Principal, Scope};
use grey_server::followers;
use grey_server::metrics::{known_workers, sampling_status};
use grey_server::node::{Keys, LiveState, Monitoring, Node};
use grey_server::views::sharing;

use super::query::Parameters;
use super::reply::{Refusal, json, parse, typed, value, whole};
use crate::part::Part;

fn devices(kind: &WorkerDevices) -> (String, DeviceStatus) {
    (kind.name.clone(), DeviceStatus { count: kind.count, asked_for: kind.charged })
}

fn worker_status(state: &grey_core::State, id: WorkerId, worker: &Worker) -> WorkerStatus {
    WorkerStatus {
        id: id.to_string(),
        node: worker.node.to_string(),
        name: worker.name.as_ref().to_owned(),
        sandbox: worker.isolation().name().to_owned(),
        takes_separated: worker.abilities.has(grey_core::Ability::Separated),
        presence: worker.presence.name().to_owned(),
        cordoned: worker.cordoned,
        quarantined: matches!(worker.quarantine.standing, grey_core::WorkerHealth::Quarantined { .. }),
        on_probation: matches!(worker.quarantine.standing, grey_core::WorkerHealth::Probation { .. }),
        blocked: state.node(&worker.node).is_some_and(|row| row.standing == grey_core::NodeStanding::Blocked),
        held: worker.held,
        running: Some(state.running_on(id)),
        slots: worker.slots,
        closure: worker.abilities.closure().map(|closure| closure.name().to_owned()),
        cpu_millicores: worker.capacity.cpu_millicores,
        memory_bytes: worker.capacity.memory_bytes,
        asked_cpu_millicores: worker.charged.cpu_millicores,
        asked_memory_bytes: worker.charged.memory_bytes,
        tier: worker.tier.name().to_owned(),
        owner: worker.owner().map(str::to_owned),
        labels: worker.listed_labels().filter(|(key, _)| key != ADDRESS_LABEL).cloned().collect(),
        address: label_value(&worker.labels, ADDRESS_LABEL).map(str::to_owned),
        devices: worker.devices.iter().map(devices).collect(),
    }
}

/// `GET /v1/cluster`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let stale = query.get("stale").map(|text| value::<bool>("stale", text)).transpose()?.unwrap_or(false);
    json(&status(&node, principal.scope(), stale).await?)
}

/// The status as the leader knows it, or with `stale` as this server does.
pub(crate) async fn status(node: &Node, scope: Scope, stale: bool) -> Result<ClusterStatus, Problem> {
    let identity = (node.keys.signing.cluster, node.keys.signing.root.class.name());
    let data_dir = node.data_dir.display().to_string();
    let refusing = node.stored.disk.refusal().map(|problem| problem.detail);
    let (retention, server) = (node.stored.retention.status(&node.stored.records), node.live.server);
    let (ended, pressure) =
        (node.monitoring.rate.in_last_minute(), node.admission.pressure.level().name().to_owned());
    let issuing = node.keys.issuing.clone();
    let commit_times = node.monitoring.meters.commit_times();
    let backup = node.backups.as_ref().map(|backups| backups.status());
    let (secrets, full) = (node.keys.keyring.status(), node.full_servers());
    let copies = node.copies();
    let storage = grey_server::views::storage::status(&node.stored, scope);
    let health = grey_server::views::health::of_cluster(node);
    let read = move |replica: &Replica| {
        let state = replica.state();
        let mut membership = replica.membership();
        membership.voters.sort_unstable();
        membership.learners.sort_unstable();
        let meta = state.meta();
        // A local cluster is a single process without nodes: it has no other servers to list or to lose.
        let has_nodes = state.nodes().next().is_some();
        let workers = known_workers(state).map(|(id, worker)| worker_status(state, *id, worker));
        let status = ClusterStatus {
            cluster: identity.0.to_string(),
            class: identity.1.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            server,
            server_name: state.nodes().find(|row| row.server == Some(server)).map(|row| row.name.clone()),
            leader: Some(replica.leader()).filter(|leader| *leader != 0),
            term: replica.term(),
            voters: membership.voters,
            learners: membership.learners,
            servers: if has_nodes { followers::servers(replica, &full, &copies) } else { Vec::new() },
            losses_tolerated: replica.losses_tolerated().filter(|_| has_nodes),
            file_losses_tolerated: followers::file_losses_tolerated(replica, &copies),
            feature_level: state.feature_level(),
            least_isolation: state.isolation_setting(None).map(|least| least.name().to_owned()),
            widest_network: state.network_setting(None).map(|widest| widest.name().to_owned()),
            disconnect: grey_server::views::disconnect::setting(state, None),
            forbids_entering: state.forbids_entering(None),
            enforces_ownership: state.enforces_ownership(None),
            public_queue: state.has_public_queue(),
            preemption: Some(sharing::preemption(state.preemption())).filter(|setting| setting.on),
            guarantee_warning: sharing::guarantee_warning(state),
            sampling: Some(sampling_status(state)).filter(|status| status.on || status.suspected > 0),
            isolation_warning: isolation::warning(state),
            unisolated_tenants: isolation::unisolated_tenants(state),
            uncapped_tenants: grey_server::views::quota::caps::uncapped_tenants(state),
            understood_by_all: state.understood_by_all(),
            service_half_life_ms: state.service_half_life_ms(),
            issuing_key: issuing.as_ref().and_then(|issuing| issuing.status()),
            backup,
            storage: Some(storage(state)),
            secrets,
            applied_index: state.applied_index(),
            state_hash: state.hash().to_string(),
            reports: meta.log.size(),
            jobs_submitted: meta.jobs_submitted,
            tasks_submitted: meta.tasks_submitted,
            jobs_live: state.jobs().len() as u64,
            stale_placements: meta.stale_placements,
            refused_results: meta.refused_results,
            attempts_ended_in_last_minute: ended,
            commit_times,
            pressure,
            refusing,
            retention: grey_api::RetentionStatus { planned: retention::planned(state), ..retention },
            workers: workers.collect(),
            data_dir,
            process_id: std::process::id(),
            health: None,
        };
        ClusterStatus { health: Some(health(state, &status)), ..status }
    };
    if stale {
        node.live.control.read_local(read).await
    } else {
        node.live.control.read_linearizable(read).await
    }
}

/// `POST /v1/cluster/preemption`.
pub(crate) async fn set_preemption(
    Part(live): Part<LiveState>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let wanted: Preemption = parse(&whole(body)?, "the setting")?;
    let changed = move |replica: &Replica| sharing::changed_preemption(replica.state(), wanted);
    let setting = live.control.read_linearizable(changed).await?;
    live.control.propose(Command::SetPreemption(SetPreemption { setting })).await?;
    json(&sharing::preemption(setting))
}

/// `POST /v1/cluster/half-life`.
pub(crate) async fn half_life(
    Part(live): Part<LiveState>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let wanted: ServiceHalfLife = parse(&whole(body)?, "the half-life")?;
    let half_life_ms = wanted.half_life_ms;
    live.control.propose(Command::SetServiceHalfLife(SetServiceHalfLife { half_life_ms })).await?;
    json(&wanted)
}

/// `GET /v1/cluster/root`.
pub(crate) async fn root(Part(keys): Part<Keys>) -> Response {
    typed("application/json", keys.signing.root.encode())
}

/// `POST /v1/cluster/shutdown`.
pub(crate) async fn shutdown(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    node.shutdown.notify_one();
    json(&serde_json::json!({ "stopping": true }))
}

/// `GET /openapi.json`.
pub(crate) async fn openapi() -> Result<Response, Refusal> {
    json(&grey_api::openapi())
}

/// `GET /health/live`.
pub(crate) async fn live() -> Response {
    typed("text/plain", "live\n")
}

/// `GET /health/ready`: whether this server answers requests. A follower forwards them to the leader.
pub(crate) async fn ready(Part(monitoring): Part<Monitoring>) -> Result<Response, Refusal> {
    monitoring.health.readiness().await?;
    Ok(typed("text/plain", "ready\n"))
}

/// `GET /v1/cluster/load`.
pub(crate) async fn load(Part(monitoring): Part<Monitoring>) -> Result<Response, Refusal> {
    json(&monitoring.over_time.load())
}
