//! Cancels the tasks whose `grey run` gave up while the cluster was down. Their users will run the commands again.

use std::path::Path;

use grey_api::ABANDONED_FILE;
use grey_core::{Cancel, Command, Target, TaskId};
use grey_node::clock::wall_ms;
use grey_server::node::Node;
use grey_server::views;

pub(super) async fn cancel(node: &Node, data_dir: &Path) {
    let path = data_dir.join(ABANDONED_FILE);
    let Ok(text) = std::fs::read_to_string(&path) else { return };
    for task in text.lines().filter_map(|line| line.parse::<TaskId>().ok()) {
        // The task may have expired.
        let Ok(facts) = views::facts(&node.stored, task).await else { continue };
        let cancel = Cancel { tenant: facts.info.tenant, target: Target::Task(task), wall_ms: wall_ms() };
        // A task that has finished needs no cancel.
        drop(node.live.control.propose(Command::Cancel(cancel)).await);
    }
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::warn!(%error, "the list of abandoned tasks was not removed");
    }
}
