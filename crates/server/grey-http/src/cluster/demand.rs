//! The demand for workers, for autoscalers.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use grey_api::{
    DemandKind, DemandList, ErrorCode, MachinePool, MachinePools, MachinesWanted, PoolPlan, Problem,
    WorkerShape,
};
use grey_core::{Demand, MachineSize, PoolOffer, Shape, demand, limits, plan_machines};
use grey_server::cache::renew_report;
use grey_server::node::Node;
use grey_server::pools::{MAX_POOLS, Report};
use grey_server::views::shapes::shape_of_request;

use super::partitions::any_labels;
use crate::query::{self, Parameters};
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

fn check_limits(pools: &[MachinePool]) -> Result<(), Problem> {
    let available: u64 = pools.iter().map(|pool| u64::from(pool.available)).sum();
    let listed: usize = pools.iter().map(|pool| pool.machines.len()).sum();
    let longest_name = pools.iter().map(|pool| pool.name.len()).max().unwrap_or(0);
    let longest_owner = pools.iter().flat_map(|pool| &pool.owner).map(String::len).max().unwrap_or(0);
    for (what, given, limit) in [
        ("pools", pools.len() as u64, MAX_POOLS),
        ("available machines", available, limits::WORKERS),
        ("listed machines", listed as u64, limits::WORKERS),
        ("bytes in the name of a pool", longest_name as u64, limits::NAME_BYTES),
        ("bytes in the name of an owner", longest_owner as u64, limits::OWNER_BYTES),
    ] {
        if given > limit as u64 {
            let detail = format!("there are {given} {what}; the limit is {limit}");
            return Err(Problem::new(ErrorCode::OutOfBounds, detail).field("pools").limit(limit as u64));
        }
    }
    Ok(())
}

/// The offer of a pool, and the facts for the explanations of waiting tasks.
fn read_pool(node: &Node, pool: &MachinePool) -> Result<(PoolOffer, Report), Problem> {
    let membership = node.live.membership();
    let sample = node.live.pools.sample(&pool.name);
    let shape_of = |shape: &WorkerShape, is_for_devices: bool| {
        let shape = shape_of_request(&membership, shape, pool.owner.clone())?;
        Ok::<_, Problem>(Shape { is_for_devices, sample: sample.clone(), ..shape })
    };
    let shape = Shape { most_together: pool.most_together, ..shape_of(&pool.shape, pool.devices_only)? };
    let mut machines = Vec::new();
    let mut starting = Vec::new();
    for machine in &pool.machines {
        let shape = shape_of(&machine.shape, machine.devices_only)?;
        if machine.starting {
            starting.push((shape.clone(), machine.progress.clone()));
        }
        machines.push(shape);
    }
    // An autoscaler need not list its machines.
    if starting.is_empty() && pool.starting > 0 {
        starting.push((shape.clone(), None));
    }
    let report =
        Report { shape: shape.clone(), available: pool.available, starting, failure: pool.failure.clone() };
    Ok((PoolOffer { shape, machines, available: pool.available }, report))
}

/// Notes the pools, and computes the machines that each needs.
async fn plan(node: &Arc<Node>, request: &MachinePools) -> Result<Vec<grey_core::PoolPlan>, Refusal> {
    let names = Vec::from_iter(request.pools.iter().map(|pool| pool.name.clone()));
    let pools = node.live.pools.clone();
    let have_changed = request.changed;
    let observed =
        node.live.control.read_local(move |replica| pools.observe(replica.state(), &names, have_changed));
    for unchecked in observed.await? {
        renew_report(node.clone(), unchecked);
    }
    let mut offers = Vec::new();
    let mut reports = Vec::new();
    for pool in &request.pools {
        let (offer, report) = read_pool(node, pool)?;
        offers.push(offer);
        reports.push((pool.name.clone(), report));
    }
    let kinds = all_demand(node).await?;
    node.live.pools.report(reports);
    blocking(move || Ok(plan_machines(&kinds, &offers))).await.map_err(Into::into)
}

fn shown_plan(plan: grey_core::PoolPlan) -> PoolPlan {
    let shown = |MachineSize { cpu_millicores, memory_bytes, devices }| WorkerShape {
        cpu_millicores,
        memory_bytes,
        devices,
        ..WorkerShape::default()
    };
    PoolPlan {
        needed: plan.is_needed,
        new: plan.new.into_iter().map(shown).collect(),
        together: plan.together,
    }
}

/// `POST /v1/cluster/demand`.
pub(crate) async fn report_pools(
    State(node): State<Arc<Node>>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: MachinePools = parse(&whole(body)?, "the pools")?;
    check_limits(&request.pools)?;
    let wait = query::wait(&query)?;
    let mut entries = node.live.control.kept.clone();
    entries.mark_unchanged();
    let mut plans = plan(&node, &request).await?;
    if let Some(wait) = wait
        && plans.iter().all(|plan| plan.new.is_empty())
        && tokio::time::timeout(wait, entries.changed()).await.is_ok()
    {
        plans = plan(&node, &request).await?;
    }
    let machines = plans.iter().map(|plan| u32::try_from(plan.machines()).unwrap_or(u32::MAX)).collect();
    json(&MachinesWanted { machines, plans: plans.into_iter().map(shown_plan).collect() })
}
