//! An unfit leader would stall the work of all tenants, so it hands over leadership to a fitter server.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::{Duration, Instant};

use grey_api::health::Condition;
use grey_node::troubles::Trouble;

use super::transfer::transfer_to_one_of;
use crate::node::Node;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Another server must be fitter for this long: a short fault costs less than a transfer, and a fault of all servers
/// takes a moment to show on each.
const HAND_OVER_AFTER: Duration = Duration::from_secs(4);

/// Logs the conditions that have begun or ended since `logged`.
fn log_changes(logged: &mut BTreeSet<Condition>, own: &[Trouble]) {
    for Trouble { condition, detail, .. } in own.iter().filter(|one| logged.insert(one.condition)) {
        let row = condition.definition();
        tracing::warn!(condition = row.name, detail, remedy = row.remedy, "this server needs attention");
    }
    let current = own.iter().map(|one| one.condition).collect();
    for condition in logged.difference(&current) {
        tracing::info!(condition = condition.name(), "a condition of this server is over");
    }
    *logged = current;
}

/// Keeps the server's knowledge of health current, and hands over leadership while another server is fitter.
pub async fn watch_health(node: Weak<Node>) {
    let (mut logged, mut outdone_since) = (BTreeSet::new(), None);
    while let Some(node) = node.upgrade() {
        let mut role = node.live.role.clone();
        let led = role.borrow().leads;
        node.monitoring.health.refresh().await;
        log_changes(&mut logged, &node.monitoring.health.own());
        let fitter = node.monitoring.health.fitter_servers();
        if fitter.is_empty() || !node.live.leads() {
            outdone_since = None;
        } else if outdone_since.get_or_insert_with(Instant::now).elapsed() >= HAND_OVER_AFTER {
            outdone_since = None;
            if let Some(server) = transfer_to_one_of(&node, fitter).await {
                let condition = logged.iter().find(|one| one.makes_unfit()).map(|one| one.name());
                tracing::warn!(server, condition, "this server is unfit to lead; another server takes over");
            }
        }
        drop(node);
        // A new leader asks at once, so that its status has no gap.
        let elected = async { role.wait_for(|role| role.leads && !led).await.is_ok() };
        tokio::select! {
            is_elected = elected => if !is_elected { return },
            () = grey_node::rest::pause(CHECK_INTERVAL) => {}
        }
    }
}
