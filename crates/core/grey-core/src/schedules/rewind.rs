//! Schedules that a clock has advanced while it was ahead. They would be silent until that date.

use serde::{Deserialize, Serialize};

use super::rows::{Schedule, ScheduleProgress};
use crate::model::{Answer, Rejection, TenantId};
use crate::state::{State, Stop, Transaction};

/// A clock that is set back by less than this repeats no run.
const MIN_REWIND_MS: u64 = 3_600_000;

/// Moves the next due time of such a schedule back. The leader proposes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewindSchedule {
    pub tenant: TenantId,
    pub name: String,
    /// The due time that the schedule has.
    pub expected_ms: u64,
    pub next_ms: u64,
}

impl State {
    /// Whether the next due time of a schedule was chosen at a date that has not come yet.
    pub fn is_ahead_of_date(&self, schedule: &Schedule, progress: &ScheduleProgress) -> bool {
        let chosen_ms =
            progress.runs.last().map_or(0, |run| run.wall_ms).max(schedule.definition.changed_wall_ms);
        let earlier_ms = chosen_ms.min(progress.next_due_ms);
        self.read_time().is_some_and(|time| earlier_ms > time.date_ms().saturating_add(MIN_REWIND_MS))
    }
}

impl Transaction<'_> {
    pub(crate) fn rewind_schedule(&mut self, body: RewindSchedule) -> Result<Answer, Stop> {
        let RewindSchedule { tenant, name, expected_ms, next_ms } = body;
        let base = self.rows.base;
        let Some((schedule, progress)) = base.schedule(tenant, &name) else {
            return Err(Rejection::UnknownSchedule(name).into());
        };
        let date_ms = self.read_time().map_or(0, |time| time.date_ms());
        let moves_back = progress.next_due_ms == expected_ms && date_ms < next_ms && next_ms < expected_ms;
        if !moves_back || !base.is_ahead_of_date(schedule, progress) {
            return Err(Rejection::NotDue(name).into());
        }
        let last_due_ms = progress.last_due_ms.min(date_ms);
        let progress = ScheduleProgress {
            next_due_ms: next_ms,
            last_due_ms,
            delayed_by: String::new(),
            ..progress.clone()
        };
        self.rows.schedule_progress.insert((tenant, name), progress);
        Ok(Answer::Done)
    }
}
