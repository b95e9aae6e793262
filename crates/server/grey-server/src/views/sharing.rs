//! Preemption, guarantees and gangs, for people.

use std::collections::BTreeMap;

use grey_api::{Guarantee, Preemption};
use grey_core::{
    Interrupted, InterruptionCause, PreemptionSetting, Presence, QuotaResource, State, TaskId, TenantId,
    amount, limits,
};

pub fn preemption(setting: Option<PreemptionSetting>) -> Preemption {
    setting.map_or_else(Preemption::default, |setting| Preemption {
        on: true,
        wait_ms: Some(setting.wait_ms),
        min_run_ms: Some(setting.min_run_ms),
        max_age_ms: Some(setting.max_age_ms),
        max_grace_ms: Some(setting.max_grace_ms.unwrap_or(limits::STOP_GRACE_MS)),
    })
}

/// The setting after a request.
pub fn changed_preemption(state: &State, wanted: Preemption) -> Option<PreemptionSetting> {
    let before = state.preemption().unwrap_or_default();
    wanted.on.then(|| PreemptionSetting {
        wait_ms: wanted.wait_ms.unwrap_or(before.wait_ms),
        min_run_ms: wanted.min_run_ms.unwrap_or(before.min_run_ms),
        max_age_ms: wanted.max_age_ms.unwrap_or(before.max_age_ms),
        max_grace_ms: wanted.max_grace_ms.or(before.max_grace_ms),
    })
}

/// The guaranteed amounts of a tenant.
pub fn guaranteed(state: &State, tenant: TenantId) -> impl Iterator<Item = (&QuotaResource, u64)> {
    let limits = state.resource_quota(Some(tenant)).into_iter().flat_map(|quota| quota.iter());
    limits.filter(|(limited, _)| limited.is_guarantee())
}

/// The guarantee of a tenant, without the warning, which costs a look at all tenants and workers.
pub fn guarantee(state: &State, tenant: TenantId) -> Option<Guarantee> {
    let mut found: Option<Guarantee> = None;
    for (limited, amount) in guaranteed(state, tenant) {
        let found = found.get_or_insert_default();
        match limited {
            QuotaResource::GuaranteedDevices(name) => drop(found.devices.insert(name.clone(), amount)),
            QuotaResource::GuaranteedMemory => found.memory_bytes = Some(amount),
            _ => found.cpu_millicores = Some(amount),
        }
    }
    found
}

/// The reason why the cluster cannot keep the guarantees of its tenants.
pub fn guarantee_warning(state: &State) -> Option<String> {
    let mut sums = BTreeMap::<&QuotaResource, u64>::new();
    for (limited, amount) in state.tenants().keys().flat_map(|tenant| guaranteed(state, *tenant)) {
        let sum = sums.entry(limited).or_default();
        *sum = sum.saturating_add(amount);
    }
    let exceeded = sums.iter().filter_map(|(limited, sum)| {
        let workers =
            state.workers().values().filter(|row| row.presence == Presence::Present && !row.cordoned);
        let offered = workers.map(|row| match limited {
            QuotaResource::GuaranteedDevices(name) => {
                row.devices.iter().find(|kind| kind.name == *name).map_or(0, |kind| kind.count.into())
            }
            QuotaResource::GuaranteedMemory => row.capacity.memory_bytes,
            _ => row.capacity.cpu_millicores,
        });
        let offered = offered.fold(0, u64::saturating_add);
        let [guaranteed, has] = [*sum, offered].map(|amount| super::quota::wait::amount(limited, amount));
        let what = super::quota::wait::resource(limited);
        (*sum > offered).then(|| {
            format!("the guarantees of all tenants are {guaranteed}{what}, and the workers have {has}")
        })
    });
    let off = (!sums.is_empty() && state.preemption().is_none())
        .then(|| "guarantees need preemption, which is off: `grey cluster preemption on`".to_owned());
    exceeded.chain(off).reduce(|one, next| format!("{one}; {next}"))
}

/// The cause of an interruption, after "stopped". Names of other tenants are not for everybody.
fn cause(cause: InterruptionCause, is_free: bool) -> String {
    match cause {
        InterruptionCause::Preempted(task, _) if is_free => format!("for task {task} of another tenant"),
        InterruptionCause::Preempted(task, _) => format!("for task {task}, which has a higher priority"),
        InterruptionCause::Requeued => "for a requeue".to_owned(),
        InterruptionCause::Gang(member) => format!("because member {member} of its gang did not succeed"),
    }
}

/// The message of an attempt that an interruption has ended.
pub(crate) fn interrupted_message(ended: Interrupted) -> String {
    if ended.cause == InterruptionCause::Requeued {
        return "it was requeued".to_owned();
    }
    let (cause, lost) = (cause(ended.cause, ended.is_free), amount::time(ended.lost_us / 1_000));
    let billed = if ended.is_free { ", and is not billed" } else { "" };
    format!("it was stopped {cause}; {lost} of work is lost{billed}")
}

/// Why the attempt of a task stops, if the cluster interrupts it.
pub(crate) fn stopping_reason(state: &State, task: TaskId) -> Option<String> {
    state.interruption(task).map(|order| format!("it is being stopped {}", cause(order.cause, order.is_free)))
}

/// Why a task waits outside of its tenant's queue: for preempted attempts, or for the other members of its gang.
pub(crate) fn reason_outside_queue(state: &State, task: TaskId, group: TaskId) -> Option<String> {
    if let Some(generation) = state.generation(group) {
        let held = generation.held();
        return Some(format!("its attempt has ended, and it waits for {held} other member(s) of its gang"));
    }
    let mut names: Vec<&str> = (state.claims().get(&task)?.workers.iter())
        .filter_map(|worker| Some(&*state.workers().get(worker)?.name))
        .collect();
    names.dedup();
    let place =
        if let [name] = names[..] { format!("worker {name}") } else { format!("{} workers", names.len()) };
    Some(format!("it starts on {place}, once the attempts that are preempted for it have stopped"))
}

/// A reason to wait, after the preemption that has returned the task to the queue.
pub(crate) fn after_preemption(state: &State, task: TaskId, reason: String) -> String {
    match state.interruption(task).filter(|order| order.is_preemption()) {
        Some(order) => {
            format!("its last attempt was stopped {}; {reason}", cause(order.cause, order.is_free))
        }
        None => reason,
    }
}
