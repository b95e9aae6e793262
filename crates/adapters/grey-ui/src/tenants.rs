//! Tenants: shares owed and received, quotas, and usage.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use grey_api::{Right, TenantFairness, TenantStatus, UsageRow, calls};
use serde::Deserialize;

use crate::bar::Bar;
use crate::chrome::{Chrome, page};
use crate::session::{Failure, Session};
use crate::text::{cores, count, grey, now_ms, number, size, thousandths};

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

/// A limit of a tenant, and its usage.
struct QuotaRow {
    name: &'static str,
    text: String,
    bar: Bar,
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
    /// Owed and received CPU time, if it had work in the period.
    shares: Option<(String, Bar, String, Bar)>,
    quotas: Vec<QuotaRow>,
    /// Usage in the period: name and amount.
    usage: Vec<(&'static str, String)>,
    rank: (u64, u64),
}

#[derive(Template)]
#[template(path = "tenants.html")]
struct TenantsPage {
    chrome: Chrome,
    periods: Vec<(String, &'static str, bool)>,
    rows: Vec<TenantRow>,
    more: usize,
    /// Jain's index in percent.
    fairness: Option<u64>,
    /// Whether the reports of the period are missing, because too many are computed now.
    lacks_reports: bool,
    command: String,
}

/// Writes an amount in words.
type InWords = fn(u64) -> String;

/// Hours of CPU time with 2 digits, or seconds for less than 0.01 hours.
fn core_hours(cpu_ms: u64) -> String {
    if (1..36_000).contains(&cpu_ms) {
        return format!("{} core seconds", thousandths(cpu_ms));
    }
    format!("{} core hours", thousandths(cpu_ms / 36_000 * 10))
}

fn shares(found: &TenantFairness, largest_ms: u64) -> (String, Bar, String, Bar) {
    let (owed, got) = (core_hours(found.owed_cpu_ms), core_hours(found.got_cpu_ms));
    let owed_bar = Bar::new(&[("off", found.owed_cpu_ms)], largest_ms, format!("Owed: {owed}"));
    let got_bar = Bar::new(&[("run", found.got_cpu_ms)], largest_ms, format!("Received: {got}"));
    (owed, owed_bar, got, got_bar)
}

fn quotas(tenant: &TenantStatus) -> Vec<QuotaRow> {
    let limits = &tenant.quota.limits;
    let stored = tenant.stored.unwrap_or_default();
    let stored = stored.logs_bytes + stored.results_bytes + stored.inputs_bytes;
    let all: [(&'static str, u64, Option<u64>, InWords); 5] = [
        ("CPUs", tenant.used_cpu_millicores, limits.max_cpu_units, cores),
        ("Memory", tenant.used_memory_bytes, limits.max_memory_bytes, size),
        ("Tasks at once", tenant.held_tasks, limits.max_concurrent_tasks, number),
        ("Waiting tasks", tenant.queued_tasks, limits.max_queued_tasks, number),
        ("Stored data", stored, limits.max_storage_bytes, size),
    ];
    let limited = all.into_iter().filter_map(|(name, used, limit, shown)| {
        let limit = limit?;
        let text = format!("{} of {}", shown(used), shown(limit));
        Some(QuotaRow { name, bar: Bar::level(used, limit, format!("{name}: {text}")), text })
    });
    limited.collect()
}

fn usage(row: &UsageRow, currency: Option<&str>) -> Vec<(&'static str, String)> {
    let mut shown = vec![
        ("Succeeded", count(row.completed, "task")),
        ("Failed", count(row.failed, "attempt")),
        ("CPU time", core_hours(row.cpu_ms)),
        ("Memory", format!("{} GiB hours", thousandths(row.memory_mib_s / 36_864 * 10))),
        ("Output", size(row.output_bytes)),
    ];
    if let (Some(cost), Some(currency)) = (row.cost_micros, currency) {
        shown.push(("Cost", format!("{}.{:02} {currency}", number(cost / 1_000_000), cost / 10_000 % 100)));
    }
    shown
}

/// `GET /ui/tenants`.
pub(crate) async fn show(session: Session, Query(query): Query<TenantsQuery>) -> Result<Response, Failure> {
    let chosen = PERIODS.into_iter().find(|(word, ..)| *word == query.over).unwrap_or(PERIODS[0]);
    let user = session.user().await?;
    let sees_shares = user.may(Right::ReadCluster);
    let now_ms = now_ms();
    let fairness = calls::get_fairness().over_ms(chosen.1);
    let report = calls::get_usage().from_ms(now_ms.saturating_sub(chosen.1)).until_ms(now_ms);
    // The page is useful without these reports, of which the cluster computes only a few at once.
    let fairness = async { if sees_shares { session.call(fairness).await.ok() } else { None } };
    let used = async { session.call(report).await.ok() };
    let (list, fairness, used) = tokio::join!(session.call(calls::list_tenants()), fairness, used);
    let list = list?;
    let of_share = fairness.iter().flat_map(|report| &report.tenants);
    let of_share: BTreeMap<&str, &TenantFairness> =
        of_share.map(|found| (found.name.as_str(), found)).collect();
    let largest_ms =
        of_share.values().map(|found| found.owed_cpu_ms.max(found.got_cpu_ms)).max().unwrap_or(0);
    let of_usage = used.iter().flat_map(|report| &report.rows);
    let of_usage: BTreeMap<&str, &UsageRow> = of_usage.map(|row| (row.tenant.as_str(), row)).collect();
    let currency = used.as_ref().and_then(|report| report.currency.as_deref());
    let row = |tenant: &TenantStatus| {
        let (found, used) = (of_share.get(tenant.name.as_str()), of_usage.get(tenant.name.as_str()));
        let running = tenant.running_tasks.unwrap_or(tenant.held_tasks);
        TenantRow {
            name: tenant.name.clone(),
            is_suspended: tenant.suspended,
            owners: tenant.owners.join(", "),
            aliases: tenant.aliases.join(", "),
            chosen_uid: tenant.user.filter(|user| user.chosen).map(|user| user.uid),
            weight: tenant.weight_milli.to_string(),
            now: format!("{} running, {} waiting", number(running), number(tenant.waiting_tasks())),
            shares: found.map(|found| shares(found, largest_ms)),
            quotas: quotas(tenant),
            usage: used.map(|row| usage(row, currency)).unwrap_or_default(),
            rank: (running + tenant.waiting_tasks(), used.map_or(0, |row| row.cpu_ms)),
        }
    };
    let mut rows: Vec<TenantRow> = list.tenants.iter().map(row).collect();
    rows.sort_by(|one, other| other.rank.cmp(&one.rank).then_with(|| one.name.cmp(&other.name)));
    let more = rows.len().saturating_sub(TENANTS_SHOWN);
    rows.truncate(TENANTS_SHOWN);
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the index is from 0 to 1")]
    let percent = |index: f64| (index.clamp(0.0, 1.0) * 100.0).round() as u64;
    let address = |word: &str| format!("/ui/tenants?over={word}");
    let command = if sees_shares {
        grey(&["tenant", "fairness", "--over", chosen.0])
    } else {
        grey(&["tenant", "usage", "--from", chosen.0])
    };
    Ok(page(&TenantsPage {
        chrome: Chrome::new("Tenants", "tenants", user),
        periods: PERIODS.map(|(word, _, name)| (address(word), name, word == chosen.0)).to_vec(),
        rows,
        more,
        fairness: fairness.as_ref().and_then(|report| report.fairness_index).map(percent),
        lacks_reports: used.is_none() || (sees_shares && fairness.is_none()),
        command,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_shown_in_hours() {
        for (cpu_ms, expected) in [
            (0, "0 core hours"),
            (1_500, "1.5 core seconds"),
            (3_600_000, "1 core hours"),
            (5_400_000, "1.5 core hours"),
            (360_000, "0.1 core hours"),
        ] {
            assert_eq!(core_hours(cpu_ms), expected);
        }
    }
}
