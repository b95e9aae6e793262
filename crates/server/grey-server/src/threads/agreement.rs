//! Servers compare the hashes of their states. A server whose state differs from the majority's has met a fault of its
//! machine or of Grey. Its answers are wrong, so it stops, and refuses to start again with that data.

use std::path::Path;
use std::sync::mpsc::Sender;
use std::time::Duration;

use futures_util::future::join_all;
use grey_node::error::NodeError;
use grey_node::files::write_new;
use grey_node::node_client::Servers;
use grey_replica::{Agreement, Replica, StateHash, compare};
use tokio::sync::oneshot;

use crate::messages::Message;

/// How often servers compare.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);
/// Marks a data directory whose state differs from the majority's. The file holds the index of the difference.
const DIVERGED_FILE: &str = "diverged";

/// Refuses a data directory that is marked as diverged.
pub fn must_not_have_diverged(directory: &Path) -> Result<(), NodeError> {
    let path = directory.join(DIVERGED_FILE);
    match std::fs::read_to_string(&path) {
        Ok(index) => Err(diverged(directory, index.trim())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(NodeError::io("read", path.display())(error)),
    }
}

fn diverged(directory: &Path, index: &str) -> NodeError {
    NodeError::Diverged { directory: directory.display().to_string(), index: index.to_owned() }
}

/// The stored state hashes of this server; `None` while it stops.
pub(crate) async fn own_hashes(control: &Sender<Message>) -> Option<Vec<StateHash>> {
    let (reply, answer) = oneshot::channel();
    // A requester that has disconnected needs no answer.
    let read = Box::new(move |replica: &Replica| drop(reply.send(replica.state_hashes())));
    control.send(Message::ReadLocal(read)).ok()?;
    answer.await.ok()
}

/// Waits until this server's state differs from that of a majority, and returns the error to stop with.
pub async fn until_diverged(
    control: Sender<Message>,
    servers: Servers,
    own: u64,
    directory: &Path,
) -> NodeError {
    let mut said = Agreement::Agrees;
    loop {
        grey_node::rest::pause(COMPARE_INTERVAL).await;
        let places = servers.places();
        let others =
            places.iter().filter(|place| place.number != own).map(|place| servers.state_hashes(place));
        // Servers that do not answer are left out.
        let others: Vec<Vec<StateHash>> = join_all(others).await.into_iter().flatten().collect();
        // Read last, so that they reach at least as far as the hashes of the other servers.
        let Some(hashes) = own_hashes(&control).await else { return core::future::pending().await };
        let found = compare(&hashes, &others, places.len());
        match found {
            Agreement::Diverged { index } => {
                let index = index.to_string();
                if let Err(error) = write_new(directory, DIVERGED_FILE, index.as_bytes()) {
                    tracing::error!(%error, "marking the data directory as diverged failed");
                }
                return diverged(directory, &index);
            }
            Agreement::Unclear { index } if said == Agreement::Agrees => tracing::error!(
                index,
                "the states of two servers differ, and no majority agrees on one: keep the logs and data of all servers, and report it"
            ),
            Agreement::Unclear { .. } | Agreement::Agrees => {}
        }
        said = found;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_refuses_to_start_with_diverged_data() {
        let directory = tempfile::tempdir().unwrap();
        must_not_have_diverged(directory.path()).unwrap();
        write_new(directory.path(), DIVERGED_FILE, b"640").unwrap();
        let refused = must_not_have_diverged(directory.path()).unwrap_err().to_string();
        assert!(refused.contains("index 640") && refused.contains("grey node remove"), "{refused}");
    }
}
