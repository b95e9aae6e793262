//! A leader whose disk is full refuses new work of all tenants, so it hands over leadership to a server with room.

use std::sync::Weak;
use std::time::Duration;

use super::transfer::transfer_to_ready;
use crate::node::Node;

/// The interval at which the leader checks its disk, and those of the other servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Consecutive checks that must find the disk full: a moment of little space costs less than a transfer.
const FULL_CHECKS: u32 = 3;

/// Hands over leadership while the disk of this server is full and another one has room.
pub(crate) async fn hand_over_when_full(node: Weak<Node>) {
    let (mut full_checks, mut has_told) = (0, false);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        if !node.leads() || node.disk.refusal().is_none() {
            (full_checks, has_told) = (0, false);
            continue;
        }
        full_checks += 1;
        if full_checks < FULL_CHECKS {
            continue;
        }
        full_checks = 0;
        if let Some(server) = transfer_to_ready(&node).await {
            tracing::warn!(server, "the disk is full; another server takes over leadership");
        } else if !core::mem::replace(&mut has_told, true) {
            tracing::warn!("the disk is full, and no other server is ready to lead; new work is refused");
        }
    }
}

/// Keeps the leader's knowledge of the other servers' disks current, for the status and for the choice of a successor.
pub(crate) async fn watch_other_disks(node: Weak<Node>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        match &node.successors {
            Some(_) if node.leads() => drop(node.ready_successors().await),
            Some(successors) => successors.full().clear(),
            None => return,
        }
    }
}
