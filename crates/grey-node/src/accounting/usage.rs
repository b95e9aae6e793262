//! The usage of tenants: processor time, memory, output, tasks, waiting time and cost.

use std::collections::BTreeMap;

use grey_api::{ErrorCode, Problem, UsageReport, UsageRow};
use grey_core::{Outcome, Resources};

use super::attempts::{ReportedAttempt, ended_attempts};
use super::jobs::{JobFacts, JobFinder};
use super::{Period, VERIFIES_LABEL, damaged, incomplete_before, narrow};
use crate::config::Prices;
use crate::history::records::{LastBlock, Records};

/// The most rows of a report.
const MAX_ROWS: usize = 10_000;
const MIB: u128 = 1 << 20;

/// The groups of a usage report within a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Grouping {
    Tenant,
    Day,
    /// All labels of the job together.
    Labels,
    /// The value of one label.
    Label(String),
    Submitter,
}

impl Grouping {
    /// Whether an attempt's group depends on its job.
    fn group(&self, job: Option<&JobFacts>, completed_at_ms: u64) -> Option<String> {
        let info = job.map(|job| &job.info);
        Some(match self {
            Grouping::Tenant => return None,
            Grouping::Day => {
                let time = grey_proof::utc(completed_at_ms).unwrap_or_default();
                time.get(..10).unwrap_or_default().to_owned()
            }
            Grouping::Labels => {
                let labels = info.map_or(&[][..], |info| &info.labels);
                // Each re-execution would make a row of its own.
                let names_task = |key: &str, value: &str| {
                    key == VERIFIES_LABEL && value.parse::<grey_core::TaskId>().is_ok()
                };
                let labels: Vec<String> = labels
                    .iter()
                    .filter(|(key, value)| !names_task(key, value))
                    .map(|(key, value)| format!("{key}={value}"))
                    .collect();
                labels.join(",")
            }
            Grouping::Label(wanted) => {
                let found = info.and_then(|info| info.labels.iter().find(|(key, _)| key == wanted));
                found.map(|(_, value)| value.clone()).unwrap_or_default()
            }
            Grouping::Submitter => info.map(|info| info.submitter.clone()).unwrap_or_default(),
        })
    }
}

/// The parameters of a usage report.
#[derive(Debug, Clone)]
pub(crate) struct UsageQuery {
    pub(crate) period: Period,
    pub(crate) grouping: Grouping,
    /// The only tenant, or all.
    pub(crate) tenant: Option<String>,
}

/// Sums over attempts, in units that lose nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Sum {
    completed: u64,
    failed: u64,
    cancelled: u64,
    cpu_us: u128,
    memory_byte_us: u128,
    reserved_millicore_us: u128,
    reserved_byte_us: u128,
    output_bytes: u128,
    started: u64,
    waiting_ms: u128,
}

impl Sum {
    fn add(&mut self, attempt: &ReportedAttempt<'_>, job: Option<&JobFacts>, is_first: bool) {
        // No proof has its result, so the tenant does not pay for it. One without a duration never started.
        if attempt.is_cancelled {
            self.cancelled += u64::from(attempt.usage.duration_us > 0);
            return;
        }
        let (result, usage) = (&attempt.finished.result, attempt.usage);
        match result.outcome {
            outcome if outcome.is_success() => self.completed += 1,
            Outcome::Cancelled => self.cancelled += 1,
            _ => self.failed += 1,
        }
        if let Some(job) = job.filter(|_| is_first) {
            self.started += 1;
            self.waiting_ms += u128::from(usage.started_at_ms.saturating_sub(job.info.created_at_ms));
        }
        // The cluster caused the failure, so the tenant does not pay for the attempt.
        if result.outcome == Outcome::Infrastructure {
            return;
        }
        let duration_us = u128::from(usage.duration_us);
        self.cpu_us += u128::from(usage.cpu_time_us);
        self.memory_byte_us += u128::from(usage.peak_memory_bytes) * duration_us;
        let Resources { cpu_millicores, memory_bytes, .. } =
            job.map(|job| job.resources(attempt.task)).unwrap_or_default();
        self.reserved_millicore_us += u128::from(cpu_millicores) * duration_us;
        self.reserved_byte_us += u128::from(memory_bytes) * duration_us;
        let files = result.files.iter().map(|file| file.content.size_bytes());
        // Standard error is not in the signed result.
        let output: u64 = files.chain([result.stdout.size_bytes()]).sum();
        self.output_bytes += u128::from(output);
    }

    fn row(&self, tenant: &str, group: Option<String>, prices: Option<&Prices>) -> UsageRow {
        let cost =
            prices.map(|prices| prices.cost_micros(self.cpu_us, self.memory_byte_us, self.output_bytes));
        UsageRow {
            tenant: tenant.to_owned(),
            group,
            completed: self.completed,
            failed: self.failed,
            cancelled: self.cancelled,
            cpu_ms: narrow(self.cpu_us / 1_000),
            memory_mib_s: narrow(self.memory_byte_us / MIB / 1_000_000),
            reserved_cpu_ms: narrow(self.reserved_millicore_us / 1_000_000),
            reserved_memory_mib_s: narrow(self.reserved_byte_us / MIB / 1_000_000),
            output_bytes: narrow(self.output_bytes),
            started: self.started,
            waiting_ms: narrow(self.waiting_ms),
            cost_micros: cost,
        }
    }
}

/// Computes the usage of a period. Only for threads that may block.
pub(crate) fn usage(
    records: &Records,
    mut jobs: JobFinder,
    query: &UsageQuery,
    prices: Option<&Prices>,
) -> Result<UsageReport, Problem> {
    let mut sums: BTreeMap<(String, Option<String>), Sum> = BTreeMap::new();
    let mut block = LastBlock::default();
    ended_attempts(records, query.period, |attempt| {
        let tenant = &attempt.context.tenant;
        if query.tenant.as_ref().is_some_and(|only| **only != **tenant) {
            return Ok(());
        }
        let job = jobs.job(attempt.context.job)?;
        let group = query.grouping.group(job.as_deref(), attempt.usage.completed_at_ms());
        let key = (tenant.as_ref().to_owned(), group);
        if sums.len() >= MAX_ROWS && !sums.contains_key(&key) {
            let detail = format!("the report has more than {MAX_ROWS} rows");
            let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("by").limit(MAX_ROWS as u64);
            return Err(problem.hint("ask for a shorter period, for one tenant, or for other groups"));
        }
        let is_first = records.is_first_attempt(attempt.task, attempt.finished.epoch, &mut block);
        sums.entry(key).or_default().add(attempt, job.as_deref(), is_first.map_err(damaged)?);
        Ok(())
    })?;
    let rows = sums.into_iter().map(|((tenant, group), sum)| sum.row(&tenant, group, prices));
    Ok(UsageReport {
        from_ms: query.period.from_ms,
        until_ms: query.period.until_ms,
        currency: prices.map(|prices| prices.currency.clone()),
        incomplete_before_ms: incomplete_before(records, query.period),
        rows: rows.collect(),
    })
}
