//! Records the progress of jobs and the load of the cluster. Followers do it, too, for the case that they lead later.

use std::sync::Weak;
use std::time::Duration;

use grey_node::clock::wall_ms;

use crate::node::Node;
use crate::samples::{load_of, watched_jobs};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Points of progress between two points of the load.
const PROGRESS_PER_LOAD: u64 = 5;

/// Adds points until the node ends.
pub async fn record_over_time(node: Weak<Node>) {
    for turn in 0u64.. {
        grey_node::rest::pause(PROGRESS_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let at_ms = wall_ms();
        let read = node.live.control.read_local(move |replica| {
            let state = replica.state();
            (watched_jobs(state), turn.is_multiple_of(PROGRESS_PER_LOAD).then(|| load_of(state, at_ms)))
        });
        if let Ok((jobs, load)) = read.await {
            node.monitoring.over_time.add(at_ms, &jobs, load);
        }
    }
}
