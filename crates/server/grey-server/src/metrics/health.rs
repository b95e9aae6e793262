//! The metric from which the alerts derive.

use grey_api::HealthStatus;
use grey_api::health::{Condition, Observer};
use grey_node::metrics::exposition::{Exposition, label};

pub fn expose(health: &HealthStatus, leads: bool, exposition: &mut Exposition) {
    let counts = Condition::ALL.iter().filter_map(|condition| {
        let count = match condition.definition().observer {
            Observer::Prometheus => return None,
            // A follower's view of the cluster may be old or partial, and must not raise an alert.
            Observer::Cluster if !leads && *condition != Condition::NoLeader => 0,
            _ => health.count(*condition),
        };
        Some((label("condition", condition.name()), count))
    });
    exposition.gauges(
        "health_condition",
        "Findings of a health condition; take the maximum over the servers",
        counts,
    );
}
