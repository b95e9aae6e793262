//! The planner decides which waiting task runs on which worker. It is a pure function: the same state gives the same
//! plan, byte for byte. Start reading at `service_share.rs`, which has the main loop.
//!
//! It uses indexes that the state updates with its rows. So its cost depends on the tasks that it places and checks,
//! not on the number of workers, tenants or tasks.
//!
//! The files of this folder share these terms:
//!
//! - *Service* is how much of the cluster a tenant has used over time, divided by its weight. The waiting tenant with
//!   the least service gets the next *turn* to place a task.
//! - *Room* is free capacity, on a worker or under a quota. A *seat* is the planner's record of one worker's room.
//! - Tasks are of one *kind* if they have the same requirements. A *run* is a range of waiting tasks of one group.
//! - A *pool* is a scarce part of the cluster that tenants share separately, such as the GPUs.
//! - A *prefetched* task is assigned to a full worker, and waits there. The worker is then *overfull*.
//! - A *reservation* keeps small tasks from taking the room that a large task is waiting for.
//! - A *victim* is an attempt that is preempted. A *claim* keeps its room for the task that preempted it.

mod claims;
mod demand;
mod forecast;
mod gang;
mod holdings;
mod line;
mod machines;
mod pool_order;
mod preemption;
mod prefetch;
mod replay;
mod reservation;
mod revocation;
mod room;
mod service_share;
mod steal;
mod victims;
mod what_if;

pub use demand::{Demand, demand};
pub use forecast::expected_wait_us;
pub use machines::{MachineSize, PoolOffer, PoolPlan, Shape, plan_machines};
pub use preemption::preempt;
pub use replay::{Replay, ReplayedJob, TraceJob, replay};
/// Version of the newest rule. A plan names the version of its rule.
pub use service_share::VERSION as PLAN_VERSION;
pub use service_share::{reserved_service, reserved_workers};
pub use steal::steal;
pub use what_if::{Outlook, TenantOutlook, simulate};

use crate::state::State;
use crate::workers::Plan;

impl State {
    /// Whether the leader must append an entry just to advance cluster time. It must when a deadline is due. It also
    /// must when tasks wait and the log has been quiet, because the plan for them depends on how long attempts have
    /// been running.
    pub fn needs_tick(&self, now_ms: u64) -> bool {
        let is_quiet = now_ms >= self.meta.time_ms.saturating_add(self.stalled_ms());
        let may_preempt_after_revocation = || !self.seats.overfull.is_empty() && self.preemption().is_some();
        (is_quiet && (!self.ready.is_empty() || may_preempt_after_revocation()) && !self.occupants.is_empty())
            || self.next_deadline_ms().is_some_and(|due_ms| due_ms <= now_ms)
    }

    /// Whether a plan may have tasks to place.
    pub fn has_waiting_tasks(&self) -> bool {
        !self.ready.is_empty() || !self.claims.is_empty()
    }
}

/// Places waiting tasks, at most `budget` of them. An empty plan means that no task can be placed.
pub fn plan(state: &State, budget: u32) -> Plan {
    service_share::plan(state, budget)
}
