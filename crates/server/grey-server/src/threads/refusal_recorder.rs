//! Records counts of refused requests in the audit log. A flood of refusals costs one record per tenant and error code.

use std::sync::Weak;
use std::time::Duration;

use grey_core::{Command, RecordRefusals, Refusals};

use crate::audit::RefusalTally;
use crate::control_client::ControlClient;

/// Refusals of one tenant with the same code share a record within this time.
const RECORD_INTERVAL: Duration = Duration::from_secs(10);
/// The longest time for which the last record delays the end of a leadership.
const LAST_RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// Records the counts at intervals, until the node ends.
pub async fn record_refusals(tally: Weak<RefusalTally>, control: ControlClient) {
    loop {
        grey_node::rest::pause(RECORD_INTERVAL).await;
        let Some(refusals) = tally.upgrade().map(|tally| tally.take()) else { return };
        record(refusals, &control).await;
    }
}

/// Records the counts before the node stops or transfers its leadership. Only a leader can record them.
pub async fn record_last_refusals(tally: &RefusalTally, control: &ControlClient) {
    // After the timeout, the proposal can still be committed.
    drop(tokio::time::timeout(LAST_RECORD_TIMEOUT, record(tally.take(), control)).await);
}

async fn record(refusals: Vec<Refusals>, control: &ControlClient) {
    if refusals.is_empty() {
        return;
    }
    let count: u64 = refusals.iter().map(|group| group.count).sum();
    if let Err(problem) = control.propose(Command::RecordRefusals(RecordRefusals { refusals })).await {
        // The cluster waits to be raised, or this server has just lost the leadership.
        tracing::info!(count, reason = problem.detail, "refused requests were not recorded in the audit log");
    }
}
