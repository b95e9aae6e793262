//! Quotas: of a tenant, and the cluster's default.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{
    ErrorCode, GuaranteeRequest, PriorityWeight, Problem, QuotaCaps, QuotaLimits, QuotaRequest,
    SubmissionRate, TenantQuota,
};
use grey_core::{
    Command, QuotaResource, RateLimit, ResourceQuota, SetQuotaCaps, SetResourceQuota, SetTenantQuota,
    State as Replicated, Tenant, TenantId, limits,
};
use grey_request::rejected;
use grey_server::node::{LiveState, Node};
use grey_server::views::sharing;

use crate::part::Part;
use crate::reply::{Refusal, json, parse, whole};

/// The quota of a tenant, with the limits in force.
pub(crate) fn shown(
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
        guarantee: sharing::guarantee(state, id),
        limits,
    }
}

fn held_limits(limit: impl Fn(&QuotaResource) -> Option<u64>) -> QuotaLimits {
    QuotaLimits {
        max_memory_bytes: limit(&QuotaResource::Memory),
        max_cpu_units: limit(&QuotaResource::Cpu),
        max_concurrent_tasks: limit(&QuotaResource::ConcurrentTasks),
        max_storage_bytes: limit(&QuotaResource::Storage),
        max_non_preemptible_tasks: limit(&QuotaResource::NonPreemptibleTasks),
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
pub(crate) struct Change {
    weight_milli: Option<u32>,
    queued_tasks: Option<Option<u64>>,
    rate: Option<Option<RateLimit>>,
    held: BTreeMap<QuotaResource, Option<u64>>,
    /// Whether it also removes the guarantees of all kinds of devices.
    removes_guarantee: bool,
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
    pub(crate) fn of(request: QuotaRequest) -> Result<Change, Refusal> {
        let rate = request.rate.map(|given| {
            given.map(|rate| RateLimit { tasks_per_second: rate.tasks_per_second, burst: rate.burst_tasks })
        });
        let plain_rate = request.max_tasks_per_second.map(|given| {
            given.map(|tasks_per_second| RateLimit { tasks_per_second, burst: tasks_per_second })
        });
        let removes_guarantee = request.guarantee == Some(None);
        let removal = || GuaranteeRequest {
            cpu_millicores: Some(None),
            memory_bytes: Some(None),
            devices: BTreeMap::new(),
        };
        let guarantee = request.guarantee.map(|given| given.unwrap_or_else(removal)).unwrap_or_default();
        let held = [
            (QuotaResource::NonPreemptibleTasks, request.max_non_preemptible_tasks),
            (QuotaResource::GuaranteedCpu, guarantee.cpu_millicores),
            (QuotaResource::GuaranteedMemory, guarantee.memory_bytes),
            (QuotaResource::Memory, request.max_memory_bytes),
            (QuotaResource::Cpu, request.max_cpu_units),
            (QuotaResource::ConcurrentTasks, request.max_concurrent_tasks),
            (QuotaResource::Storage, request.max_storage_bytes),
        ];
        let held = held.into_iter().filter_map(|(limited, given)| Some((limited, given?)));
        let devices =
            request.max_devices.into_iter().map(|(name, count)| (QuotaResource::Devices(name), count));
        let guaranteed = guarantee
            .devices
            .into_iter()
            .map(|(name, count)| (QuotaResource::GuaranteedDevices(name), count));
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
            held: held.chain(devices).chain(guaranteed).collect(),
            removes_guarantee,
        })
    }

    pub(crate) fn weight_milli(&self) -> Option<u32> {
        self.weight_milli
    }

    /// The commands for a tenant.
    fn commands(self, tenant: TenantId) -> (Option<SetResourceQuota>, Option<SetTenantQuota>) {
        let Change { weight_milli, queued_tasks, rate, held, .. } = self;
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
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        let tenant = TenantId(1);
        let Change { weight_milli, queued_tasks, rate, .. } = *self;
        let others = SetTenantQuota { tenant, weight_milli, queued_tasks, rate }.check();
        let held = SetResourceQuota { tenant: Some(tenant), limits: self.held.clone() };
        others.and(held.check()).map_err(|wrong| Refusal(rejected(&wrong)))
    }

    /// Proposes the change.
    pub(crate) async fn propose(mut self, live: &LiveState, tenant: TenantId) -> Result<(), Refusal> {
        if self.removes_guarantee {
            let removals = live.control.read_linearizable(move |replica| {
                Vec::from_iter(
                    sharing::guaranteed(replica.state(), tenant).map(|(limited, _)| (limited.clone(), None)),
                )
            });
            self.held.extend(removals.await?);
        }
        let (held, others) = self.commands(tenant);
        if let Some(held) = held {
            live.control.propose(Command::SetResourceQuota(held)).await?;
        }
        if let Some(others) = others {
            live.control.propose(Command::SetTenantQuota(others)).await?;
        }
        Ok(())
    }
}

/// `GET /v1/cluster/quota`.
pub(crate) async fn show_default(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    json(&node.live.control.read_linearizable(|replica| shown_default(replica.state())).await?)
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
    node.live.control.propose(Command::SetResourceQuota(SetResourceQuota { tenant: None, limits })).await?;
    show_default(State(node)).await
}

/// `POST /v1/cluster/caps`.
pub(crate) async fn set_caps(
    Part(live): Part<LiveState>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let wanted: QuotaCaps = parse(&whole(body)?, "the setting")?;
    live.control.propose(Command::SetQuotaCaps(SetQuotaCaps { is_on: wanted.on })).await?;
    json(&wanted)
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
