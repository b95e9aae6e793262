//! `grey tenant usage` and `grey tenant fairness`: reports on what tenants used, were owed and got.

use std::collections::BTreeSet;
use std::path::PathBuf;

use grey_api::figures::{fairness_index, gib_hours, hours, money, percent};
use grey_api::{Call, Client, FairnessReport, TenantFairness, UsageReport, UsageRow, calls, queries};
use grey_client::clock::{minute, time_ms};
use grey_client::error::Error;
use grey_client::results::usage_files::{UsageFile, save_bill, save_proofs};
use grey_client::{NoticeKind, Reporter, harmless, units};
use grey_proof::utc_ms;

use crate::cli::output::{Output, csv_cell, table};

pub const USAGE_EXAMPLES: &str = "\
Examples:
  grey tenant usage --month 2026-11                       a bill for each tenant
  grey tenant usage --tenant team-a --by day --from 7d
  grey tenant usage --by label:project --csv > usage.csv
  grey tenant usage --month 2026-11 --tenant team-a --bill bill.jsonl
  grey verify --root root.json bill.jsonl                 anywhere: the same sums and cost

An attempt counts in the period in which it finished. CPU time and peak memory are the figures that workers sign. Only
an attempt that failed because of the cluster costs nothing.";

pub const FAIRNESS_HELP: &str = "\
A tenant's fair share is its weight divided by the total weight of all active tenants. It is owed that share, or less if
its tasks ask for less, in which case the rest is owed to the others. The index is 1 if every tenant got the same
fraction of what it was owed. Members of a tenant see only their own row.";

/// Arguments of `grey tenant usage`.
#[derive(clap::Args)]
pub struct UsageArguments {
    /// Start of the period: a date, a time in UTC, or a duration before now [default: 30 days before its end]
    #[arg(long, value_parser = time_ms, value_name = "TIME", help_heading = "Selection")]
    from: Option<u64>,
    /// End of the period, exclusive [default: now]
    #[arg(long, value_parser = time_ms, value_name = "TIME", help_heading = "Selection")]
    to: Option<u64>,
    /// A whole month in UTC, such as 2026-11
    #[arg(long, value_parser = month, value_name = "MONTH", conflicts_with_all = ["from", "to"], help_heading = "Selection")]
    month: Option<(u64, u64)>,
    /// Only this tenant
    #[arg(long, short, value_name = "NAME", help_heading = "Selection")]
    tenant: Option<String>,
    /// Group the rows by day, submitter, label (all labels of a job) or label:NAME
    #[arg(long, value_name = "GROUP", help_heading = "Report")]
    by: Option<String>,
    /// Write comma-separated values, for spreadsheets
    #[arg(long, help_heading = "Report")]
    csv: bool,
    /// Also write a bill for `grey verify`: the prices, and the signed usage of each attempt
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    bill: Option<PathBuf>,
    /// Also write the whole proof of each result to a file, one per line
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    proofs: Option<PathBuf>,
}

/// Arguments of `grey tenant fairness`.
#[derive(clap::Args)]
pub struct FairnessArguments {
    /// How far to look back
    #[arg(long, value_parser = units::duration_ms, default_value = "1h", value_name = "TIME")]
    over: u64,
}

/// The begin of a month and of the next one, in milliseconds since 1970.
fn month(text: &str) -> Result<(u64, u64), String> {
    let wrong = || format!("`{}` is not a month; write 2026-11", harmless(text));
    let (year, month) = text.trim().split_once('-').ok_or_else(wrong)?;
    let year: u32 = year.parse().ok().filter(|year| (1970..9999).contains(year)).ok_or_else(wrong)?;
    let month: u32 = month.parse().ok().filter(|month| (1..=12).contains(month)).ok_or_else(wrong)?;
    let begin = |year: u32, month: u32| utc_ms(&format!("{year:04}-{month:02}-01T00:00:00.000Z"));
    let next = if month == 12 { begin(year + 1, 1) } else { begin(year, month + 1) };
    begin(year, month).zip(next).ok_or_else(wrong)
}

impl UsageArguments {
    /// Limits the request for a file to exactly the tenant and the period of a report.
    fn about(&self, file: UsageFile, report: &UsageReport) -> UsageFile {
        file.from_ms(report.from_ms).until_ms(report.until_ms).tenant(self.tenant.as_deref())
    }

    fn report(&self) -> Call<UsageReport, queries::Usage> {
        let (from_ms, until_ms) = match self.month {
            Some((from_ms, until_ms)) => (Some(from_ms), Some(until_ms)),
            None => (self.from, self.to),
        };
        calls::get_usage()
            .from_ms(from_ms)
            .until_ms(until_ms)
            .tenant(self.tenant.as_deref())
            .by(self.by.as_deref())
    }
}

fn mean_wait(row: &UsageRow) -> String {
    row.waiting_ms
        .saturating_mul(1_000)
        .checked_div(row.started)
        .map_or_else(|| "-".to_owned(), units::shown_time)
}

fn total(rows: &[UsageRow]) -> UsageRow {
    let mut total = UsageRow { tenant: "total".to_owned(), ..UsageRow::default() };
    for row in rows {
        let sums = [
            (&mut total.completed, row.completed),
            (&mut total.failed, row.failed),
            (&mut total.cancelled, row.cancelled),
            (&mut total.cpu_ms, row.cpu_ms),
            (&mut total.memory_mib_s, row.memory_mib_s),
            (&mut total.output_bytes, row.output_bytes),
            (&mut total.stored_mib_s, row.stored_mib_s),
            (&mut total.started, row.started),
            (&mut total.waiting_ms, row.waiting_ms),
        ];
        sums.into_iter().for_each(|(sum, part)| *sum = sum.saturating_add(part));
        for (kind, time_ms) in &row.device_ms {
            let sum = total.device_ms.entry(kind.clone()).or_default();
            *sum = sum.saturating_add(*time_ms);
        }
        if let Some(cost) = row.cost_micros {
            total.cost_micros = Some(total.cost_micros.unwrap_or_default().saturating_add(cost));
        }
    }
    total
}

/// The kinds of devices in a report.
fn device_kinds(report: &UsageReport) -> BTreeSet<&str> {
    report.rows.iter().flat_map(|row| row.device_ms.keys()).map(String::as_str).collect()
}

/// The report as a table. It has columns for cancelled attempts, devices and storage only if there are any.
pub fn shown(report: &UsageReport, by: Option<&str>) -> String {
    let mut header = vec!["TENANT".to_owned()];
    header.extend(by.map(|by| harmless(by.strip_prefix("label:").unwrap_or(by)).to_uppercase()));
    let has = |field: fn(&UsageRow) -> u64| report.rows.iter().any(|row| field(row) > 0);
    let (has_cancelled, has_storage) = (has(|row| row.cancelled), has(|row| row.stored_mib_s));
    let kinds = device_kinds(report);
    header.extend(["COMPLETED", "FAILED"].map(str::to_owned));
    header.extend(has_cancelled.then(|| "CANCELLED".to_owned()));
    header.extend(["CPU HOURS", "GIB HOURS"].map(str::to_owned));
    header.extend(kinds.iter().map(|kind| format!("{} HOURS", harmless(kind).to_uppercase())));
    header.extend(has_storage.then(|| "STORED GIB HOURS".to_owned()));
    header.extend(["OUTPUT", "MEAN WAIT"].map(str::to_owned));
    header.extend(report.currency.as_ref().map(|currency| format!("COST {currency}")));
    let row = |row: &UsageRow| {
        let mut cells = vec![harmless(&row.tenant)];
        if by.is_some() {
            let group = row.group.as_deref().filter(|group| !group.is_empty());
            cells.push(group.map_or_else(|| "-".to_owned(), harmless));
        }
        cells.extend([row.completed.to_string(), row.failed.to_string()]);
        cells.extend(has_cancelled.then(|| row.cancelled.to_string()));
        cells.extend([hours(row.cpu_ms), gib_hours(row.memory_mib_s)]);
        cells.extend(kinds.iter().map(|kind| hours(row.device_ms.get(*kind).copied().unwrap_or(0))));
        cells.extend(has_storage.then(|| gib_hours(row.stored_mib_s)));
        cells.extend([units::shown_size(row.output_bytes), mean_wait(row)]);
        cells.extend(row.cost_micros.map(money));
        cells
    };
    let total = (report.rows.len() > 1).then(|| total(&report.rows));
    let rows: Vec<Vec<String>> = report.rows.iter().chain(&total).map(row).collect();
    table(&header.iter().map(String::as_str).collect::<Vec<_>>(), &rows)
}

fn csv(report: &UsageReport) -> String {
    let mut lines = "tenant,group,completed,failed,cancelled,cpu_ms,memory_mib_s,reserved_cpu_ms,\
                     reserved_memory_mib_s,output_bytes,started,waiting_ms,cost,currency,stored_mib_s"
        .to_owned();
    let kinds = device_kinds(report);
    lines.extend(kinds.iter().map(|kind| format!(",{}", csv_cell(&format!("device_ms.{kind}")))));
    lines.push_str("\r\n");
    for row in &report.rows {
        let numbers = [
            row.completed,
            row.failed,
            row.cancelled,
            row.cpu_ms,
            row.memory_mib_s,
            row.reserved_cpu_ms,
            row.reserved_memory_mib_s,
            row.output_bytes,
            row.started,
            row.waiting_ms,
        ];
        let cost = row.cost_micros.map(|micros| format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000));
        let texts = [csv_cell(&row.tenant), csv_cell(row.group.as_deref().unwrap_or_default())];
        let cells = texts
            .into_iter()
            .chain(numbers.map(|number| number.to_string()))
            .chain([cost.unwrap_or_default(), report.currency.clone().unwrap_or_default()])
            .chain([row.stored_mib_s.to_string()])
            .chain(kinds.iter().map(|kind| row.device_ms.get(*kind).copied().unwrap_or(0).to_string()));
        lines.push_str(&cells.collect::<Vec<_>>().join(","));
        lines.push_str("\r\n");
    }
    lines
}

fn warn_if_incomplete(before_ms: Option<u64>, output: &Output) {
    if let Some(before) = before_ms.map(minute) {
        output.notify(
            NoticeKind::DataLost,
            &format!("usage before {before} UTC may be missing: its records have expired (--retain-history)"),
        );
    }
}

/// Runs `grey tenant usage`.
pub async fn usage(client: &Client, arguments: &UsageArguments, output: &Output) -> Result<u8, Error> {
    let report = client.call(arguments.report()).await?;
    output.note(&match minute(report.from_ms) {
        from if report.from_ms > grey_client::clock::wall_ms() => {
            format!("the period begins in the future, at {from} UTC")
        }
        from => format!("from {from} to {} UTC", minute(report.until_ms)),
    });
    warn_if_incomplete(report.incomplete_before_ms, output);
    if let Some(file) = &arguments.proofs {
        save_proofs(client, arguments.about(calls::get_usage_proofs(), &report), file, output).await?;
        if report.rows.iter().any(|row| row.cancelled > 0) {
            output.note("cancelled attempts have no proof of a result; --bill also has their usage");
        }
    }
    if let Some(file) = &arguments.bill {
        save_bill(client, arguments.about(calls::get_bill(), &report), file, output).await?;
    }
    if report.currency.is_none() && !report.prices.is_empty() {
        output.notify(NoticeKind::SettingIgnored, "the currency changes within the period, so there are no costs; `grey cluster prices` has the date");
    }
    if arguments.csv {
        output.bytes(csv(&report).as_bytes())?;
    } else {
        output.result(&report, || shown(&report, arguments.by.as_deref().filter(|by| *by != "tenant")))?;
    }
    Ok(0)
}

fn fair(report: &FairnessReport) -> String {
    let row = |tenant: &TenantFairness| {
        vec![
            harmless(&tenant.name),
            tenant.weight_milli.to_string(),
            format!("{}m", tenant.share_cpu_millicores),
            units::shown_size(tenant.share_memory_bytes),
            hours(tenant.owed_cpu_ms),
            hours(tenant.got_cpu_ms),
            percent(tenant.got_cpu_ms, tenant.owed_cpu_ms),
            gib_hours(tenant.owed_memory_mib_s),
            gib_hours(tenant.got_memory_mib_s),
        ]
    };
    let rows: Vec<Vec<String>> = report.tenants.iter().map(row).collect();
    let header =
        ["TENANT", "WEIGHT", "SHARE", "MEMORY", "OWED CPU h", "GOT CPU h", "", "OWED GiB h", "GOT GiB h"];
    let index = match report.fairness_index {
        Some(index) => fairness_index(index),
        // The report for the token of a tenant has no index.
        None if report.tenants.iter().any(|tenant| tenant.got_cpu_ms > 0) => return table(&header, &rows),
        None if report.tenants.iter().any(|tenant| tenant.owed_cpu_ms > 0) => {
            "no tenant got any of what it was owed; `grey task explain TASK` says why a task waits".to_owned()
        }
        None => {
            "no share was owed: tenants had no work in this period, or no worker takes tasks now".to_owned()
        }
    };
    format!("{}\n{index}\n", table(&header, &rows))
}

/// Runs `grey tenant fairness`.
pub async fn fairness(client: &Client, arguments: &FairnessArguments, output: &Output) -> Result<u8, Error> {
    let report = client.call(calls::get_fairness().over_ms(arguments.over)).await?;
    warn_if_incomplete(report.incomplete_before_ms, output);
    output.result(&report, || fair(&report))?;
    output.note(
        "the owed amounts assume the present workers and weights, and ignore quotas, devices and constraints",
    );
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn month_begins_at_its_first_day_and_ends_at_the_next_ones() {
        assert_eq!(month("2025-12"), Ok((1_764_547_200_000, 1_767_225_600_000)));
        assert_eq!(month("2024-02").map(|(from, to)| (to - from) / 86_400_000), Ok(29));
        for wrong in ["2025-13", "2025", "12-2025", "december", ""] {
            assert!(month(wrong).unwrap_err().contains("2026-11"), "{wrong}");
        }
    }

    #[test]
    fn csv_keeps_text_of_users_as_text() {
        assert_eq!(csv_cell("a,\"b\""), "\"a,\"\"b\"\"\"");
        assert_eq!(csv_cell("=1+1"), "'=1+1");
        assert_eq!(csv_cell(" =1+1"), "' =1+1");
        assert_eq!(csv_cell("plain"), "plain");
    }
}
