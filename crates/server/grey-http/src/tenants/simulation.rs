//! Simulations with other weights and workers, on a copy of the state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, State};
use axum::response::Response;
use grey_api::{ErrorCode, Outlook, Problem, TenantWhatIf, WhatIf, WhatIfRequest};
use grey_core::{
    Command, Entry, SetPreemption, SetTenantQuota, StateLoader, TenantId, TenantOutlook, WorkerId,
    apply_entry,
};
use grey_disk::StoreError;
use grey_io::suggest::closest_match;
use grey_request::rejected;
use grey_server::auth::Principal;
use grey_server::node::Node;
use grey_server::problems::unreadable;
use grey_server::views::sharing::changed_preemption;
use grey_store::Frozen;

use crate::reply::{Refusal, blocking, json, parse, whole};

pub(crate) const PATH: &str = "/v1/whatif";

const HOUR_MS: u64 = 3_600_000;
/// The longest simulated time.
const MAX_OVER_MS: u64 = 7 * 24 * HOUR_MS;
/// The most attempts of a simulation. It takes some seconds then.
const MAX_ATTEMPTS: u64 = 200_000;
/// The longest computation of a simulation: the cost of an attempt grows with the number of tenants. A request makes up
/// to 3 simulations, and clients wait for 60 s.
const MAX_RUN_TIME: Duration = Duration::from_secs(12);
/// The most workers that a simulation adds.
const MAX_ADDED: u32 = 1_000;

type CoreState = grey_core::State;

/// The state of a checkpoint.
fn load(frozen: &Frozen) -> Result<CoreState, Problem> {
    let (mut loader, mut refused) = (StateLoader::default(), None);
    let read = frozen.each_row(|key, value| {
        loader.row(key, value).map_err(|error| {
            refused = Some(error.to_string());
            StoreError::Damaged {
                file: "state".to_owned(),
                place: "a row".to_owned(),
                what: error.to_string(),
            }
        })
    });
    read.map_err(|error| unreadable(&error))?;
    loader.finish().map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))
}

fn unknown<'a>(what: &str, name: &str, known: impl Iterator<Item = &'a str>) -> Problem {
    let shown: String = name.chars().take(64).collect();
    let problem = Problem::new(ErrorCode::NotFound, format!("there is no {what} `{shown}`"));
    match closest_match(name, known) {
        Some(close) => problem.hint(format!("did you mean `{close}`?")),
        None => problem,
    }
}

fn worker_named(state: &CoreState, name: &str) -> Result<WorkerId, Problem> {
    let named = state.workers().iter().filter(|(_, worker)| worker.name.as_ref() == name);
    // A lost worker leaves its name to its successor.
    let found = named.min_by_key(|(_, worker)| worker.presence == grey_core::Presence::Lost);
    let known = || state.workers().values().map(|worker| worker.name.as_ref());
    found.map(|(id, _)| *id).ok_or_else(|| unknown("worker", name, known()))
}

fn apply(state: &mut CoreState, command: Command) -> Result<(), Problem> {
    let entry = Entry { time_ms: state.meta().time_ms, command };
    let (term, index) = (state.applied_term(), state.applied_index().saturating_add(1));
    apply_entry(state, term, index, entry).answer.map(drop).map_err(|rejection| rejected(&rejection))
}

/// Makes the changes in the copy.
fn change(state: &mut CoreState, request: &WhatIfRequest) -> Result<(), Problem> {
    for (name, weight_milli) in &request.weights {
        let known = || state.tenants().values().map(|tenant| tenant.name.as_ref());
        let tenant = state.tenant_called(name).ok_or_else(|| unknown("tenant", name, known()))?;
        let weight =
            SetTenantQuota { tenant, weight_milli: Some(*weight_milli), queued_tasks: None, rate: None };
        apply(state, Command::SetTenantQuota(weight))?;
    }
    if let Some(wanted) = request.preemption {
        let setting = changed_preemption(state, wanted);
        apply(state, Command::SetPreemption(SetPreemption { setting }))?;
    }
    // These come first, because an added worker has the name of its model.
    for name in &request.without_workers {
        let worker = worker_named(state, name)?;
        state.cordon_worker(worker);
    }
    for (name, count) in &request.more_workers {
        let like = worker_named(state, name)?;
        for _ in 0..*count {
            state.add_worker_like(like);
        }
    }
    Ok(())
}

fn shown(tenant: Option<&TenantOutlook>) -> Outlook {
    let tenant = tenant.copied().unwrap_or_default();
    Outlook {
        started: tenant.started,
        waiting: tenant.waiting,
        mean_wait_ms: tenant.waited_ms.checked_div(tenant.started),
        last_start_ms: tenant.last_start_ms,
        preempted: Some(tenant.preempted).filter(|attempts| *attempts > 0),
    }
}

/// The limit of a simulation that begins now.
fn limit(run_time: Duration) -> impl Fn(u64) -> bool {
    let begun = Instant::now();
    move |started| started >= MAX_ATTEMPTS || begun.elapsed() >= run_time
}

fn compare(
    present: CoreState,
    request: &WhatIfRequest,
    over_ms: u64,
    run_time: Duration,
) -> Result<WhatIf, Problem> {
    let mut changed = present.clone();
    change(&mut changed, request)?;
    let names: BTreeMap<String, TenantId> =
        present.tenants().iter().map(|(id, tenant)| (tenant.name.as_ref().to_owned(), *id)).collect();
    let mut now = grey_core::simulate(present.clone(), over_ms, &limit(run_time));
    // Both must cover the same time.
    let covered_ms =
        |outlook: &grey_core::Outlook, asked_ms| if outlook.is_cut { outlook.simulated_ms } else { asked_ms };
    let first_ms = covered_ms(&now, over_ms);
    let then = grey_core::simulate(changed, first_ms, &limit(run_time));
    let (is_cut, over_ms) = (now.is_cut || then.is_cut, covered_ms(&then, first_ms));
    if over_ms < first_ms {
        // It repeats a part of the first simulation, which bounds it.
        now = grey_core::simulate(present, over_ms, &|_| false);
    }
    let tenants = names.into_iter().filter_map(|(name, id)| {
        let (now, then) = (now.tenants.get(&id), then.tenants.get(&id));
        (now.is_some() || then.is_some()).then(|| TenantWhatIf { name, now: shown(now), then: shown(then) })
    });
    Ok(WhatIf { over_ms, is_cut, tenants: tenants.collect() })
}

/// `POST /v1/whatif`, which changes nothing.
pub(crate) async fn simulate(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: WhatIfRequest = parse(&whole(body)?, "the changes")?;
    let over_ms = request.over_ms.unwrap_or(HOUR_MS);
    let added = request.more_workers.values().fold(0, |sum: u32, count| sum.saturating_add(*count));
    for (field, given, limit) in
        [("over_ms", over_ms, MAX_OVER_MS), ("more_workers", added.into(), MAX_ADDED.into())]
    {
        if given > limit {
            let detail = format!("`{field}` is {given}; the limit is {limit}");
            return Err(Refusal(Problem::new(ErrorCode::OutOfBounds, detail).field(field).limit(limit)));
        }
    }
    let place = node.admission.simulations.take(principal.scope()).await?;
    let (index, now_ms) = node
        .live
        .control
        .read_linearizable(|replica| (replica.state().applied_index(), replica.cluster_ms()))
        .await?;
    let taken = node.snapshots.source.take(index).await?;
    let compared = blocking(move || {
        let _place = place;
        let mut present = load(&taken.frozen)?;
        drop(taken);
        present.pass_time_until(now_ms);
        compare(present, &request, over_ms, MAX_RUN_TIME)
    });
    json(&compared.await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_ends_a_simulation_by_attempts_or_by_time() {
        let long = limit(Duration::MAX);
        assert_eq!([long(1), long(MAX_ATTEMPTS), limit(Duration::ZERO)(1)], [false, true, true]);
    }
}
