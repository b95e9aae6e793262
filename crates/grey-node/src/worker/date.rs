//! A worker goes by the cluster's time, which comes with the list of servers. Bills and proofs depend on its dates.

use std::time::Duration;

use grey_api::health::Condition;

use crate::clock::{agreed_ms, skew, wall_ms};
use crate::spawn::spawn_task;
use crate::troubles::Troubles;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Dates attempts by the cluster's time, and reports a wrong clock of this machine, which tasks still see.
pub(crate) fn follow_cluster_time(troubles: Troubles) {
    grey_exec::date_attempts_by(wall_ms);
    spawn_task("clock", async move {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            troubles.set(Condition::ClockSkew, agreed_ms().and_then(skew));
        }
    });
}
