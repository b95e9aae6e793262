//! The reason why a cluster at a level that is only replayed has not risen yet.

use grey_api::{ErrorCode, Problem};
use grey_core::OLDEST_SERVED_LEVEL;
use grey_node::membership::MembershipView;
use grey_replica::ReplicaError;
use parking_lot::Mutex;

/// Whether the cluster may do work, as far as this server knows.
pub fn is_served(membership: &MembershipView) -> bool {
    membership.feature_level >= OLDEST_SERVED_LEVEL
}

/// Something that holds up the raise until an operator acts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The names of the servers.
    #[error("it waits for servers that are off or run an earlier release: {}", .0.join(", "))]
    Servers(Vec<String>),
    /// The reason why the copy has failed.
    #[error("it cannot save a copy of its data first: {0}")]
    Copy(String),
}

/// The present obstacle, if there is one.
#[derive(Debug, Default)]
pub struct RaiseObstacle(Mutex<Option<Obstacle>>);

impl RaiseObstacle {
    pub(crate) fn get(&self) -> Option<Obstacle> {
        self.0.lock().clone()
    }

    /// The answer to requests for work, while the cluster has not risen. Its code is `conflict` if an operator has to act.
    pub fn refusal(&self, membership: &MembershipView, is_local: bool) -> Option<Problem> {
        if is_served(membership) {
            return None;
        }
        let not_raised = ReplicaError::NotRaised { in_force: membership.feature_level };
        let Some(obstacle) = self.get() else {
            let detail = format!("{not_raised}; it is saving a copy of its data, and then rises by itself");
            return Some(Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(200));
        };
        let hint = match obstacle {
            Obstacle::Servers(_) => {
                "start this release on them; if a server is gone, run `grey node block NAME`"
            }
            Obstacle::Copy(_) if is_local => {
                "make room in the data directory, or repair it; then run `grey down`, and the next command tries again"
            }
            Obstacle::Copy(_) => {
                "make room in the leader's data directory, or repair it; the leader tries again by itself"
            }
        };
        Some(Problem::new(ErrorCode::Conflict, format!("{not_raised}; {obstacle}")).hint(hint))
    }

    /// Replaces the obstacle, and logs a new one.
    pub fn set(&self, obstacle: Option<Obstacle>) {
        let mut present = self.0.lock();
        if let Some(new) = &obstacle
            && obstacle != *present
        {
            tracing::warn!("the cluster cannot rise to feature level {OLDEST_SERVED_LEVEL} yet; {new}");
        }
        *present = obstacle;
    }
}
