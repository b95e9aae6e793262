//! Actions that no worker can run. A task would wait for one without end, and a build tool would show no reason.

use std::time::{Duration, Instant};

use grey_api::calls;
use tonic::Status;

use crate::action::Action;
use crate::caller::Caller;
use crate::platform;
use crate::status::Result;

/// Enough for a worker to restart, and for an autoscaler to report its pools to a new leader.
const WORKER_TIMEOUT: Duration = Duration::from_secs(60);
/// Without any worker, an autoscaler that Grey does not know may be starting the first one.
const EMPTY_CLUSTER_TIMEOUT: Duration = Duration::from_secs(900);
/// An explanation scans the queue, so a waiting action asks for one only so often within its timeout.
const CHECKS: u32 = 6;

pub(super) struct WorkerWait {
    named_timeout: Option<Duration>,
    checked_at: Instant,
    /// The first of the latest checks, if none of them has found a worker or a pool.
    lacking_since: Option<Instant>,
}

impl WorkerWait {
    pub(super) fn new(action: &Action) -> WorkerWait {
        let named_timeout = platform::worker_timeout(action.properties());
        WorkerWait { named_timeout, checked_at: Instant::now(), lacking_since: None }
    }

    /// Cancels a waiting task that has lacked a worker for too long, and returns the reason.
    pub(super) async fn give_up(&mut self, caller: &Caller, task: &str) -> Result<Option<Status>> {
        let timeout = self.named_timeout.unwrap_or(WORKER_TIMEOUT);
        if self.checked_at.elapsed() < timeout / CHECKS {
            return Ok(None);
        }
        let explanation = caller.call(calls::explain_task(task)).await?;
        self.checked_at = Instant::now();
        let is_lacking = explanation.feasible == Some(false) && explanation.pool.is_none();
        self.lacking_since = is_lacking.then_some(self.lacking_since.unwrap_or(self.checked_at));
        let Some(waited) =
            self.lacking_since.map(|since| since.elapsed()).filter(|waited| *waited >= timeout)
        else {
            return Ok(None);
        };
        if self.named_timeout.is_none() && waited < EMPTY_CLUSTER_TIMEOUT {
            let capacity = caller.call(calls::get_capacity().tenant(caller.tenant())).await?;
            if capacity.workers.is_empty() {
                return Ok(None);
            }
        }
        caller.call(calls::cancel_task(task)).await?;
        Ok(Some(Status::failed_precondition(format!(
            "no worker could run Grey's task {task} for {} s: {}; change its platform properties, or set \
             `worker_timeout` to wait longer",
            waited.as_secs(),
            explanation.reason.unwrap_or_default(),
        ))))
    }
}
