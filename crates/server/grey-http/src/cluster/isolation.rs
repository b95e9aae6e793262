//! Whether the workers offer the isolation that the cluster's settings ask for.

use grey_core::{Ability, Presence, SAFETY_LEVEL, SandboxLevel, State, TokenRole, Worker};

/// The number of names in a warning.
const NAMED_TENANTS: usize = 5;

fn present_workers(state: &State) -> impl Iterator<Item = &Worker> {
    state.workers().values().filter(|worker| worker.presence != Presence::Lost)
}

/// The number of tenants that may share workers without separation, the level `full`, or Unix users of their own.
pub(super) fn unisolated_tenants(state: &State) -> Option<u64> {
    let has_trusting_worker =
        present_workers(state).any(|worker| worker.abilities.has(Ability::TrustsSubmitters));
    let is_separated = state.feature_level() >= SAFETY_LEVEL && !has_trusting_worker;
    // The tenant `system` is the cluster's own.
    let tenants = || state.tenants().iter().filter(|(_, tenant)| *tenant.name != *"system");
    if is_separated || state.requires_users() || tenants().nth(1).is_none() {
        return None;
    }
    let count = tenants().filter(|(tenant, _)| state.least_isolation(**tenant) < SandboxLevel::Full).count();
    Some(count as u64).filter(|count| *count > 0)
}

/// Whether somebody can submit tasks that have to be separated, although no worker takes them.
fn lacks_separation(state: &State) -> bool {
    let is_offered = present_workers(state).any(|worker| worker.abilities.has(Ability::Separated));
    if is_offered || state.feature_level() < SAFETY_LEVEL {
        return false;
    }
    let mut submitters =
        state.tokens().filter(|token| matches!(token.role, TokenRole::Submitter | TokenRole::TenantAdmin));
    submitters.any(|token| state.run_as_of(&state.person_of(&token.id)).is_none())
}

/// Names the isolation that tasks need, and that no worker enforces. A cluster without workers has another condition.
pub(super) fn warning(state: &State) -> Option<String> {
    let highest = present_workers(state).map(Worker::isolation).max()?;
    if lacks_separation(state) {
        let warning = "no worker separates tasks or has `trusted_submitters = true`, so those of tenants' tokens wait; a \
                       worker that was upgraded separates them once it has been idle";
        return Some(warning.to_owned());
    }
    let offer = format!("but no worker enforces more than `{}`, so these tasks wait", highest.name());
    if let Some(least) = state.isolation_setting(None).filter(|least| *least > highest) {
        return Some(format!("all tasks need the isolation level `{}`, {offer}", least.name()));
    }
    let mut names = Vec::new();
    for (id, tenant) in state.tenants().iter() {
        if let Some(least) = state.isolation_setting(Some(*id)).filter(|least| *least > highest) {
            names.push(format!("`{}` for the tenant {}", least.name(), tenant.name));
        }
    }
    if names.is_empty() {
        return None;
    }
    if names.len() > NAMED_TENANTS {
        let others = names.split_off(NAMED_TENANTS).len();
        names.push(format!("and {others} more"));
    }
    Some(format!("the minimum isolation level is {}, {offer}", names.join(", ")))
}
