//! Quotas: of a tenant, and the cluster's default.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, PriorityWeight, Problem, QuotaLimits, QuotaRequest, SubmissionRate, TenantQuota};
use grey_core::{
    Command, LimitUsage, QuotaResource, RESOURCE_QUOTA_LEVEL, RateLimit, Rejection, ResourceQuota,
    STORAGE_LEVEL, SetResourceQuota, SetTenantQuota, State as Replicated, TaskId, Tenant, TenantId, limits,
};
use grey_request::rejected;

use super::reply::{Refusal, json, parse, whole};
use crate::node::Node;

/// The quota of a tenant, with the limits in force.
pub(super) fn shown(
    state: &Replicated,
    id: TenantId,
    tenant: &Tenant,
    configured: Option<RateLimit>,
) -> TenantQuota {
    let own = state.quota(id).map(|row| row.quota).unwrap_or_default();
    let shown_rate =
        |rate: RateLimit| SubmissionRate { tasks_per_second: rate.tasks_per_second, burst_tasks: rate.burst };
    let mut limits = held_limits(|limited| state.limit_of(id, limited));
    let usual = state.resource_quota(None).into_iter().chain(state.resource_quota(Some(id)));
    limits.max_devices = devices(usual);
    limits.max_queued_tasks = Some(own.queued_tasks.unwrap_or_else(|| state.default_queued_tasks()));
    let rate = state.rate_of(id).or(configured);
    limits.max_tasks_per_second = rate.map(|rate| rate.tasks_per_second);
    limits.max_burst_tasks = rate.map(|rate| rate.burst);
    TenantQuota {
        queued_tasks: own.queued_tasks,
        rate: own.rate.map(shown_rate),
        tenant_id: tenant.name.as_ref().to_owned(),
        priority_weight: PriorityWeight { milli: tenant.weight_milli },
        limits,
    }
}

fn held_limits(limit: impl Fn(&QuotaResource) -> Option<u64>) -> QuotaLimits {
    QuotaLimits {
        max_memory_bytes: limit(&QuotaResource::Memory),
        max_cpu_units: limit(&QuotaResource::Cpu),
        max_concurrent_tasks: limit(&QuotaResource::ConcurrentTasks),
        max_storage_bytes: limit(&QuotaResource::Storage),
        ..QuotaLimits::default()
    }
}

/// The limits of devices. Those of later quotas replace those of earlier ones.
fn devices<'a>(quotas: impl Iterator<Item = &'a ResourceQuota>) -> BTreeMap<String, u64> {
    let limits = quotas.flat_map(ResourceQuota::iter).filter_map(|(limited, limit)| match limited {
        QuotaResource::Devices(name) => Some((name.clone(), limit)),
        _ => None,
    });
    limits.collect()
}

fn shown_default(state: &Replicated) -> QuotaLimits {
    let usual = state.resource_quota(None);
    let limit = |limited: &QuotaResource| usual.and_then(|quota| quota.get(limited));
    QuotaLimits {
        max_queued_tasks: Some(state.default_queued_tasks()),
        max_tasks_per_second: limit(&QuotaResource::TasksPerSecond),
        max_burst_tasks: state.default_rate().map(|rate| rate.burst),
        max_devices: devices(usual.into_iter()),
        ..held_limits(limit)
    }
}

/// A change of a quota, without the fields that have two names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    weight_milli: Option<u32>,
    queued_tasks: Option<Option<u64>>,
    rate: Option<Option<RateLimit>>,
    held: BTreeMap<QuotaResource, Option<u64>>,
}

/// The value of a field with two names.
fn either<T: PartialEq>(
    (name, value): (&str, Option<T>),
    (other_name, other): (&str, Option<T>),
) -> Result<Option<T>, Refusal> {
    match (value, other) {
        (Some(value), Some(other)) if value != other => {
            let detail = format!("`{name}` and `{other_name}` are the same limit and have different values");
            let problem = Problem::new(ErrorCode::InvalidRequest, detail).field(name);
            Err(Refusal(problem.hint("give only one of them")))
        }
        (value, other) => Ok(value.or(other)),
    }
}

impl Change {
    pub(super) fn of(request: QuotaRequest) -> Result<Change, Refusal> {
        let rate = request.rate.map(|given| {
            given.map(|rate| RateLimit { tasks_per_second: rate.tasks_per_second, burst: rate.burst_tasks })
        });
        let plain_rate = request.max_tasks_per_second.map(|given| {
            given.map(|tasks_per_second| RateLimit { tasks_per_second, burst: tasks_per_second })
        });
        let held = [
            (QuotaResource::Memory, request.max_memory_bytes),
            (QuotaResource::Cpu, request.max_cpu_units),
            (QuotaResource::ConcurrentTasks, request.max_concurrent_tasks),
            (QuotaResource::Storage, request.max_storage_bytes),
        ];
        let held = held.into_iter().filter_map(|(limited, given)| Some((limited, given?)));
        let devices = request.max_devices.into_iter();
        Ok(Change {
            weight_milli: either(
                ("weight_milli", request.weight_milli),
                ("priority_weight", request.priority_weight.map(|weight| weight.milli)),
            )?,
            queued_tasks: either(
                ("queued_tasks", request.queued_tasks),
                ("max_queued_tasks", request.max_queued_tasks),
            )?,
            rate: either(("rate", rate), ("max_tasks_per_second", plain_rate))?,
            held: held.chain(devices.map(|(name, count)| (QuotaResource::Devices(name), count))).collect(),
        })
    }

    pub(super) fn weight_milli(&self) -> Option<u32> {
        self.weight_milli
    }

    /// The commands for a tenant.
    fn commands(self, tenant: TenantId) -> (Option<SetResourceQuota>, Option<SetTenantQuota>) {
        let Change { weight_milli, queued_tasks, rate, held } = self;
        let changes_held = !held.is_empty();
        let held = changes_held.then_some(SetResourceQuota { tenant: Some(tenant), limits: held });
        // An empty request changes nothing, and is still checked against the tenant.
        let has_others = weight_milli.is_some() || queued_tasks.is_some() || rate.is_some();
        let others = (has_others || !changes_held).then_some(SetTenantQuota {
            tenant,
            weight_milli,
            queued_tasks,
            rate,
        });
        (held, others)
    }

    /// Checks the values before the first command changes anything.
    pub(super) fn check(&self, feature_level: u16) -> Result<(), Refusal> {
        let tenant = TenantId(1);
        let Change { weight_milli, queued_tasks, rate, .. } = *self;
        let others = SetTenantQuota { tenant, weight_milli, queued_tasks, rate }.check();
        let held = SetResourceQuota { tenant: Some(tenant), limits: self.held.clone() }.check();
        others.and(held).map_err(|wrong| Refusal(rejected(&wrong)))?;
        let limits_storage = self.held.contains_key(&QuotaResource::Storage);
        let needed = if limits_storage { STORAGE_LEVEL } else { RESOURCE_QUOTA_LEVEL };
        if !self.held.is_empty() && feature_level < needed {
            let in_force = feature_level;
            return Err(Refusal(rejected(&Rejection::FeatureLevel { needed, in_force })));
        }
        Ok(())
    }

    /// Proposes the change.
    pub(super) async fn propose(self, node: &Node, tenant: TenantId) -> Result<(), Refusal> {
        let (held, others) = self.commands(tenant);
        if let Some(held) = held {
            node.control.propose(Command::SetResourceQuota(held)).await?;
        }
        if let Some(others) = others {
            node.control.propose(Command::SetTenantQuota(others)).await?;
        }
        Ok(())
    }
}

/// The feature level in force, as this server knows it.
pub(super) async fn feature_level(node: &Node) -> Result<u16, Problem> {
    node.control.read_local(|replica| replica.state().feature_level()).await
}

/// `GET /v1/cluster/quota`.
pub(crate) async fn show_default(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    json(&node.control.read_linearizable(|replica| shown_default(replica.state())).await?)
}

/// `POST /v1/cluster/quota`.
pub(crate) async fn change_default(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let change = Change::of(parse(&whole(body)?, "the quota")?)?;
    if change.weight_milli.is_some() {
        let detail = "the cluster's default has no weight; a tenant gets its weight when it is created";
        return Err(Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field("weight_milli")));
    }
    let mut limits = change.held;
    limits.extend(change.queued_tasks.map(|queued| (QuotaResource::QueuedTasks, queued)));
    if let Some(rate) = change.rate {
        limits.insert(QuotaResource::TasksPerSecond, rate.map(|rate| rate.tasks_per_second));
        limits.insert(QuotaResource::BurstTasks, rate.map(|rate| rate.burst));
    }
    node.control.propose(Command::SetResourceQuota(SetResourceQuota { tenant: None, limits })).await?;
    show_default(State(node)).await
}

/// An amount with its unit.
fn amount(limited: &QuotaResource, amount: u64) -> String {
    match limited {
        QuotaResource::Memory | QuotaResource::Storage => grey_core::amount::size(amount),
        QuotaResource::Cpu => format!("{}.{:03} cores", amount / 1_000, amount % 1_000),
        _ => amount.to_string(),
    }
}

fn resource(limited: &QuotaResource) -> String {
    match limited {
        QuotaResource::Memory => " of memory".to_owned(),
        QuotaResource::Storage => " of storage".to_owned(),
        QuotaResource::Cpu => String::new(),
        QuotaResource::Devices(name) => format!(" {name} device(s)"),
        _ => " tasks".to_owned(),
    }
}

/// Describes the limit of its tenant's quota that a waiting task waits for.
pub(super) fn waits_for(state: &Replicated, task: TaskId) -> Option<String> {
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
        _ => String::new(),
    };
    Some(format!("tenant {tenant} {verb} {} of at most {most}{resource}{remedy}", amount(limited, used)))
}

/// Whether a task waits for storage that the end of no running task can free.
pub(super) fn waits_for_removal(state: &Replicated, task: TaskId) -> bool {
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
    if state.storage_is_free_at_ms(id, lacking).is_some() {
        return "; retention makes room later, and `grey job delete` of ended jobs makes room now".to_owned();
    }
    format!(
        "; unfinished jobs store too much, so waiting does not help: raise the limit with `grey tenant quota {tenant} \
         --max-storage SIZE`, or cancel a job and delete its content"
    )
}

const _: () = assert!(limits::QUOTA_AMOUNT == 281_474_976_710_656, "the API describes this limit");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_with_two_names_must_have_one_value() {
        let of = |text: &str| Change::of(serde_json::from_str(text).unwrap()).ok();
        let both = of(r#"{"queued_tasks": 5, "max_queued_tasks": 5, "priority_weight": 2}"#).unwrap();
        assert_eq!((both.queued_tasks, both.weight_milli), (Some(Some(5)), Some(2_000)));
        let rate = RateLimit { tasks_per_second: 7, burst: 7 };
        assert_eq!(of(r#"{"max_tasks_per_second": 7}"#).unwrap().rate, Some(Some(rate)));
        let removed = of(r#"{"max_memory_bytes": null, "max_devices": {"gpu": 2}}"#).unwrap().held;
        let expected = [(QuotaResource::Memory, None), (QuotaResource::Devices("gpu".to_owned()), Some(2))];
        assert_eq!(removed, expected.into_iter().collect());
        for wrong in
            [r#"{"queued_tasks": 5, "max_queued_tasks": 6}"#, r#"{"rate": null, "max_tasks_per_second": 1}"#]
        {
            assert!(of(wrong).is_none(), "{wrong}");
        }
    }
}
