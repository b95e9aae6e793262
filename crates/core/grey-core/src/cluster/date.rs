//! The confirmed time in the state, and the repairs after a date has turned out to be wrong.

use std::collections::BTreeMap;

use grey_proof::utc;
use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::content::Retained;
use crate::model::{
    Answer, CLUSTER, ConfirmTime, ConfirmedTime, MAX_CLOCK_SKEW_MS, Rejection, TaskId, Uptime,
};
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};

/// An operator vouches for the leader's clock, whichever way it has moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptTime {
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    pub uptime: Uptime,
}

impl Audited for AcceptTime {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("cluster.clock").with("accepted", utc(self.wall_ms).unwrap_or_default())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DateRow {
    time: ConfirmedTime,
    revoked: Option<RevokedRelease>,
}

/// Releases that were taken back because they reached into the future. Servers may have removed their data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RevokedRelease {
    until_ms: BTreeMap<Retained, u64>,
    /// Later tasks did not exist yet.
    last_task: u64,
}

impl State {
    /// The time as of the last reading of the leader's clocks. `None` before the first one.
    pub(crate) fn read_time(&self) -> Option<&ConfirmedTime> {
        self.date.get(&CLUSTER).map(|row| &row.time)
    }

    /// The time that the next reading advances. `None` below level 36.
    pub fn confirmed_time(&self) -> Option<ConfirmedTime> {
        let of_last_release = || {
            let row = self.retention()?;
            row.released_until_ms
                .iter()
                .map(|(kind, until_ms)| until_ms.saturating_add(row.time_ms(*kind)))
                .min()
        };
        let unread = || ConfirmedTime::unread(of_last_release().unwrap_or(self.meta.founded_at_ms));
        (!self.old_rules().lacks_confirmed_time()).then(|| self.read_time().cloned().unwrap_or_else(unread))
    }

    /// Whether a release was ever taken back.
    pub fn has_revoked_release(&self) -> bool {
        self.date.get(&CLUSTER).is_some_and(|row| row.revoked.is_some())
    }

    /// The data of a task may be gone if its job ended at or before this time.
    pub(crate) fn ever_released_ms(&self, retained: Retained, task: TaskId) -> u64 {
        let revoked = self.date.get(&CLUSTER).and_then(|row| row.revoked.as_ref());
        let revoked_ms =
            revoked.filter(|row| task.0 <= row.last_task).and_then(|row| row.until_ms.get(&retained));
        self.retention()
            .map_or(0, |row| row.released_until_ms(retained))
            .max(revoked_ms.copied().unwrap_or(0))
    }
}

impl Transaction<'_> {
    /// The time as of the last reading, also if this entry has it.
    pub(crate) fn read_time(&self) -> Option<&ConfirmedTime> {
        self.rows.date.get(&CLUSTER).map(|row| &row.time)
    }

    pub(crate) fn confirm_time(&mut self, reading: ConfirmTime) -> Result<Answer, Stop> {
        let before = self.rows.base.confirmed_time().ok_or(Stop::Bug("a reading below its feature level"))?;
        self.set_time(before.after(&reading))
    }

    pub(crate) fn accept_time(&mut self, body: AcceptTime) -> Result<Answer, Stop> {
        self.set_time(ConfirmedTime::exactly(body.wall_ms, body.uptime))
    }

    fn set_time(&mut self, time: ConfirmedTime) -> Result<Answer, Stop> {
        utc(time.date_ms()).ok_or(Rejection::Malformed)?;
        let future_ms = time.date_ms().saturating_add(MAX_CLOCK_SKEW_MS);
        if self.rows.meta.wall_ms > future_ms {
            self.rows.meta.wall_ms = time.date_ms();
        }
        if self.read_time().is_none_or(|before| before.date_ms() > future_ms) {
            self.retry_webhooks_tried_after(future_ms);
        }
        let mut row =
            DateRow { time, revoked: self.rows.date.get(&CLUSTER).and_then(|row| row.revoked.clone()) };
        self.revoke_future_release(&mut row);
        self.rows.date.insert(CLUSTER, row);
        Ok(Answer::Identity)
    }

    /// Keeps all releases before the date. No job ends before the date, so no release covers a job that ends after it.
    fn revoke_future_release(&mut self, row: &mut DateRow) {
        let Some(mut retention) = self.retention().cloned() else { return };
        if retention.released_until_ms.values().all(|until_ms| *until_ms < row.time.date_ms()) {
            return;
        }
        let revoked = row.revoked.get_or_insert_default();
        revoked.last_task = self.rows.meta.tasks_submitted;
        for (retained, until_ms) in retention.released_until_ms.clone() {
            let highest_ms = revoked.until_ms.entry(retained).or_default();
            *highest_ms = until_ms.max(*highest_ms);
            let due_ms = row.time.ago(retention.time_ms(retained));
            retention.released_until_ms.insert(retained, until_ms.min(due_ms));
        }
        self.rows.cluster.insert(ClusterKey::Retention, ClusterRow::Retention(retention));
    }
}
