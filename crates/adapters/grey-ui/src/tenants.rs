//! Tenants: shares owed and received, quotas, and usage.

use std::collections::BTreeMap;

use askama::Template;
use axum::response::Response;
use grey_api::figures::{fairness_index, gib_hours, hours, money, percent};
use grey_api::limits::Limited;
use grey_api::{Guarantee, TenantFairness, TenantStatus, UsageRow, calls};
use serde::Deserialize;

use crate::bar::Bar;
use crate::chrome::{Chrome, page};
use crate::query::Query;
use crate::session::{Failure, Session};
use crate::text::{cores, count, grey, now_ms, number, size};

/// Periods to choose from: the command's word, the length in milliseconds, and the name.
const PERIODS: [(&str, u64, &str); 3] =
    [("1h", 3_600_000, "Last hour"), ("24h", 86_400_000, "Last day"), ("7d", 604_800_000, "Last week")];
/// The most tenants on the page, the busiest first.
const TENANTS_SHOWN: usize = 100;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TenantsQuery {
    over: String,
}

/// An amount with a bar, if there is something to compare it with.
struct Measure {
    name: String,
    text: String,
    bar: Option<Bar>,
}

struct TenantRow {
    name: String,
    is_suspended: bool,
    /// The only owners that it permits; empty for all.
    owners: String,
    aliases: String,
    chosen_uid: Option<u32>,
    weight: String,
    now: String,
    /// Name and amount of what it holds now.
    holdings: Vec<(String, String)>,
    /// Owed and received CPU time, if it had work in the period.
    shares: Vec<Measure>,
    quotas: Vec<Measure>,
    /// Usage in the period: name and amount.
    usage: Vec<(String, String)>,
    rank: (u64, u64),
}

#[derive(Template)]
#[template(path = "tenants.html")]
struct TenantsPage {
    chrome: Chrome,
    periods: Vec<(String, &'static str, bool)>,
    rows: Vec<TenantRow>,
    more: usize,
    fairness: Option<String>,
    /// Why the reports of the period are missing.
    missing: Option<String>,
    command: String,
}

fn shares(found: &TenantFairness, largest_ms: u64) -> Vec<Measure> {
    let owed = format!("{} CPU hours", hours(found.owed_cpu_ms));
    let mut got = format!("{} CPU hours", hours(found.got_cpu_ms));
    if found.owed_cpu_ms > 0 {
        got += &format!(", {}", percent(found.got_cpu_ms, found.owed_cpu_ms));
    }
    let measure = |name: &str, class, time_ms, text: String| {
        let bar = Bar::new(&[(class, time_ms)], largest_ms, format!("{name}: {text}"));
        Measure { name: name.to_owned(), text, bar: Some(bar) }
    };
    vec![measure("Owed", "off", found.owed_cpu_ms, owed), measure("Received", "run", found.got_cpu_ms, got)]
}

/// Each limit that `grey tenant list` shows, with the amount that counts against it.
fn quotas(tenant: &TenantStatus) -> Vec<Measure> {
    let mut rows = Vec::new();
    for (limited, limit) in tenant.quota.in_force().effective() {
        let name = match limited {
            Limited::ConcurrentTasks => "Tasks at once",
            Limited::Cpu => "CPUs",
            Limited::Memory => "Memory",
            Limited::Storage => "Stored data",
            Limited::Devices(_) => "Devices",
            Limited::NonPreemptibleTasks => "Not preemptible",
            Limited::QueuedTasks => "Waiting tasks",
            Limited::TasksPerSecond => "Tasks a second",
            Limited::BurstTasks => "Tasks in a burst",
        };
        let shown = |amount| match limited {
            Limited::Cpu => cores(amount),
            Limited::Memory | Limited::Storage => size(amount),
            _ => number(amount),
        };
        let used = tenant.used(limited);
        let mut text = match used {
            Some(used) => format!("{} of {}", shown(used), shown(limit)),
            None => format!("at most {}", shown(limit)),
        };
        if let Limited::Devices(kind) = limited {
            text += &format!(" {kind}");
        }
        let bar = used.map(|used| Bar::level(used, limit, format!("{name}: {text}")));
        rows.push(Measure { name: name.to_owned(), text, bar });
    }
    rows
}

fn guaranteed(guarantee: &Guarantee) -> String {
    let mut amounts = Vec::new();
    amounts.extend(guarantee.cpu_millicores.map(cores));
    amounts.extend(guarantee.memory_bytes.map(size));
    amounts.extend(guarantee.devices.iter().map(|(kind, devices)| format!("{devices} {kind}")));
    amounts.join(", ")
}

/// The columns of `grey tenant list`, whether or not a quota limits them.
fn holdings(tenant: &TenantStatus) -> Vec<(String, String)> {
    let running = tenant.running();
    let stored = tenant.stored.unwrap_or_default();
    let mut shown = vec![
        ("CPUs".to_owned(), cores(running.cpu_millicores)),
        ("Memory".to_owned(), size(running.memory_bytes)),
        ("Stored data".to_owned(), size(stored.logs_bytes + stored.results_bytes + stored.inputs_bytes)),
    ];
    if let Some(guarantee) = &tenant.quota.guarantee {
        shown.push(("Guarantee".to_owned(), guaranteed(guarantee)));
    }
    shown
}

/// The columns of `grey tenant usage`.
fn usage(row: &UsageRow, currency: Option<&str>) -> Vec<(String, String)> {
    let mut shown = Vec::new();
    let mut add = |name: &str, text| shown.push((name.to_owned(), text));
    add("Succeeded", count(row.completed, "task"));
    add("Failed", count(row.failed, "attempt"));
    if row.cancelled > 0 {
        add("Cancelled", count(row.cancelled, "attempt"));
    }
    add("CPU time", format!("{} CPU hours", hours(row.cpu_ms)));
    add("Memory", format!("{} GiB hours", gib_hours(row.memory_mib_s)));
    for (kind, time_ms) in &row.device_ms {
        add("Devices", format!("{} {kind} hours", hours(*time_ms)));
    }
    if row.stored_mib_s > 0 {
        add("Storage", format!("{} GiB hours", gib_hours(row.stored_mib_s)));
    }
    add("Output", size(row.output_bytes));
    if let (Some(cost), Some(currency)) = (row.cost_micros, currency) {
        add("Cost", format!("{} {currency}", money(cost)));
    }
    shown
}

/// `GET /ui/tenants`.
pub(crate) async fn show(session: Session, Query(query): Query<TenantsQuery>) -> Result<Response, Failure> {
    let (period, period_ms, _) =
        PERIODS.into_iter().find(|(word, ..)| *word == query.over).unwrap_or(PERIODS[0]);
    let user = session.user().await?;
    let now_ms = now_ms();
    // The page is useful without these reports, of which the cluster computes only a few at once.
    let (fairness, used) = tokio::join!(
        session.call(calls::get_fairness().over_ms(period_ms)),
        session.call(calls::get_usage().from_ms(now_ms.saturating_sub(period_ms)).until_ms(now_ms)),
    );
    let missing = fairness.as_ref().err().or(used.as_ref().err()).map(|failure| failure.0.detail.clone());
    let list = session.call(calls::list_tenants()).await?;
    let of_share: BTreeMap<&str, &TenantFairness> = fairness
        .iter()
        .flat_map(|report| &report.tenants)
        .map(|found| (found.name.as_str(), found))
        .collect();
    let largest_ms =
        of_share.values().map(|found| found.owed_cpu_ms.max(found.got_cpu_ms)).max().unwrap_or(0);
    let of_usage: BTreeMap<&str, &UsageRow> =
        used.iter().flat_map(|report| &report.rows).map(|row| (row.tenant.as_str(), row)).collect();
    let currency = used.as_ref().ok().and_then(|report| report.currency.as_deref());
    let mut rows = Vec::new();
    for tenant in &list.tenants {
        let used = of_usage.get(tenant.name.as_str());
        let running = tenant.running().tasks;
        rows.push(TenantRow {
            name: tenant.name.clone(),
            is_suspended: tenant.suspended,
            owners: tenant.owners.join(", "),
            aliases: tenant.aliases.join(", "),
            chosen_uid: tenant.user.filter(|user| user.chosen).map(|user| user.uid),
            weight: tenant.weight_milli.to_string(),
            now: format!("{} running, {} waiting", number(running), number(tenant.waiting_tasks())),
            holdings: holdings(tenant),
            shares: of_share
                .get(tenant.name.as_str())
                .map(|found| shares(found, largest_ms))
                .unwrap_or_default(),
            quotas: quotas(tenant),
            usage: used.map(|row| usage(row, currency)).unwrap_or_default(),
            rank: (running + tenant.waiting_tasks(), used.map_or(0, |row| row.cpu_ms)),
        });
    }
    rows.sort_by(|one, other| other.rank.cmp(&one.rank).then_with(|| one.name.cmp(&other.name)));
    let more = rows.len().saturating_sub(TENANTS_SHOWN);
    rows.truncate(TENANTS_SHOWN);
    let address = |word: &str| format!("/ui/tenants?over={word}");
    Ok(page(&TenantsPage {
        chrome: Chrome::new("Tenants", "tenants", user).live("/ui/live").costly(),
        periods: PERIODS.map(|(word, _, name)| (address(word), name, word == period)).to_vec(),
        rows,
        more,
        fairness: fairness.as_ref().ok().and_then(|report| report.fairness_index).map(fairness_index),
        missing,
        command: grey(&["tenant", "fairness", "--over", period]),
    }))
}
