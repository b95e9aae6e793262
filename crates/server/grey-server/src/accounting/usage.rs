//! The usage of tenants: CPU time, memory, output, tasks, waiting time and cost.

use std::collections::BTreeMap;

use grey_api::{ErrorCode, Problem, UsageReport, UsageRow, VERIFIES_LABEL};
use grey_proof::{AttemptUsage, Ending, PriceList, StorageDay, UsageSum};

use super::attempts::{ReportedAttempt, ended_attempts};
use super::jobs::{JobFacts, JobFinder};
use super::{Period, damaged, incomplete_before, narrow};
use crate::history::records::{LastBlock, Records};

/// The most rows of a report.
const MAX_ROWS: usize = 10_000;

/// The groups of a usage report within a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grouping {
    Tenant,
    Day,
    /// All labels of the job together.
    Labels,
    /// The value of one label.
    Label(String),
    Submitter,
}

impl Grouping {
    /// The group of an attempt of a job, or of stored content, which belongs to no job.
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
                    .filter(|(key, value)| {
                        !names_task(key, value)
                            && key != grey_request::BUILDS_LABEL
                            && !grey_request::GAPS_LABELS.contains(&key.as_str())
                            && key != grey_api::reruns::RERUN_LABEL
                            && !grey_request::LAYOUT_LABELS.contains(&key.as_str())
                            && !grey_request::COMMIT_LABELS.contains(&key.as_str())
                    })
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
pub struct UsageQuery {
    pub period: Period,
    pub grouping: Grouping,
    /// The only tenant, or all.
    pub tenant: Option<String>,
}

/// The parts of a period's bill that come from the state.
#[derive(Debug, Clone)]
pub struct Tariff {
    /// The price lists that are in force during the period.
    pub prices: Vec<PriceList>,
    pub storage: Vec<StorageDay>,
}

/// The sums of a row.
#[derive(Debug, Default)]
struct Sum {
    usage: UsageSum,
    started: u64,
    waiting_ms: u128,
}

impl Sum {
    fn add(
        &mut self,
        attempt: &ReportedAttempt<'_>,
        job: Option<&JobFacts>,
        is_first: bool,
        prices: &[PriceList],
    ) {
        let (result, usage) = (&attempt.finished.result, attempt.usage);
        if !attempt.is_billed {
            self.usage.cancelled += u64::from(usage.duration_us > 0);
            return;
        }
        if let Some(job) = job.filter(|_| is_first && !attempt.is_cancelled) {
            self.started += 1;
            self.waiting_ms += u128::from(usage.started_at_ms.saturating_sub(job.info.created_at_ms));
        }
        let files = result.files.iter().map(|file| file.content.size_bytes());
        let signed = AttemptUsage {
            ending: Ending::of(
                result.outcome.class(),
                Some(result.outcome.exit_code().into()),
                attempt.is_cancelled,
            ),
            completed_at_ms: usage.completed_at_ms(),
            duration_us: usage.duration_us,
            cpu_time_us: usage.cpu_time_us,
            peak_memory_bytes: usage.peak_memory_bytes,
            // Standard error is not in the signed result.
            output_bytes: files.fold(result.stdout.size_bytes(), u64::saturating_add),
        };
        let reserved = job.map(|job| job.reservation(attempt)).unwrap_or_default();
        self.usage.add_attempt(&signed, &reserved, prices);
    }
}

/// Sums by tenant and group.
#[derive(Default)]
struct Rows(BTreeMap<(String, Option<String>), Sum>);

impl Rows {
    fn of(&mut self, tenant: &str, group: Option<String>) -> Result<&mut Sum, Problem> {
        let key = (tenant.to_owned(), group);
        if self.0.len() >= MAX_ROWS && !self.0.contains_key(&key) {
            let detail = format!("the report has more than {MAX_ROWS} rows");
            let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("by").limit(MAX_ROWS as u64);
            return Err(problem.hint("ask for a shorter period, for one tenant, or for other groups"));
        }
        Ok(self.0.entry(key).or_default())
    }
}

/// Computes the usage of a period. Only for threads that may block.
pub fn usage(
    records: &Records,
    mut jobs: JobFinder,
    query: &UsageQuery,
    Tariff { prices, storage }: Tariff,
) -> Result<UsageReport, Problem> {
    let (mut rows, mut block) = (Rows::default(), LastBlock::default());
    ended_attempts(records, query.period, |attempt| {
        let tenant = &attempt.context.tenant;
        if query.tenant.as_ref().is_some_and(|only| **only != **tenant) {
            return Ok(());
        }
        let job = jobs.job(attempt.context.job)?;
        let group = query.grouping.group(job.as_deref(), attempt.usage.completed_at_ms());
        let is_first = records.is_first_attempt(attempt.task, attempt.finished.epoch, &mut block);
        rows.of(tenant, group)?.add(attempt, job.as_deref(), is_first.map_err(damaged)?, &prices);
        Ok(())
    })?;
    for day in &storage {
        rows.of(&day.tenant, query.grouping.group(None, day.until_ms))?.usage.add_storage(day, &prices);
    }
    let rows = rows.0.into_iter().map(|((tenant, group), sum)| UsageRow {
        group,
        started: sum.started,
        waiting_ms: narrow(sum.waiting_ms),
        ..UsageRow::of(tenant, &sum.usage, &prices)
    });
    Ok(UsageReport {
        from_ms: query.period.from_ms,
        until_ms: query.period.until_ms,
        currency: PriceList::common_currency(&prices).map(str::to_owned),
        incomplete_before_ms: incomplete_before(records, query.period),
        rows: rows.collect(),
        prices: prices.into_iter().map(Into::into).collect(),
    })
}
