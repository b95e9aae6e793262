//! Decides when a server [rests](grey_node::rest): it is the only node, and its log has not grown for a while.

use std::time::{Duration, Instant};

use grey_core::{State, limits};
use grey_node::clock::wall_ms;
use grey_replica::TICK_MS;

const QUIET_TIME: Duration = Duration::from_secs(30);
/// The interval at which the loops take a turn during a rest.
const TURN_INTERVAL: Duration = Duration::from_secs(25);
/// With a longer tick, the cluster's clock would fall behind.
const RESTING_TICK_MS: u64 = limits::TIME_STEP_MS / 10 * 9;
/// A server wakes this long before something is due.
const LEAD_MS: u64 = 2 * RESTING_TICK_MS;

pub(super) struct Rest {
    last_entry: Instant,
    /// The time of the last turn, during a rest.
    last_turn: Option<Instant>,
}

fn has_work_soon(state: &State, clock_ms: u64) -> bool {
    !state.workers().is_empty()
        || state.has_pending_webhooks()
        || state.next_deadline_ms().is_some_and(|due_ms| due_ms <= clock_ms.saturating_add(LEAD_MS))
        || state.due_schedules().next().is_some_and(|(due_ms, _)| due_ms <= wall_ms().saturating_add(LEAD_MS))
}

impl Rest {
    pub(super) fn new() -> Rest {
        Rest { last_entry: Instant::now(), last_turn: None }
    }

    pub(super) fn has_applied(&mut self) {
        self.last_entry = Instant::now();
    }

    /// The time until the next tick. `is_alone` tells whether this is the only server of a cluster, and leads it.
    pub(super) fn tick(&mut self, state: &State, is_alone: impl FnOnce() -> bool) -> Duration {
        let quiet = self.last_entry.elapsed();
        // The time of the state is that of its last entry.
        let clock_ms =
            state.meta().time_ms.saturating_add(u64::try_from(quiet.as_millis()).unwrap_or(u64::MAX));
        if quiet < QUIET_TIME || has_work_soon(state, clock_ms) || !is_alone() {
            if self.last_turn.take().is_some() {
                grey_node::rest::announce(false);
            }
            return Duration::from_millis(TICK_MS);
        }
        if self.last_turn.is_none_or(|last| last.elapsed() >= TURN_INTERVAL) {
            self.last_turn = Some(Instant::now());
            grey_node::rest::announce(true);
        }
        Duration::from_millis(RESTING_TICK_MS)
    }
}
