//! The partitions and the workers that a submission names. A mistyped name would make its task wait for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_api::{ErrorCode, Problem, StoredEnvironment};
use grey_core::{COMMAND_LEVEL, Demand, State, Submit, TenantId, Worker};
use grey_request::{TaskGroup, named_partition, rejected};

use crate::auth::Submitter;
use crate::node::LiveState;
use crate::views::placement::some_of;

fn workers_of(state: &State, tenant: TenantId) -> impl Iterator<Item = &Worker> {
    state.workers().iter().filter(move |(id, _)| state.serves(**id, tenant)).map(|(_, worker)| worker)
}

/// Refuses the first name that is not known. Each has the field that names it.
fn must_know(kind: &str, named: BTreeMap<String, String>, known: &BTreeSet<&str>) -> Result<(), Problem> {
    let Some((name, field)) = named.into_iter().find(|(name, _)| !known.contains(name.as_str())) else {
        return Ok(());
    };
    let hint = match known.is_empty() {
        true => format!("the tenant has no {kind}s"),
        false => format!("the {kind}s are {}", some_of(known.iter())),
    };
    Err(Problem::new(ErrorCode::InvalidRequest, format!("there is no {kind} `{name:.128}`"))
        .field(field)
        .hint(hint))
}

/// Gives tasks the default partition and the default timeout of their partition, and refuses an unknown one. The label
/// `partition` may name any, as other labels do.
pub(super) async fn complete(
    live: &LiveState,
    submitter: &Submitter,
    groups: &mut [TaskGroup],
) -> Result<(), Problem> {
    let (membership, mut undefined) = (live.membership(), BTreeMap::new());
    for TaskGroup { request, position, .. } in groups {
        let named = request.constraints.as_ref().and_then(named_partition);
        let is_build =
            request.name.as_ref().is_some_and(|name| name.starts_with(StoredEnvironment::BUILD_PREFIX));
        if named == Some(StoredEnvironment::BUILD_PARTITION) && !is_build {
            let detail =
                format!("the partition `{}` only builds environments", StoredEnvironment::BUILD_PARTITION);
            return Err(Problem::new(ErrorCode::InvalidRequest, detail)
                .field(format!("tasks[{position}].constraints.partition"))
                .hint("leave the partition out, or name another one of `grey partition list`"));
        }
        if let Some(partition) = membership.partitions.iter().find(|one| one.is_meant_by(named)) {
            request.constraints.get_or_insert_default().partition = Some(partition.name.clone());
            let timeout_ms = partition.timeout_ms(submitter.defaults.timeout_ms);
            // The tenant's default is known to be only a cap.
            if timeout_ms != submitter.defaults.timeout_ms && submitter.feature_level >= COMMAND_LEVEL {
                request.cap_time(timeout_ms);
            }
            request.timeout_ms.get_or_insert(timeout_ms);
        } else if let Some(name) = request.constraints.as_ref().and_then(|wanted| wanted.partition.clone()) {
            undefined.entry(name).or_insert_with(|| format!("tasks[{position}].constraints.partition"));
        }
    }
    if undefined.is_empty() {
        return Ok(());
    }
    let tenant = submitter.id;
    let check = live.control.read_linearizable(move |replica| {
        let state = replica.state();
        let defined = state.partitions().map(|partition| partition.name.as_str());
        must_know(
            "partition",
            undefined,
            &defined.chain(workers_of(state, tenant).flat_map(Worker::partitions)).collect(),
        )
    });
    check.await?
}

/// Refuses unknown workers. It also checks timeouts, because the state sees those of a schedule only at its runs.
pub(super) async fn check(
    live: &LiveState,
    submission: &Submit,
    at: impl Fn(usize) -> usize,
) -> Result<(), Problem> {
    let (membership, mut named) = (live.membership(), BTreeMap::new());
    for (number, group) in submission.groups.iter().enumerate() {
        let spec = &group.spec;
        if let Some(partition) = membership.partitions.iter().find(|one| one.is_meant_by(spec.partition())) {
            partition.check_timeout(Some(at(number)), spec.timeout_ms).map_err(|rejection| {
                rejected(&rejection)
                    .hint("ask for less time, or name another partition; `grey partition list` shows them")
            })?;
        }
        let Some(rules) = &spec.options.placement else { continue };
        for (field, names) in [("workers", &rules.workers.names), ("include_workers", &rules.included)] {
            for name in names {
                named
                    .entry(name.clone())
                    .or_insert_with(|| format!("tasks[{}].constraints.{field}", at(number)));
            }
        }
    }
    if named.is_empty() {
        return Ok(());
    }
    let tenant = submission.tenant;
    let check = live.control.read_linearizable(move |replica| {
        must_know("worker", named, &workers_of(replica.state(), tenant).map(|worker| &*worker.name).collect())
    });
    check.await?
}

/// Refuses a task that no worker could run, and that fits none of the pools of machines.
pub(super) async fn must_fit_a_pool(
    live: &LiveState,
    submission: &Submit,
    at: impl Fn(usize) -> usize,
) -> Result<(), Problem> {
    // The client of such a job decides how long it waits for a worker, as Bazel's does with `worker_timeout`.
    if live.pools.is_empty() || super::client_timeout_ms(&submission.labels)?.is_some() {
        return Ok(());
    }
    let tenant = submission.tenant;
    let pools = live.pools.clone();
    let specs = Vec::from_iter(submission.groups.iter().map(|group| Arc::new(group.spec.clone())));
    let misfit = live.control.read_local(move |replica| {
        let state = replica.state();
        specs.into_iter().enumerate().find_map(|(number, spec)| {
            let task = Demand::of_new(state, tenant, spec)?;
            // A worker that is lost or cordoned may take tasks again.
            let mut suited = state.workers().iter().filter(|(_, worker)| worker.suits(&task.spec));
            if suited.any(|(id, _)| state.exclusion(*id, task.applicant).is_none()) {
                return None;
            }
            Some((number, pools.misfit(&task)?))
        })
    });
    let Some((number, reason)) = misfit.await? else { return Ok(()) };
    let field = format!("tasks[{}]", at(number));
    Err(Problem::new(ErrorCode::OutOfBounds, format!("`{field}` cannot run, because {reason}"))
        .field(field)
        .hint("ask for what a pool offers; a task that needs more time can do without `--timeout`, and use `--resume`"))
}
