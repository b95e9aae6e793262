//! Cluster time, which advances with every entry.

use crate::jobs::Phase;
use crate::model::limits;
use crate::state::{Deadline, Stop, Transaction};
use crate::workers::HealthEvent;

impl Transaction<'_> {
    /// Advances cluster time by a bounded step, never backwards, and handles the deadlines that are due.
    pub(crate) fn pass_time(&mut self, proposed_ms: u64) -> Result<(), Stop> {
        self.entry_time_ms = proposed_ms;
        let last_ms = self.rows.meta.time_ms;
        let step_ms = if self.old_rules().lags_after_quiet_period() {
            limits::TIME_STEP_MS
        } else {
            limits::QUIET_PERIOD_MS
        };
        let now_ms = proposed_ms.clamp(last_ms, last_ms.saturating_add(step_ms));
        self.rows.meta.time_ms = now_ms;
        self.close_service_gaps(last_ms);
        self.fade_service(last_ms);
        let due: Vec<Deadline> = self
            .rows
            .base
            .deadlines
            .iter()
            .take_while(|(due_ms, _)| *due_ms <= now_ms)
            .take(limits::EXPIRIES_PER_ENTRY)
            .map(|(_, deadline)| deadline.clone())
            .collect();
        for deadline in due {
            match deadline {
                Deadline::Backoff(task) => {
                    let live =
                        self.rows.live.get_mut(&task).ok_or(Stop::Bug("a back-off without its task"))?;
                    live.phase = Phase::Ready;
                    self.drop_claim(task);
                }
                Deadline::Overdue(task) => self.overdue(task)?,
                Deadline::Breaker(worker) => self.breakers_due(worker)?,
                Deadline::Quarantine(worker) => self.judge(worker, HealthEvent::TimeAdvanced)?,
                Deadline::Key(key) => {
                    let tenant =
                        self.rows.tenants.get_mut(&key.0).ok_or(Stop::Bug("a key without its tenant"))?;
                    tenant.keys =
                        tenant.keys.checked_sub(1).ok_or(Stop::Bug("a tenant's keys fell below zero"))?;
                    self.rows.keys.remove(&key);
                }
            }
        }
        self.settle_dependents()
    }

    /// The time from which a new deadline counts. If cluster time lags after a quiet period, a deadline that
    /// counted from it would be over once it has caught up.
    pub(crate) fn deadline_base_ms(&self) -> u64 {
        let now_ms = self.rows.meta.time_ms;
        if self.old_rules().counts_from_lagging_time() { now_ms } else { now_ms.max(self.entry_time_ms) }
    }
}
