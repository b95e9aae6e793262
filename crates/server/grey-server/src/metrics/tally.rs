//! Counters of the cluster's work, which the control thread updates while its server leads.

use std::collections::BTreeMap;

use grey_core::{Counts, TenantId};

use super::task_times::TaskTimes;

/// The counters of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TenantTally {
    /// Submissions that became jobs.
    pub(crate) submissions: u64,
    /// Their tasks.
    pub tasks: u64,
    /// Its attempts that were preempted.
    pub preempted: u64,
    /// Their run time that no checkpoint covers, in milliseconds.
    pub(crate) lost_ms: u64,
    /// Attempts that were preempted for its tasks.
    pub(crate) victims: u64,
}

/// Plain numbers of one thread. Only a leader counts, so that the sum over all servers is the cluster's.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// The last entry that was committed when the server started. Entries up to it were counted before the start.
    counted_through: u64,
    /// Attempts that ended, by the class of their outcome: as many keys as there are classes.
    attempts: BTreeMap<&'static str, u64>,
    tasks_completed: u64,
    tasks_failed: u64,
    tasks_cancelled: u64,
    tenants: BTreeMap<TenantId, TenantTally>,
    /// How long tasks wait and run.
    pub times: TaskTimes,
}

impl Tally {
    /// An empty tally that skips entries up to `counted_through`.
    pub fn after(counted_through: u64) -> Tally {
        Tally { counted_through, ..Tally::default() }
    }

    /// Whether an entry is to be counted here.
    pub(crate) fn is_due(&self, index: u64, leads: bool) -> bool {
        leads && index > self.counted_through
    }

    /// Counts an attempt that has ended.
    pub(crate) fn attempt_ended(&mut self, outcome: &'static str) {
        *self.attempts.entry(outcome).or_default() += 1;
    }

    /// Counts the tasks of a job that has ended.
    pub(crate) fn job_ended(&mut self, counts: &Counts) {
        self.tasks_completed += counts.completed;
        self.tasks_failed += counts.failed;
        self.tasks_cancelled += counts.cancelled;
    }

    /// Counts a submission that has become a job.
    pub(crate) fn submitted(&mut self, tenant: TenantId, tasks: u64) {
        let submitted = self.tenants.entry(tenant).or_default();
        submitted.submissions += 1;
        submitted.tasks += tasks;
    }

    /// Counts an attempt of the first tenant that was preempted for the second one.
    pub(crate) fn preempted(&mut self, (victim, by): (TenantId, TenantId), lost_ms: u64) {
        self.tenants.entry(by).or_default().victims += 1;
        let victim = self.tenants.entry(victim).or_default();
        victim.preempted += 1;
        victim.lost_ms = victim.lost_ms.saturating_add(lost_ms);
    }

    /// Attempts that ended with an outcome of a class.
    pub(crate) fn attempts(&self, outcome: &str) -> u64 {
        self.attempts.get(outcome).copied().unwrap_or_default()
    }

    /// Tasks of jobs that ended, by the state that they ended in.
    pub(crate) fn tasks_ended(&self) -> [(&'static str, u64); 3] {
        [
            ("completed", self.tasks_completed),
            ("failed", self.tasks_failed),
            ("cancelled", self.tasks_cancelled),
        ]
    }

    /// The counters of a tenant.
    pub fn of(&self, tenant: TenantId) -> TenantTally {
        self.tenants.get(&tenant).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tally_counts_new_entries_only_and_only_on_leader() {
        let tally = Tally::after(10);
        for (index, leads, due) in [(10, true, false), (11, true, true), (11, false, false)] {
            assert_eq!(tally.is_due(index, leads), due, "entry {index}, leads: {leads}");
        }
    }

    #[test]
    fn submissions_are_counted_for_their_tenant() {
        let mut tally = Tally::default();
        tally.submitted(TenantId(2), 5);
        tally.submitted(TenantId(2), 1);
        assert_eq!(tally.of(TenantId(2)), TenantTally { submissions: 2, tasks: 6, ..TenantTally::default() });
        assert_eq!(tally.of(TenantId(3)), TenantTally::default());
    }
}
