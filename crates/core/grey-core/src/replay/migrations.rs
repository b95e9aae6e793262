//! The changes of stored rows that come with the levels that are only replayed.

use crate::quotas::SetQuotaCaps;
use crate::state::{Stop, Transaction};

impl Transaction<'_> {
    /// Converts the rows for a level that has just come into force.
    pub(crate) fn migrate_to(&mut self, level: u16) -> Result<(), Stop> {
        // A cluster that has had jobs may have tasks that rely on more than they reserve, so its operator decides.
        if level == 35 && self.rows.meta.jobs_submitted == 0 {
            self.set_quota_caps(SetQuotaCaps { is_on: true })?;
        }
        if level == 36 {
            self.mark_untracked_work();
            self.move_verdicts_to_log()?;
        }
        Ok(())
    }
}
