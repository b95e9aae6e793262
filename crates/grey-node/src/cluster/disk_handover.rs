//! A leader whose disk is full refuses new work of all tenants, so it hands over leadership to a server with room.

use std::sync::Weak;
use std::time::Duration;

use crate::node::Node;
use crate::refusal_recorder::record_last_refusals;

/// The interval at which the leader checks its disk.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Consecutive checks that must find the disk full: a moment of little space costs less than a transfer.
const FULL_CHECKS: u32 = 3;

/// Hands over leadership while the disk of this server is full and another one has room.
pub(super) async fn hand_over_when_full(node: Weak<Node>) {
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
        record_last_refusals(&node.refusals, &node.control).await;
        for number in node.ready_successors().await {
            if node.control.transfer_leadership(Some(number)).await.is_ok() {
                tracing::warn!(server = number, "the disk is full; another server takes over leadership");
                has_told = true;
                break;
            }
        }
        if !core::mem::replace(&mut has_told, true) {
            tracing::warn!("the disk is full, and no other server is ready to lead; new work is refused");
        }
    }
}
