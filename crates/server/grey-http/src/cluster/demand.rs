//! The demand for workers, for autoscalers.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{DemandKind, DemandList, ErrorCode, MachinePools, MachinesWanted, Problem};
use grey_core::{Demand, demand, limits, machines_for};
use grey_server::node::Node;
use grey_server::threads::machine_pools::MAX_POOLS;
use grey_server::views::shapes::shape_of_request;

use super::partitions::any_labels;
use crate::reply::{Refusal, blocking, json, parse, whole};

/// The tasks that wait for a worker. Any number of cache hits of one kind need 1 worker that confirms them.
async fn all_demand(node: &Node) -> Result<Vec<Demand>, Problem> {
    let hits = node.cache.confirmations.without_worker();
    let read = node.live.control.read_linearizable(move |replica| {
        let state = replica.state();
        let of_hit = |task| {
            let (first, group) = state.group_of(task)?;
            state.gates().get(&group.job).filter(|gate| gate.unresolved.contains(task))?;
            Demand::of_one(state, first)
        };
        demand(state).into_iter().chain(hits.into_iter().filter_map(of_hit)).collect()
    });
    read.await
}

/// `GET /v1/cluster/demand`.
pub(crate) async fn list(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let kinds = all_demand(&node).await?;
    let shown = |Demand { applicant, spec, owners, tasks, partition: _ }| DemandKind {
        tenant: node.live.tenant_name(applicant.tenant),
        tasks,
        owners,
        cpu_millicores: spec.resources.cpu_millicores,
        memory_bytes: spec.resources.memory_bytes,
        devices: spec.devices.iter().map(|kind| (kind.name.clone(), kind.count)).collect(),
        labels: spec.constraints.labels.iter().cloned().collect(),
        gang: spec.options.gang,
        distinct_workers: spec.options.placement.iter().any(|rules| rules.distinct),
        any_labels: spec.options.placement.iter().flat_map(|rules| any_labels(&rules.workers)).collect(),
        named_workers: spec.options.placement.iter().any(|rules| rules.needs_named_workers(spec.members())),
        expected_ms: Some(applicant.needs_ms).filter(|needs_ms| *needs_ms > 0),
    };
    json(&DemandList { kinds: kinds.into_iter().map(shown).collect() })
}

/// `POST /v1/cluster/demand`.
pub(crate) async fn report_pools(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let MachinePools { pools } = parse(&whole(body)?, "the pools")?;
    let available: u64 = pools.iter().map(|pool| u64::from(pool.available)).sum();
    let longest_name = pools.iter().map(|pool| pool.name.len()).max().unwrap_or(0);
    let longest_owner = pools.iter().flat_map(|pool| &pool.owner).map(String::len).max().unwrap_or(0);
    for (what, given, limit) in [
        ("pools", pools.len() as u64, MAX_POOLS),
        ("available machines", available, limits::WORKERS),
        ("bytes in the name of a pool", longest_name as u64, limits::NAME_BYTES),
        ("bytes in the name of an owner", longest_owner as u64, limits::OWNER_BYTES),
    ] {
        if given > limit as u64 {
            let detail = format!("there are {given} {what}; the limit is {limit}");
            return Err(Problem::new(ErrorCode::OutOfBounds, detail)
                .field("pools")
                .limit(limit as u64)
                .into());
        }
    }
    let shapes = pools.iter().map(|pool| {
        Ok((shape_of_request(&node.live.membership(), &pool.shape, pool.owner.clone())?, pool.available))
    });
    let shapes = shapes.collect::<Result<Vec<_>, Problem>>()?;
    let kinds = all_demand(&node).await?;
    for (pool, (shape, _)) in pools.iter().zip(&shapes) {
        node.workers.machine_pools.report(&pool.name, shape, pool.starting > 0, pool.failure.as_deref());
    }
    json(&MachinesWanted { machines: blocking(move || Ok(machines_for(&kinds, &shapes))).await? })
}
