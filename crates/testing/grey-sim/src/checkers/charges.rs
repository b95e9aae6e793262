//! Each tenant is charged for the logs and output files that its own attempts stored, until their retention ends or
//! they are deleted. No tenant is charged for another one, and no charge is lost.
//!
//! The checker keeps its own account of each job, from the records of results. A refused result may or may not have
//! been charged, so each account has a lower and an upper limit.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{Effect, HistoryRecord, JobId, ReportRecord, Retained, State, StoredBytes, TenantId};

use super::Checker;
use crate::fact::Fact;

/// The account of a job, in bytes.
#[derive(Debug, Clone, Copy, Default)]
struct Account {
    tenant: TenantId,
    least: u64,
    most: u64,
    /// Content whose retention has ended. The simulated operator releases content ahead of time, so later jobs share
    /// its row, and a deletion after the release ends their charge early.
    released: u64,
    has_ended: bool,
    /// Whether the retention times were set before its end. Otherwise a deletion does not find the charge, which ends
    /// with the retention.
    is_found: bool,
}

#[derive(Default)]
pub struct Charges {
    index: u64,
    /// Whether the retention times were set then.
    has_retention: bool,
    released_ms: u64,
    deleted: BTreeSet<JobId>,
    jobs: BTreeMap<JobId, Account>,
    /// Content that a deletion may have released too much of: its size contains refused results.
    doubtful: BTreeMap<TenantId, u64>,
}

impl Charges {
    fn charge(&mut self, record: &ReportRecord, state: &State) {
        let mut leaf = 0;
        for run in &record.runs {
            let count = run.finished.tasks.count;
            let is_accepted = |leaf: &u32| record.refused.binary_search(leaf).is_err();
            let accepted = (leaf..leaf + count).filter(is_accepted).count() as u64;
            leaf += count;
            let stored = stored_by(run).total();
            let Some(context) = run.context.as_ref().filter(|_| stored > 0) else { continue };
            let Some((tenant, _)) = state.tenant_named(&context.tenant) else { continue };
            let account = self.jobs.entry(context.job).or_insert(Account { tenant, ..Account::default() });
            account.most += stored;
            account.least += stored / u64::from(count.max(1)) * accepted;
        }
    }

    /// Clears the accounts of deleted jobs, and after a release those of all ended ones.
    fn release(&mut self, state: &State, follows: bool) {
        for deleted in state.deleted_content() {
            if !self.deleted.insert(deleted.job) {
                continue;
            }
            let Some(account) = self.jobs.get_mut(&deleted.job) else { continue };
            *self.doubtful.entry(account.tenant).or_default() +=
                account.most - account.least + account.released;
            account.least = 0;
            if follows && account.is_found {
                account.most = 0;
            }
        }
        let released_ms = state.retention().map_or(0, |row| row.released_until_ms(Retained::Logs));
        if released_ms != self.released_ms {
            self.released_ms = released_ms;
            self.doubtful.clear();
            if follows {
                for account in self.jobs.values_mut().filter(|account| account.has_ended) {
                    account.released += std::mem::take(&mut account.most);
                }
            }
            // Otherwise a job may have ended after the release, in the same turn.
            self.jobs.values_mut().filter(|account| account.has_ended).for_each(|account| account.least = 0);
        }
    }

    fn judge(&self, index: u64, state: &State) -> Result<(), String> {
        let mut sums: BTreeMap<TenantId, (u64, u64)> = BTreeMap::new();
        for account in self.jobs.values() {
            let sum = sums.entry(account.tenant).or_default();
            *sum = (sum.0 + account.least, sum.1 + account.most);
        }
        for tenant in state.tenants().keys() {
            let (least, most) = sums.get(tenant).copied().unwrap_or_default();
            let least = least.saturating_sub(self.doubtful.get(tenant).copied().unwrap_or(0));
            let charged = state.stored_by(*tenant).total();
            if !(least..=most).contains(&charged) {
                return Err(format!(
                    "after entry {index}, tenant {tenant} is charged for {charged} bytes and stored {least} to {most}"
                ));
            }
        }
        Ok(())
    }
}

impl Checker for Charges {
    fn promise(&self) -> &'static str {
        "content-is-charged"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        let Fact::Applied { first: true, index, state, applied, .. } = fact else { return Ok(()) };
        let mut has_changed = matches!(applied.answer, Ok(grey_core::Answer::Identity));
        for effect in &applied.effects {
            match effect {
                Effect::History(HistoryRecord::Report(record)) => {
                    self.charge(record, state);
                    has_changed = true;
                }
                Effect::History(HistoryRecord::Job(job, _)) => {
                    if let Some(account) = self.jobs.get_mut(job) {
                        (account.has_ended, account.is_found) = (true, self.has_retention);
                    }
                }
                _ => {}
            }
        }
        if state.applied_index() != *index {
            return Ok(());
        }
        let follows = self.index + 1 == *index && self.has_retention;
        self.index = *index;
        self.has_retention = state.retention().is_some();
        if !has_changed && follows {
            return Ok(());
        }
        self.release(state, follows);
        self.judge(*index, state)
    }
}

/// The content that a run of attempts has stored.
pub fn stored_by(run: &grey_core::ReportedRun) -> StoredBytes {
    let limit_bytes = grey_fixtures::task_spec().output_limit_bytes;
    StoredBytes::of_result(&run.finished.result, limit_bytes).times(run.finished.tasks.count)
}
