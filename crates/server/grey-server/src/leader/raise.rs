//! Raises a cluster from a feature level that is only replayed to the oldest one that is served.
//!
//! Until then the cluster does no work. The leader waits until every server runs its release, saves a copy of the data,
//! and raises the level. Nobody confirms that step and it cannot be undone, so the copy comes first.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use grey_api::{ErrorCode, Problem};
use grey_core::OLDEST_SERVED_LEVEL;
use grey_io::backoff::Backoff;
use grey_node::membership::MembershipView;
use grey_replica::{Replica, ReplicaError};

use crate::backup::save_before_raise;
use crate::node::Node;
use crate::threads::raise;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The bounds of the pause after a try, which reads the whole history.
const FIRST_RETRY_PAUSE: Duration = Duration::from_secs(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(30);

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
    fn get(&self) -> Option<Obstacle> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the obstacle, and logs a new one.
    pub fn set(&self, obstacle: Option<Obstacle>) {
        let mut present = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(new) = &obstacle
            && obstacle != *present
        {
            tracing::warn!("the cluster cannot rise to feature level {OLDEST_SERVED_LEVEL} yet; {new}");
        }
        *present = obstacle;
    }
}

/// The answer to requests for work, while the cluster has not risen. Its code is `conflict` if an operator has to act.
pub fn refusal(node: &Node) -> Option<Problem> {
    let membership = node.membership();
    if is_served(&membership) {
        return None;
    }
    let not_raised = ReplicaError::NotRaised { in_force: membership.feature_level };
    let Some(obstacle) = node.raise_obstacle.get() else {
        let detail = format!("{not_raised}; it is saving a copy of its data, and then rises by itself");
        return Some(Problem::new(ErrorCode::Unavailable, detail).retry_after_ms(200));
    };
    let hint = match obstacle {
        Obstacle::Servers(_) => "start this release on them; if a server is gone, run `grey node block NAME`",
        Obstacle::Copy(_) if node.is_local => {
            "make room in the data directory, or repair it; then run `grey down`, and the next command tries again"
        }
        Obstacle::Copy(_) => {
            "make room in the leader's data directory, or repair it; the leader tries again by itself"
        }
    };
    Some(Problem::new(ErrorCode::Conflict, format!("{not_raised}; {obstacle}")).hint(hint))
}

/// Runs until the cluster has risen. `understands` is the newest level of this server, by which the others show that they
/// run the same release.
pub async fn raise_to_served(node: Arc<Node>, understands: u16) {
    let mut retries = Backoff::new(FIRST_RETRY_PAUSE, MAX_RETRY_PAUSE);
    while !is_served(&node.membership()) {
        let mut pause = CHECK_INTERVAL;
        if !node.leads() {
            node.raise_obstacle.set(None);
        } else if let Some(in_force) = level_to_raise(&node, understands).await {
            node.raise_obstacle.set(save_and_raise(&node, in_force).await.err());
            pause = retries.next_wait();
        }
        tokio::time::sleep(pause).await;
    }
}

/// The level in force, if it has to rise and all servers are ready for that.
async fn level_to_raise(node: &Node, understands: u16) -> Option<u16> {
    let read = move |replica: &Replica| {
        let state = replica.state();
        let late = state.servers_below(understands).map(|row| (row.server, row.name.clone()));
        (state.feature_level(), late.collect::<Vec<_>>())
    };
    // The read fails if this server has lost the leadership.
    let (in_force, late) = node.control.read_linearizable(read).await.ok()?;
    // A cluster that is not founded has level 0.
    if !(1..OLDEST_SERVED_LEVEL).contains(&in_force) {
        return None;
    }
    if late.is_empty() {
        // A failed copy stays the obstacle until another one succeeds.
        if matches!(node.raise_obstacle.get(), Some(Obstacle::Servers(_))) {
            node.raise_obstacle.set(None);
        }
        return Some(in_force);
    }
    // The leader stores its own version in a moment.
    let others = late.into_iter().filter(|(server, _)| *server != Some(node.server));
    let mut names: Vec<String> = others.map(|(_, name)| name).collect();
    names.sort();
    node.raise_obstacle.set(if names.is_empty() { None } else { Some(Obstacle::Servers(names)) });
    None
}

async fn save_and_raise(node: &Node, in_force: u16) -> Result<(), Obstacle> {
    let copy = save_before_raise(node, in_force).await.map_err(|error| Obstacle::Copy(error.to_string()))?;
    node.raise_obstacle.set(None);
    tracing::warn!(
        "the cluster rises from feature level {in_force} to {OLDEST_SERVED_LEVEL}; {} is a backup from before; \
         remove its folder when you will not go back",
        copy.display()
    );
    // It fails only while this server stops. The next leader goes on from the level that is reached.
    drop(raise(&node.control.sender, in_force, OLDEST_SERVED_LEVEL).await);
    Ok(())
}
