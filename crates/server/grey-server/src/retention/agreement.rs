//! The leader's proposals about retention: the cluster's first retention times, and the end of the retention of earlier
//! jobs. Servers remove content only once such a proposal is applied.

use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Instant;

use grey_core::{Command, PlanRetention, Retained, SetRetention};
use grey_node::clock::{reading, wall_ms};
use grey_node::config::Retention;
use grey_node::membership::Role;
use tokio::sync::{oneshot, watch};

use super::stop::Stop;
use crate::history::applied_retention::AppliedRetention;
use crate::messages::{Message, ProposalOutcome};

/// Proposes retention times and releases while this server leads.
pub struct Agreement {
    pub control: Sender<Message>,
    pub role: watch::Receiver<Role>,
    pub applied: Arc<AppliedRetention>,
    /// The times in this server's configuration.
    pub configured: Retention,
    /// The times that the user has given at this start of a local cluster. The others only apply to a new cluster.
    pub given: Vec<Retained>,
    /// Whether the log has a warning about different times.
    pub has_told: bool,
}

impl Agreement {
    /// Sets the cluster's retention times if it has none, or else changes those that were given at this start.
    pub(super) fn settle(&mut self) -> Result<(), Stop> {
        let view = self.applied.view();
        if !self.role.borrow().leads {
            return Ok(());
        }
        let configured = self.configured;
        let times =
            |kinds: &[Retained]| kinds.iter().map(|kind| (*kind, configured.time_ms(*kind))).collect();
        let command = match &view.row {
            None => Command::SetRetention(SetRetention { times_ms: times(&Retained::ALL) }),
            Some(row) => {
                let planned = |kind| view.plan.as_ref().and_then(|plan| plan.times_ms.get(kind).copied());
                let is_met = |kind| planned(kind).unwrap_or(row.time_ms(*kind)) == configured.time_ms(*kind);
                if self.given.iter().all(is_met) {
                    self.given.clear();
                    self.tell_difference(Retention::of(row));
                    return Ok(());
                }
                Command::PlanRetention(PlanRetention { times_ms: times(&self.given), wall_ms: wall_ms() })
            }
        };
        let proposed = self.propose(command);
        // Times that the state refuses are not proposed again.
        if !matches!(proposed, Ok(false)) {
            self.given.clear();
        }
        proposed.map(drop)
    }

    fn tell_difference(&mut self, in_force: Retention) {
        // A server without settings of its own contradicts nothing.
        let differs = ![in_force, Retention::default()].contains(&self.configured);
        if !core::mem::replace(&mut self.has_told, true) && differs {
            tracing::warn!(
                "the cluster's retention times differ from this server's configuration and take precedence; \
                 change them with `grey cluster retention`"
            );
        }
    }

    /// Ends the retention of jobs that ended long enough ago.
    pub(super) fn release(&self) -> Result<(), Stop> {
        let view = self.applied.view();
        if !self.role.borrow().leads {
            return Ok(());
        }
        let due = view.row.as_ref().and_then(|row| row.due_release(|age_ms| self.applied.ago(age_ms)));
        let Some(release) = due else { return Ok(()) };
        // The state releases no more than its last reading allows.
        if view.time.is_some() && !self.propose(Command::ConfirmTime(reading()))? {
            return Ok(());
        }
        self.propose(Command::ReleaseStorage(release)).map(drop)
    }

    /// Returns whether the command is applied. If not, the next call proposes it again.
    fn propose(&self, command: Command) -> Result<bool, Stop> {
        let (reply, answer) = oneshot::channel();
        self.control.send(Message::Propose(command, Instant::now(), reply)).map_err(|_| Stop::Ended)?;
        match answer.blocking_recv().map_err(|_| Stop::Ended)? {
            ProposalOutcome::Applied(Err(rejection), _) => Err(Stop::Failed(rejection.to_string())),
            ProposalOutcome::Applied(Ok(_), _) => Ok(true),
            // Another server leads, or the load is too high.
            ProposalOutcome::Refused(_) | ProposalOutcome::Unknown => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use grey_core::RetentionRow;

    use super::*;
    use crate::history::applied_retention::RetentionView;

    #[test]
    fn change_by_operator_stays_in_local_cluster_that_started_with_its_configuration() {
        let configured = Retention::default();
        let mut times_ms: std::collections::BTreeMap<_, _> =
            Retained::ALL.into_iter().map(|kind| (kind, configured.time_ms(kind))).collect();
        let applied = Arc::<AppliedRetention>::default();
        let publish = |times_ms| {
            let row = Some(RetentionRow { times_ms, ..RetentionRow::default() });
            applied.publish(RetentionView { row, ..RetentionView::default() });
        };
        // A proposal would fail, because nobody receives it.
        let (control, _) = std::sync::mpsc::channel();
        let (_role, role) = watch::channel(Role { leads: true, leader: 1 });
        let mut agreement = Agreement {
            control,
            role,
            applied: applied.clone(),
            configured,
            given: Retained::ALL.to_vec(),
            has_told: false,
        };
        publish(times_ms.clone());
        assert!(agreement.settle().is_ok());
        times_ms.insert(Retained::Logs, 5_000);
        publish(times_ms);
        assert!(agreement.settle().is_ok());
    }

    #[test]
    fn release_is_due_after_part_of_retention_time() {
        let times_ms = Retained::ALL.into_iter().map(|retained| (retained, 64_000)).collect();
        let mut row = RetentionRow { times_ms, ..RetentionRow::default() };
        let due = |row: &RetentionRow, now_ms: u64| row.due_release(|age_ms| now_ms - age_ms);
        assert_eq!(due(&row, 65_000), None);
        let release = due(&row, 65_001).unwrap();
        assert_eq!(release.until_ms.values().copied().collect::<Vec<_>>(), [1_001; 4]);
        row.released_until_ms = release.until_ms;
        assert_eq!(due(&row, 66_001), None);
        assert!(due(&row, 66_002).is_some());
    }
}
