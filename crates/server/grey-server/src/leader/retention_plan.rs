//! Puts shorter retention times in force when they have waited long enough, or when a disk is nearly full.

use std::sync::Weak;
use std::time::Duration;

use grey_core::{ApplyRetentionPlan, Command, PlanRetention};

use crate::node::Node;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub async fn apply_retention_plans(node: Weak<Node>) {
    while let Some(node) = node.upgrade() {
        let applied = &node.stored.retention.applied;
        let planned_at_ms = applied.view().plan.as_ref().map(|plan| plan.wall_ms);
        if let Some(planned_at_ms) = planned_at_ms.filter(|_| node.live.leads())
            && (planned_at_ms <= applied.ago(PlanRetention::DELAY_MS)
                || node.monitoring.health.lacks_disk_space())
        {
            // After a failure, the plan is still there.
            drop(
                node.live
                    .control
                    .propose(Command::ApplyRetentionPlan(ApplyRetentionPlan { planned_at_ms }))
                    .await,
            );
        }
        drop(node);
        grey_node::rest::pause(CHECK_INTERVAL).await;
    }
}
