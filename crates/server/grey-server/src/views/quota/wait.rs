//! The limit of its tenant's quota for which a task waits, for people.

use grey_core::{LimitUsage, QuotaResource, State as Replicated, TaskId, TenantId};

/// An amount with its unit.
pub(in crate::views) fn amount(limited: &QuotaResource, amount: u64) -> String {
    match limited {
        QuotaResource::Memory | QuotaResource::GuaranteedMemory | QuotaResource::Storage => {
            grey_core::amount::size(amount)
        }
        QuotaResource::Cpu | QuotaResource::GuaranteedCpu => {
            format!("{}.{:03} cores", amount / 1_000, amount % 1_000)
        }
        _ => amount.to_string(),
    }
}

pub(in crate::views) fn resource(limited: &QuotaResource) -> String {
    match limited {
        QuotaResource::Memory | QuotaResource::GuaranteedMemory => " of memory".to_owned(),
        QuotaResource::Storage => " of storage".to_owned(),
        QuotaResource::Cpu | QuotaResource::GuaranteedCpu => String::new(),
        QuotaResource::Devices(name) | QuotaResource::GuaranteedDevices(name) => format!(" {name} device(s)"),
        _ => " tasks".to_owned(),
    }
}

/// Describes the limit of its tenant's quota that a waiting task waits for.
pub(crate) fn waits_for(state: &Replicated, task: TaskId) -> Option<String> {
    let (_, group) = state.group_of(task)?;
    let id = state.jobs().get(&group.job)?.info.tenant;
    let tenant = &state.tenants().get(&id)?.name;
    let Some((LimitUsage { limited, limit, used, .. }, needed)) = state.lacking_quota(task) else {
        let (LimitUsage { limited, limit, used, .. }, earlier) = state.quota_held_back(task)?;
        let (used, most, resource) = (amount(limited, used), amount(limited, limit), resource(limited));
        return Some(format!(
            "tenant {tenant} uses {used} of at most {most}{resource}, and the rest is kept for its earlier task {earlier}"
        ));
    };
    let (resource, most) = (resource(limited), amount(limited, limit));
    if needed > limit {
        let needed = amount(limited, needed);
        return Some(format!("the task needs {needed}{resource}, and tenant {tenant} may use {most}"));
    }
    // A task counts from its assignment on, also while it waits on its worker.
    let verb = if *limited == QuotaResource::ConcurrentTasks { "has" } else { "uses" };
    let remedy = match limited {
        QuotaResource::Storage => {
            let lacking = used.saturating_add(needed).saturating_sub(limit);
            let reserved = amount(limited, needed);
            let remedy = storage_remedy(state, id, tenant, used, lacking);
            format!(", and the task reserves its output limit of {reserved}{remedy}")
        }
        QuotaResource::ConcurrentTasks => " on workers".to_owned(),
        _ if limited.is_of_non_preemptible() => " for tasks that are not preemptible".to_owned(),
        _ => String::new(),
    };
    Some(format!("tenant {tenant} {verb} {} of at most {most}{resource}{remedy}", amount(limited, used)))
}

/// Whether a task waits for storage that the end of no running task can free.
pub(crate) fn waits_for_removal(state: &Replicated, task: TaskId) -> bool {
    let job = state.group_of(task).and_then(|(_, group)| state.jobs().get(&group.job));
    job.zip(state.lacking_quota(task)).is_some_and(|(job, (usage, needed))| {
        *usage.limited == QuotaResource::Storage
            && state.stored_by(job.info.tenant).total().saturating_add(needed) > usage.limit
    })
}

/// How a tenant gets `lacking` bytes of storage; empty if its running tasks may leave that much when they end.
fn storage_remedy(state: &Replicated, id: TenantId, tenant: &str, used: u64, lacking: u64) -> String {
    let may_be_left = used.saturating_sub(state.stored_by(id).total());
    let Some(lacking) = lacking.checked_sub(may_be_left).filter(|lacking| *lacking > 0) else {
        return String::new();
    };
    if state.unused_upload_bytes(id) >= lacking {
        return format!(
            "; uploads that no job uses take the room, and `grey tenant prune {tenant}` deletes them"
        );
    }
    if state.storage_is_free_at_ms(id, lacking).is_some() {
        return "; retention makes room later, and `grey job delete` of finished jobs makes room now"
            .to_owned();
    }
    format!(
        "; unfinished jobs store too much, so waiting does not help: raise the limit with `grey tenant quota {tenant} \
         --max-storage SIZE`, or cancel a job and delete its files"
    )
}
