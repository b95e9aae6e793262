//! The room on the workers, and how much of it a tenant owes to others that wait.
//!
//! This only advises clients whose tasks can end at any time. The planner decides who gets the freed room.

use grey_api::TenantRoom;
use grey_core::{Presence, Resources, State, TenantId, Worker, WorkerId};

use super::waiting_reason::has_room;

/// The entries of a tenant's queue that are counted, and the most comparisons with workers for all tenants. They bound
/// the read of the control thread.
const MAX_QUEUE_ENTRIES: usize = 16;
const MAX_COMPARISONS: usize = 200_000;

/// The whole cluster as a share.
const WHOLE: u128 = 1 << 30;

/// The largest part of the capacity that an amount takes of any resource.
fn share(amount: &Resources, capacity: &Resources) -> u128 {
    let part = |amount: u64, all: u64| (u128::from(amount) * WHOLE).checked_div(all.into()).unwrap_or(0);
    part(amount.cpu_millicores, capacity.cpu_millicores).max(part(amount.memory_bytes, capacity.memory_bytes))
}

/// A tenant's shares of the cluster.
#[derive(Debug, Clone, Copy, Default)]
struct Claim {
    weight: u128,
    running: u128,
    /// The share of its tasks that wait for room.
    waiting: u128,
}

/// The thousandths of its running tasks that a tenant owes. Those who wait divide what the others leave by their weights.
fn owed_milli(own: Claim, others: &[Claim]) -> u32 {
    let (waiting, served): (Vec<Claim>, Vec<Claim>) = others.iter().partition(|other| other.waiting > 0);
    let left = WHOLE.saturating_sub(served.iter().map(|other| other.running).sum());
    let weights = own.weight + waiting.iter().map(|other| other.weight).sum::<u128>();
    let excess = own.running.saturating_sub(left * own.weight / weights.max(1));
    let owed = excess.min(waiting.iter().map(|other| other.waiting).sum());
    u32::try_from((owed * 1_000).div_ceil(own.running.max(1))).unwrap_or(1_000)
}

pub fn of_tenant(state: &State, own: TenantId) -> TenantRoom {
    let workers =
        state.workers().iter().filter(|(_, worker)| worker.presence == Presence::Present && !worker.cordoned);
    let workers: Vec<(&WorkerId, &Worker)> = workers.collect();
    let capacity = workers
        .iter()
        .fold(Resources::default(), |sum, (_, worker)| sum.checked_add(&worker.capacity).unwrap_or(sum));
    // An assigned task waits only on a worker that has taken more than it can run.
    let has_prefetched = workers.iter().any(|(_, worker)| !worker.charged.fits(&worker.capacity));
    let (mut own_claim, mut own_tasks, mut others) = (Claim::default(), 0, Vec::new());
    let mut entries_left = MAX_COMPARISONS / workers.len().max(1);
    for (id, tenant) in state.tenants().iter() {
        let (running_tasks, running) = state.running_of(*id);
        let mut claim =
            Claim { weight: tenant.weight_milli.into(), running: share(&running, &capacity), waiting: 0 };
        let mut tasks = 0;
        if has_prefetched && tenant.held_tasks > running_tasks {
            tasks = tenant.held_tasks - running_tasks;
            claim.waiting = share(&tenant.usage, &capacity).saturating_sub(claim.running);
        }
        let queue = state.ready().get(id).into_iter().flat_map(|queue| queue.iter());
        for key in queue.take(MAX_QUEUE_ENTRIES.min(entries_left)) {
            entries_left -= 1;
            let (Some(spec), Some(group)) = (state.spec(key.group), state.groups().get(&key.group)) else {
                continue;
            };
            let (task, count) =
                match group.pending.ranges().first().filter(|_| !state.live().contains_key(&key.task)) {
                    Some(range) => (range.first, group.pending.count()),
                    None => (key.task, 1),
                };
            let mut suited = workers
                .iter()
                .filter(|(_, worker)| worker.suits(spec) && state.permits(*id, worker.owner()))
                .peekable();
            if suited.peek().is_some()
                && !suited.any(|worker| has_room(state, *worker, spec))
                && state.lacking_quota(task).is_none()
            {
                tasks += count;
                claim.waiting += share(&spec.resources, &capacity).max(1) * u128::from(count);
            }
        }
        if *id == own {
            (own_claim, own_tasks) = (claim, tasks);
        } else {
            others.push(claim);
        }
    }
    TenantRoom {
        cpu_millicores: capacity.cpu_millicores,
        memory_bytes: capacity.memory_bytes,
        waiting_tasks: own_tasks,
        others_wait: others.iter().any(|other| other.waiting > 0),
        owed_milli: owed_milli(own_claim, &others),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shares in eighths of the cluster.
    fn claim(weight: u128, running: u128, waiting: u128) -> Claim {
        Claim { weight, running: running * WHOLE / 8, waiting: waiting * WHOLE / 8 }
    }

    #[test]
    fn tenant_owes_what_exceeds_its_share_and_what_others_need() {
        for (own, others, expected) in [
            (claim(1, 8, 0), vec![claim(1, 0, 0)], 0),
            (claim(1, 8, 0), vec![claim(1, 0, 100)], 500),
            (claim(1, 8, 0), vec![claim(1, 0, 1)], 125),
            (claim(3, 8, 0), vec![claim(1, 0, 100)], 250),
            (claim(1, 4, 9), vec![claim(1, 4, 100)], 0),
            (claim(1, 4, 0), vec![claim(1, 0, 100), claim(1, 4, 0)], 500),
            (claim(1, 0, 0), vec![claim(1, 8, 100)], 0),
        ] {
            assert_eq!(owed_milli(own, &others), expected, "{own:?} {others:?}");
        }
    }
}
