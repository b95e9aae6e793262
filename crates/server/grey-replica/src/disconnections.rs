//! The leader's clock for disconnected attempts. The state has the rest of each wait, and the leader counts it down.

use std::collections::BTreeMap;

use grey_core::{CountWait, State, WorkerId};
use grey_health::LeaseOptions;

/// The longest time between 2 entries about a wait, in milliseconds. A change of the leader prolongs it by as much.
const COUNT_INTERVAL_MS: u64 = 5_000;

/// A wait since this leader has seen the entry from which it counts.
struct Counted {
    index: u64,
    seen_ms: u64,
    /// The time after which the next entry is due, by the worker's clock.
    due_after_ms: u64,
}

/// The waits of all workers. It starts anew with every leadership.
#[derive(Default)]
pub(crate) struct Waits(BTreeMap<WorkerId, Counted>);

impl Waits {
    /// The commands that are due now.
    pub(crate) fn due(&mut self, state: &State, lease: &LeaseOptions, now_ms: u64) -> Vec<CountWait> {
        let rows = state.disconnections();
        self.0
            .retain(|worker, counted| rows.get(worker).is_some_and(|row| row.counted_index == counted.index));
        let mut due = Vec::new();
        for (worker, row) in rows {
            let counted = self.0.entry(*worker).or_insert_with(|| Counted {
                index: row.counted_index,
                seen_ms: now_ms,
                due_after_ms: row
                    .attempts
                    .values()
                    .map(|attempt| attempt.left_ms)
                    .fold(COUNT_INTERVAL_MS, u64::min),
            });
            let waited_ms = lease.shrunk_ms(now_ms.saturating_sub(counted.seen_ms));
            #[cfg(feature = "mutants")]
            let waited_ms =
                if state.makes(grey_core::Mutant::WaitTooBriefly) { 2 * waited_ms } else { waited_ms };
            if waited_ms >= counted.due_after_ms {
                due.push(CountWait { worker: *worker, counted_index: counted.index, waited_ms });
            }
        }
        due
    }
}
