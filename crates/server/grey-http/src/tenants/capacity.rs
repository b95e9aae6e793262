//! The workers that a tenant can use. The answer names no other tenant.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use grey_api::{Capacity, EqualWorkers, PartitionTerms};
use grey_core::{Partition, Presence, SandboxLevel, TaskNetwork, Worker, WorkerDevices};
use grey_server::auth;
use grey_server::auth::Principal;
use grey_server::node::Node;
use grey_server::submission::ownership::is_limited_to_own;

use crate::query::Parameters;
use crate::reply::{Refusal, json};

/// Grey's own labels begin with this. Those of mounts name tenants.
const OWN_LABELS: &str = "grey.";

fn without_name(worker: &Worker, sees_all_jobs: bool) -> EqualWorkers {
    let held = |kind: &WorkerDevices| {
        (kind.name.clone(), kind.count.min(kind.charged.try_into().unwrap_or(u32::MAX)))
    };
    EqualWorkers {
        names: Vec::new(),
        present: worker.presence == Presence::Present,
        open: worker.usable_slots() > 0,
        cpu_millicores: worker.capacity.cpu_millicores,
        held_cpu_millicores: worker.charged.cpu_millicores.min(worker.capacity.cpu_millicores),
        architecture: worker.architecture().and_then(|own| own.name()).map(str::to_owned),
        memory_bytes: worker.capacity.memory_bytes,
        devices: worker.devices.iter().map(|kind| (kind.name.clone(), kind.count)).collect(),
        held_memory_bytes: sees_all_jobs
            .then(|| worker.charged.memory_bytes.min(worker.capacity.memory_bytes)),
        held_devices: sees_all_jobs.then(|| worker.devices.iter().map(held).collect()),
        sandbox: Some(worker.isolation().name().to_owned()),
        owner: worker.owner().map(str::to_owned),
        partitions: BTreeSet::from_iter(worker.partitions()).into_iter().map(str::to_owned).collect(),
        labels: worker.listed_labels().filter(|(key, _)| !key.starts_with(OWN_LABELS)).cloned().collect(),
    }
}

/// The defined partitions, and those that only the labels of these workers name.
fn partitions<'a>(
    defined: &[Arc<Partition>],
    workers: impl Iterator<Item = &'a EqualWorkers>,
) -> Vec<PartitionTerms> {
    let mut all =
        BTreeMap::from_iter(workers.flat_map(|equal| &equal.partitions).map(|name| (name.clone(), None)));
    all.extend(defined.iter().map(|partition| (partition.name.clone(), Some(&**partition))));
    let terms = |(name, defined): (String, Option<&Partition>)| PartitionTerms {
        name,
        max_timeout_ms: defined.and_then(|partition| partition.max_timeout_ms),
        default_timeout_ms: defined.and_then(|partition| partition.default_timeout_ms),
        default: defined.is_some_and(|partition| partition.is_default),
        shared_nodes: defined.is_some_and(|partition| partition.shares_workers),
    };
    all.into_iter().map(terms).collect()
}

/// `GET /v1/capacity`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let named = query.get("tenant").map(String::as_str);
    let (user, _) = auth::submitter_and_suspension(&node.live.membership(), &principal, named)?;
    let tenant = user.id;
    let sees_all_jobs = node.live.membership().has_public_queue || principal.scope() == auth::Scope::All;
    let read = node.live.control.read_linearizable(move |replica| {
        let (state, mut groups) = (replica.state(), BTreeMap::<EqualWorkers, Vec<String>>::new());
        for (id, worker) in state.workers().iter() {
            if state.serves(*id, tenant) {
                groups.entry(without_name(worker, sees_all_jobs)).or_default().push(worker.name.to_string());
            }
        }
        (groups, state.widest_network(tenant))
    });
    let (groups, widest) = read.await?;
    json(&Capacity {
        tenant: user.tenant,
        user: user.run_as.as_ref().map(grey_server::views::mapped_user),
        fixed: node.live.is_local,
        // Clients of 0.5.0 read a missing `placement`, `api_access` or `at_most_once` as false.
        placement: true,
        partitions: partitions(&node.live.membership().partitions, groups.keys()),
        api_access: true,
        at_most_once: true,
        environment_parts: user.feature_level >= grey_core::COMMAND_LEVEL,
        enforces_ownership: is_limited_to_own(&node.live, &principal, tenant),
        sandbox: Some(user.least_isolation.name().to_owned()),
        host_network: user.least_isolation < SandboxLevel::Full || widest == TaskNetwork::Host,
        workers: groups.into_iter().map(|(equal, names)| EqualWorkers { names, ..equal }).collect(),
    })
}
