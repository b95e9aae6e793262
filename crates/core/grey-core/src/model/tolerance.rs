//! The time for which an attempt goes on after its worker has lost contact with the leader.

use serde::{Deserialize, Serialize};

use super::limits::LEASE_MS;

/// A tolerance for lost contact, as the log has granted it. The worker relies on no more, and every leader waits for
/// all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tolerance {
    /// The tolerance of an attempt that is younger than this at its last contact, in milliseconds.
    pub shortest_ms: u64,
    /// The tolerance of an attempt that is older than this. Between both, the tolerance is the attempt's age.
    pub longest_ms: u64,
    /// The most time between `SIGTERM` and `SIGKILL` at the end, in milliseconds.
    pub grace_ms: u64,
    /// Whether an attempt that is older than `longest_ms` can get more.
    pub grows: bool,
}

/// The end of an attempt without contact, in milliseconds after the end of its worker's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AfterLease {
    pub terminate_ms: u64,
    pub kill_ms: u64,
}

impl Tolerance {
    /// The tolerance of every attempt until the log grants another one.
    pub const LEASE: Tolerance =
        Tolerance { shortest_ms: LEASE_MS, longest_ms: LEASE_MS, grace_ms: 0, grows: true };

    /// The end of an attempt that has this age when the lease ends, in milliseconds.
    pub fn after_lease(&self, age_ms: u64) -> AfterLease {
        let at_last_contact_ms = age_ms.saturating_sub(LEASE_MS);
        let terminate_ms =
            at_last_contact_ms.max(self.shortest_ms).min(self.longest_ms).saturating_sub(LEASE_MS);
        // An attempt at the minimum gets no grace, and one just above it little, so that short tasks move soon.
        AfterLease { terminate_ms, kill_ms: terminate_ms.saturating_add(self.grace_ms.min(terminate_ms)) }
    }

    /// The latest end of the attempt, in milliseconds after the end of the lease.
    pub fn wait_ms(&self) -> u64 {
        self.after_lease(u64::MAX).kill_ms
    }

    /// Whether an attempt of this age has to ask for more.
    pub fn is_outgrown(&self, age_ms: u64) -> bool {
        self.grows && age_ms > self.longest_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerance_is_the_age_at_the_last_contact_within_its_bounds() {
        let tolerance = Tolerance { longest_ms: 60_000, grace_ms: 2_000, ..Tolerance::LEASE };
        let after_contact = |age_ms: u64| {
            let end = tolerance.after_lease(age_ms + LEASE_MS);
            (LEASE_MS + end.terminate_ms, LEASE_MS + end.kill_ms)
        };
        assert_eq!(after_contact(1_000), (3_000, 3_000));
        assert_eq!(after_contact(3_500), (3_500, 4_000));
        assert_eq!(after_contact(40_000), (40_000, 42_000));
        assert_eq!(after_contact(90_000), (60_000, 62_000));
        assert_eq!(LEASE_MS + tolerance.wait_ms(), 62_000);
        assert_eq!(Tolerance::LEASE.wait_ms(), 0);
    }
}
