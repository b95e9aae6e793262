//! Usage and fair shares of tenants.

use std::sync::Arc;

use axum::extract::{Extension, Query, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem};
use grey_node::clock::wall_ms;
use grey_proof::PriceList;
use grey_server::accounting::{Grouping, JobFinder, Period, Tariff, UsageQuery, fairness, usage};
use grey_server::auth::{Principal, Scope, listed};
use grey_server::node::{LiveState, Node, StoredWork};
use tokio::runtime::Handle;

use crate::query::Parameters;
use crate::reply::{Refusal, blocking, json, value};

const DAY_MS: u64 = 24 * 3_600_000;
const HOUR_MS: u64 = 3_600_000;
/// The longest period of a fairness report.
const MAX_FAIRNESS_MS: u64 = 31 * DAY_MS;

fn time(query: &Parameters, name: &'static str) -> Result<Option<u64>, Refusal> {
    query.get(name).map(|text| value::<u64>(name, text)).transpose()
}

fn grouping(by: Option<&str>) -> Result<Grouping, Refusal> {
    Ok(match by {
        None | Some("tenant") => Grouping::Tenant,
        Some("day") => Grouping::Day,
        Some("label") => Grouping::Labels,
        Some("submitter") => Grouping::Submitter,
        Some(other) => match other.strip_prefix("label:").filter(|name| !name.is_empty()) {
            Some(name) => Grouping::Label(name.to_owned()),
            None => {
                let shown: String = other.chars().take(64).collect();
                let detail =
                    format!("`{shown}` is not a group; use tenant, day, submitter, label or label:NAME");
                return Err(Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field("by")));
            }
        },
    })
}

/// Waits until this server has the records of everything that ended before.
pub(crate) async fn complete_history(live: &LiveState) -> Result<(), Problem> {
    live.control.read_with_history(|_| ()).await?;
    live.control.wait_for_missing_history().await
}

pub(super) fn finder(stored: &StoredWork) -> JobFinder {
    JobFinder::new(stored.records.clone(), stored.live.control.clone(), Handle::current())
}

/// The period of a request, by default the last 30 days.
pub(crate) fn period(query: &Parameters) -> Result<Period, Refusal> {
    let until_ms = time(query, "until_ms")?.unwrap_or_else(wall_ms);
    let from_ms = time(query, "from_ms")?.unwrap_or(until_ms.saturating_sub(30 * DAY_MS));
    if from_ms < until_ms {
        return Ok(Period { from_ms, until_ms });
    }
    let detail = "the period must begin before its end, which is now by default";
    Err(Refusal(Problem::new(ErrorCode::OutOfBounds, detail).field("from_ms")))
}

/// The name of the only tenant in a request's report; `None` for all.
pub(crate) fn only_tenant(
    live: &LiveState,
    principal: &Principal,
    query: &Parameters,
) -> Result<Option<String>, Refusal> {
    let named = query.get("tenant").map(String::as_str);
    Ok(match listed(&live.membership(), principal, named)? {
        Scope::All => None,
        Scope::Only(id) => Some(live.tenant_name(id)),
        // No tenant has this name.
        Scope::Nothing => Some(String::new()),
    })
}

/// The prices of a period, and the stored content of one tenant or of all.
pub(super) async fn tariff(node: &Node, period: Period, tenant: Option<String>) -> Result<Tariff, Problem> {
    let Period { from_ms, until_ms } = period;
    let mut prices = super::prices::lists(node).await?;
    prices.retain(|list| list.from_ms < until_ms);
    prices.drain(..PriceList::in_force(&prices, from_ms).unwrap_or(0));
    let read = node
        .live
        .control
        .read_local(move |replica| replica.state().storage_days(from_ms, until_ms, tenant.as_deref()));
    Ok(Tariff { prices, storage: read.await? })
}

/// `GET /v1/usage`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let (mut period, tenant) = (period(&query)?, only_tenant(&node.live, &principal, &query)?);
    // The proofs of the report's period must be those of its attempts, also when they are fetched later.
    period.until_ms = period.until_ms.min(wall_ms().max(period.from_ms.saturating_add(1)));
    let grouping = grouping(query.get("by").map(String::as_str))?;
    let place = node.admission.reports.take(principal.scope()).await?;
    complete_history(&node.live).await?;
    let (records, tariff, jobs) =
        (node.stored.records.clone(), tariff(&node, period, tenant.clone()).await?, finder(&node.stored));
    let asked = UsageQuery { period, grouping, tenant };
    let report = blocking(move || {
        let _place = place;
        usage(&records, jobs, &asked, tariff)
    });
    json(&report.await?)
}

/// `GET /v1/fairness`.
pub(crate) async fn shares(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let over_ms = time(&query, "over_ms")?.unwrap_or(HOUR_MS);
    if !(1_000..=MAX_FAIRNESS_MS).contains(&over_ms) {
        let detail = "`over_ms` must be from 1000 (1 s) to 2678400000 (31 days)";
        return Err(Refusal(
            Problem::new(ErrorCode::OutOfBounds, detail).field("over_ms").limit(MAX_FAIRNESS_MS),
        ));
    }
    let tenant = only_tenant(&node.live, &principal, &Parameters::new())?;
    let place = node.admission.reports.take(principal.scope()).await?;
    complete_history(&node.live).await?;
    let until_ms = wall_ms();
    let period = Period { from_ms: until_ms.saturating_sub(over_ms), until_ms };
    let (records, control, jobs, runtime) =
        (node.stored.records.clone(), node.live.control.clone(), finder(&node.stored), Handle::current());
    let report = blocking(move || {
        let _place = place;
        fairness(&records, jobs, &control, &runtime, period)
    });
    let mut report = report.await?;
    if let Some(tenant) = tenant {
        report.tenants.retain(|share| share.name == tenant);
        // The index would tell a tenant how the others were served.
        report.fairness_index = None;
    }
    json(&report)
}
