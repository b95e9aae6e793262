//! The leader ends the uploads that their senders have given up, which frees their room in the quota.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use grey_core::TenantId;
use grey_node::clock::wall_ms;
use grey_replica::Replica;

use crate::node::Node;
use crate::submission::uploads::{MAX_UPLOAD_PAUSE, end_idle};

const CHECK_INTERVAL_MS: u64 = 60_000;
/// Reservations in one read, oldest first.
const RESERVATIONS_READ: usize = 16_384;

/// Runs until the node ends.
pub async fn expire_uploads(node: Weak<Node>) {
    loop {
        tokio::time::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        let Some(node) = node.upgrade() else { return };
        if !node.live.leads() {
            continue;
        }
        let until_ms = wall_ms().saturating_sub(CHECK_INTERVAL_MS);
        let read = move |replica: &Replica| -> BTreeSet<TenantId> {
            replica.state().tenants_of_idle_uploads(until_ms).take(RESERVATIONS_READ).collect()
        };
        let pause = MAX_UPLOAD_PAUSE + node.stored.retention.applied.delay(MAX_UPLOAD_PAUSE);
        for tenant in node.live.control.read_local(read).await.unwrap_or_default() {
            // After a failure, the next turn or the next leader tries again.
            drop(end_idle(&node, tenant, pause).await);
        }
    }
}
