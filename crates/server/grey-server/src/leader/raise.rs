//! Raises a cluster from a feature level that is only replayed to the oldest one that is served.
//!
//! Until then the cluster does no work. The leader waits until every server runs its release, saves a copy of the data,
//! and raises the level. Nobody confirms that step and it cannot be undone, so the copy comes first.

use std::sync::Arc;
use std::time::Duration;

use grey_core::OLDEST_SERVED_LEVEL;
use grey_io::backoff::Backoff;
use grey_replica::Replica;

use crate::backup::save_before_raise;
use crate::node::Node;
use crate::raise_obstacle::{Obstacle, is_served};
use crate::threads::raise;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The bounds of the pause after a try, which reads the whole history.
const FIRST_RETRY_PAUSE: Duration = Duration::from_secs(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Runs until the cluster has risen. `understands` is the newest level of this server, by which the others show that they
/// run the same release.
pub async fn raise_to_served(node: Arc<Node>, understands: u16) {
    let mut retries = Backoff::new(FIRST_RETRY_PAUSE, MAX_RETRY_PAUSE);
    while !is_served(&node.live.membership()) {
        let mut pause = CHECK_INTERVAL;
        if !node.live.leads() {
            node.monitoring.raise_obstacle.set(None);
        } else if let Some(in_force) = level_to_raise(&node, understands).await {
            node.monitoring.raise_obstacle.set(save_and_raise(&node, in_force).await.err());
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
    let (in_force, late) = node.live.control.read_linearizable(read).await.ok()?;
    // A cluster that is not founded has level 0.
    if !(1..OLDEST_SERVED_LEVEL).contains(&in_force) {
        return None;
    }
    if late.is_empty() {
        // A failed copy stays the obstacle until another one succeeds.
        if matches!(node.monitoring.raise_obstacle.get(), Some(Obstacle::Servers(_))) {
            node.monitoring.raise_obstacle.set(None);
        }
        return Some(in_force);
    }
    // The leader stores its own version in a moment.
    let others = late.into_iter().filter(|(server, _)| *server != Some(node.live.server));
    let mut names: Vec<String> = others.map(|(_, name)| name).collect();
    names.sort();
    node.monitoring.raise_obstacle.set(if names.is_empty() { None } else { Some(Obstacle::Servers(names)) });
    None
}

async fn save_and_raise(node: &Node, in_force: u16) -> Result<(), Obstacle> {
    let saved =
        save_before_raise(&node.snapshots, &node.data_dir, node.stored.disk.floor_bytes(), in_force).await;
    let copy = saved.map_err(|error| Obstacle::Copy(error.to_string()))?;
    node.monitoring.raise_obstacle.set(None);
    tracing::warn!(
        "the cluster rises from feature level {in_force} to {OLDEST_SERVED_LEVEL}; {} is a backup from before; \
         remove its folder when you will not go back",
        copy.display()
    );
    // It fails only while this server stops. The next leader goes on from the level that is reached.
    drop(raise(&node.live.control.sender, in_force, OLDEST_SERVED_LEVEL).await);
    Ok(())
}
