//! The quarantine policy for workers that fail, as a pure function.

use serde::{Deserialize, Serialize};

use crate::model::{Rejection, limits};

/// Options of the policy. They are the same for the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineOptions {
    /// The first quarantine, in milliseconds. The n-th lasts n times as long. 1 to `longest_ms`.
    pub first_ms: u64,
    /// The longest quarantine, in milliseconds; 1 to [`limits::QUARANTINE_MS`].
    pub longest_ms: u64,
    /// The time without another quarantine after which a worker's quarantines are forgotten, in milliseconds from the
    /// end of the last one; `longest_ms` to [`limits::QUARANTINE_FORGET_MS`].
    pub forget_after_ms: u64,
    /// Slots of a worker on probation; 1 to [`limits::WORKER_SLOTS`].
    pub probation_slots: u32,
    /// Attempts that have to succeed on probation; 1 to [`limits::WORKER_SLOTS`].
    pub probation_successes: u32,
    /// The most workers in quarantine at once, in thousandths of all; 0 to 1,000. 1 worker is always allowed.
    pub at_most_permille: u32,
}

impl Default for QuarantineOptions {
    fn default() -> QuarantineOptions {
        QuarantineOptions {
            first_ms: 30_000,
            longest_ms: 30 * 60 * 1_000,
            forget_after_ms: 24 * 3_600 * 1_000,
            probation_slots: 2,
            probation_successes: 5,
            at_most_permille: 100,
        }
    }
}

impl QuarantineOptions {
    /// Checks all limits.
    ///
    /// # Errors
    /// A [`Rejection::OutOfBounds`] for each wrong field, with the limit that it breaks.
    pub fn validate(&self) -> Result<(), Vec<Rejection>> {
        let slots = 1..=u64::from(limits::WORKER_SLOTS);
        let bounds = [
            ("first_ms", self.first_ms, 1..=self.longest_ms),
            ("longest_ms", self.longest_ms, 1..=limits::QUARANTINE_MS),
            ("forget_after_ms", self.forget_after_ms, self.longest_ms..=limits::QUARANTINE_FORGET_MS),
            ("probation_slots", self.probation_slots.into(), slots.clone()),
            ("probation_successes", self.probation_successes.into(), slots),
            ("at_most_permille", self.at_most_permille.into(), 0..=1_000),
        ];
        let wrong: Vec<Rejection> = bounds
            .into_iter()
            .filter(|(_, given, bounds)| !bounds.contains(given))
            .map(|(field, given, bounds)| {
                let small = given < *bounds.start();
                Rejection::OutOfBounds {
                    field: field.to_owned(),
                    problem: if small { "is too small" } else { "is too large" }.to_owned(),
                    limit: if small { *bounds.start() } else { *bounds.end() },
                }
            })
            .collect();
        if wrong.is_empty() { Ok(()) } else { Err(wrong) }
    }

    /// Whether another worker may go into quarantine, with this many `quarantined` ones among `workers`. If more than
    /// `at_most_permille` fail at once, the cause probably lies elsewhere, and further quarantines would make it
    /// worse.
    pub fn has_room(&self, quarantined: u64, workers: u64) -> bool {
        let most = u128::from(workers) * u128::from(self.at_most_permille) / 1_000;
        u128::from(quarantined) < most.max(1)
    }

    fn length_ms(&self, times: u32) -> u64 {
        self.first_ms.saturating_mul(times.into()).min(self.longest_ms)
    }
}

/// The health of a worker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkerHealth {
    /// The worker gets tasks.
    #[default]
    Active,
    /// The worker may be dead and gets no new tasks.
    Suspect {
        /// Whether the worker starts a probation once it sends heartbeats again.
        on_probation: bool,
    },
    /// The worker gets no tasks for a while.
    Quarantined {
        /// The end of the quarantine, in cluster milliseconds.
        until_ms: u64,
        /// Whether the worker was suspected and has sent no heartbeat since. It is then suspect after the quarantine.
        silent: bool,
    },
    /// The worker gets a few tasks as a test.
    Probation {
        /// Attempts that have succeeded during the probation.
        successes: u32,
    },
}

impl WorkerHealth {
    /// The name in listings.
    pub fn name(&self) -> &'static str {
        match self {
            WorkerHealth::Active => "active",
            WorkerHealth::Suspect { .. } => "suspect",
            WorkerHealth::Quarantined { .. } => "quarantined",
            WorkerHealth::Probation { .. } => "probation",
        }
    }
}

/// An event of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthEvent {
    /// A failure detector suspects the worker.
    Suspected,
    /// The worker sent a heartbeat or registered again.
    Heard,
    /// A reason for quarantine: the worker was lost, its circuit breaker opened, or it did not end an attempt at its
    /// timeout.
    Failed,
    /// An attempt of the worker succeeded.
    Succeeded,
    /// Cluster time advanced.
    TimeAdvanced,
    /// An operator released the worker.
    Released,
    /// An operator ordered a quarantine. No limit on their number applies.
    QuarantineOrdered,
}

/// The result of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthTransition {
    /// The standing is the same, apart from the successes of a probation and the silence in a quarantine.
    None,
    /// The standing changed.
    Changed,
    /// The worker should be in quarantine, but too many are there already. The operator must be notified. A probation
    /// begins anew; any other standing stays the same.
    Alert,
}

/// A worker's standing and its past quarantines, as a row of the state.
///
/// ```text
/// Active ⇄ Suspect            suspected, heartbeat received
/// Active | Suspect | Probation → Quarantined      failed; the n-th time for n × 30 s, capped
/// Quarantined → Probation     after its time; Suspect without heartbeats
/// Probation → Active          after some successes
/// Quarantined | Probation → Active   released by an operator; Suspect without heartbeats
/// ```
///
/// Times are in cluster milliseconds, so every replica computes the same.
///
/// ```
/// use grey_core::{HealthEvent, Quarantine, QuarantineOptions, WorkerHealth};
///
/// let options = QuarantineOptions::default();
/// let room = options.has_room(0, 3);
/// let (worker, _) = Quarantine::default().after(HealthEvent::Failed, 1_000, room, &options);
/// assert_eq!(worker.standing, WorkerHealth::Quarantined { until_ms: 31_000, silent: false });
/// let (worker, _) = worker.after(HealthEvent::TimeAdvanced, 31_000, room, &options);
/// assert_eq!(worker.slots(16, &options), 2);
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantine {
    pub standing: WorkerHealth,
    /// The number of remembered quarantines.
    pub times: u32,
    /// The end of the latest quarantine, in cluster milliseconds; 0 without one.
    pub last_until_ms: u64,
}

impl Quarantine {
    /// The row after an event, and the result of the event. `room` tells whether another worker may go into quarantine
    /// ([`QuarantineOptions::has_room`]). A quarantine whose time is over ends before the event counts.
    pub fn after(
        self,
        event: HealthEvent,
        now_ms: u64,
        room: bool,
        options: &QuarantineOptions,
    ) -> (Quarantine, HealthTransition) {
        let row = self.passed(now_ms, options);
        let (next, alert) = match event {
            HealthEvent::TimeAdvanced => (row, false),
            HealthEvent::Suspected => (row.stands(row.suspected()), false),
            HealthEvent::Heard => (row.stands(row.heard()), false),
            HealthEvent::Succeeded => (row.stands(row.succeeded(options)), false),
            HealthEvent::Released => (row.released(), false),
            HealthEvent::Failed => row.failed(now_ms, room, options),
            HealthEvent::QuarantineOrdered => row.failed(now_ms, true, options),
        };
        let consequence = match (self.standing, next.standing) {
            _ if alert => HealthTransition::Alert,
            (WorkerHealth::Probation { .. }, WorkerHealth::Probation { .. })
            | (WorkerHealth::Quarantined { .. }, WorkerHealth::Quarantined { .. }) => HealthTransition::None,
            (before, after) if before == after => HealthTransition::None,
            _ => HealthTransition::Changed,
        };
        (next, consequence)
    }

    /// The number of a worker's slots that may hold attempts.
    pub fn slots(&self, slots: u32, options: &QuarantineOptions) -> u32 {
        match self.standing {
            WorkerHealth::Active => slots,
            WorkerHealth::Probation { .. } => slots.min(options.probation_slots),
            WorkerHealth::Suspect { .. } | WorkerHealth::Quarantined { .. } => 0,
        }
    }

    /// The time at which [`HealthEvent::TimeAdvanced`] is due, in cluster milliseconds.
    pub fn deadline_ms(&self) -> Option<u64> {
        match self.standing {
            WorkerHealth::Quarantined { until_ms, .. } => Some(until_ms),
            _ => None,
        }
    }

    fn stands(self, standing: WorkerHealth) -> Quarantine {
        Quarantine { standing, ..self }
    }

    fn passed(self, now_ms: u64, options: &QuarantineOptions) -> Quarantine {
        let standing = match self.standing {
            WorkerHealth::Quarantined { until_ms, silent } if until_ms <= now_ms => {
                if silent {
                    WorkerHealth::Suspect { on_probation: true }
                } else {
                    WorkerHealth::Probation { successes: 0 }
                }
            }
            other => other,
        };
        let forgotten = now_ms.saturating_sub(self.last_until_ms) >= options.forget_after_ms;
        if forgotten && standing == WorkerHealth::Active {
            Quarantine::default()
        } else {
            self.stands(standing)
        }
    }

    fn suspected(&self) -> WorkerHealth {
        match self.standing {
            WorkerHealth::Active => WorkerHealth::Suspect { on_probation: false },
            WorkerHealth::Probation { .. } => WorkerHealth::Suspect { on_probation: true },
            WorkerHealth::Quarantined { until_ms, .. } => {
                WorkerHealth::Quarantined { until_ms, silent: true }
            }
            other => other,
        }
    }

    fn heard(&self) -> WorkerHealth {
        match self.standing {
            WorkerHealth::Suspect { on_probation: false } => WorkerHealth::Active,
            WorkerHealth::Suspect { on_probation: true } => WorkerHealth::Probation { successes: 0 },
            WorkerHealth::Quarantined { until_ms, .. } => {
                WorkerHealth::Quarantined { until_ms, silent: false }
            }
            other => other,
        }
    }

    fn succeeded(&self, options: &QuarantineOptions) -> WorkerHealth {
        match self.standing {
            WorkerHealth::Probation { successes }
                if successes.saturating_add(1) >= options.probation_successes =>
            {
                WorkerHealth::Active
            }
            WorkerHealth::Probation { successes } => WorkerHealth::Probation { successes: successes + 1 },
            other => other,
        }
    }

    /// Clears the history. A worker without heartbeats stays suspect.
    fn released(&self) -> Quarantine {
        let silent = matches!(
            self.standing,
            WorkerHealth::Suspect { .. } | WorkerHealth::Quarantined { silent: true, .. }
        );
        let standing =
            if silent { WorkerHealth::Suspect { on_probation: false } } else { WorkerHealth::Active };
        Quarantine { standing, ..Quarantine::default() }
    }

    /// The row after a reason for quarantine, and whether there was no room for another quarantine.
    fn failed(self, now_ms: u64, room: bool, options: &QuarantineOptions) -> (Quarantine, bool) {
        match self.standing {
            WorkerHealth::Quarantined { .. } => (self, false),
            _ if room => {
                let times = self.times.saturating_add(1);
                let until_ms = now_ms.saturating_add(options.length_ms(times));
                let silent = matches!(self.standing, WorkerHealth::Suspect { .. });
                let standing = WorkerHealth::Quarantined { until_ms, silent };
                (Quarantine { standing, times, last_until_ms: until_ms }, false)
            }
            WorkerHealth::Probation { .. } => (self.stands(WorkerHealth::Probation { successes: 0 }), true),
            WorkerHealth::Active | WorkerHealth::Suspect { .. } => (self, true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use HealthEvent::{Failed, Heard, QuarantineOrdered, Released, Succeeded, Suspected, TimeAdvanced};
    use WorkerHealth::{Active, Probation, Quarantined, Suspect};

    fn row(standing: WorkerHealth) -> Quarantine {
        Quarantine { standing, times: 1, last_until_ms: 30_000 }
    }

    #[test]
    fn worker_health_transitions_match_table() {
        let suspect = Suspect { on_probation: false };
        let suspect_again = Suspect { on_probation: true };
        let quarantined = Quarantined { until_ms: 30_000, silent: false };
        let silent = Quarantined { until_ms: 30_000, silent: true };
        let second = Quarantined { until_ms: 20_000 + 60_000, silent: false };
        let second_silent = Quarantined { until_ms: 20_000 + 60_000, silent: true };
        let on_probation = Probation { successes: 3 };
        let anew = Probation { successes: 0 };
        let table = [
            (Active, [suspect, Active, second, Active, Active, Active]),
            (suspect, [suspect, Active, second_silent, suspect, suspect, suspect]),
            (suspect_again, [suspect_again, anew, second_silent, suspect_again, suspect_again, suspect]),
            (quarantined, [silent, quarantined, quarantined, quarantined, quarantined, Active]),
            (silent, [silent, quarantined, silent, silent, silent, suspect]),
            (
                on_probation,
                [suspect_again, on_probation, second, Probation { successes: 4 }, on_probation, Active],
            ),
        ];
        let events = [Suspected, Heard, Failed, Succeeded, TimeAdvanced, Released];
        for (before, expected) in table {
            for (event, expected) in events.into_iter().zip(expected) {
                let (after, _) = row(before).after(event, 20_000, true, &QuarantineOptions::default());
                assert_eq!(after.standing, expected, "{event:?} while {before:?}");
            }
            // An ordered quarantine ignores `room`, so its result is that of a failure with room.
            let [_, _, failed, ..] = expected;
            let (after, consequence) =
                row(before).after(QuarantineOrdered, 20_000, false, &QuarantineOptions::default());
            assert_eq!(after.standing, failed, "ordered while {before:?}");
            assert_ne!(consequence, HealthTransition::Alert);
        }
    }

    #[test]
    fn quarantined_worker_has_to_pass_probation() {
        let options = QuarantineOptions::default();
        let (mut worker, consequence) = Quarantine::default().after(Failed, 0, true, &options);
        assert_eq!((worker.slots(16, &options), consequence), (0, HealthTransition::Changed));
        assert_eq!(worker.deadline_ms(), Some(30_000));
        assert_eq!(worker.after(TimeAdvanced, 29_999, true, &options), (worker, HealthTransition::None));
        worker = worker.after(TimeAdvanced, 30_000, true, &options).0;
        assert_eq!((worker.slots(16, &options), worker.slots(1, &options)), (2, 1));
        for _ in 0..4 {
            let (next, consequence) = worker.after(Succeeded, 40_000, true, &options);
            assert_eq!(consequence, HealthTransition::None);
            worker = next;
        }
        let (worker, consequence) = worker.after(Succeeded, 40_000, true, &options);
        assert_eq!((worker.standing, consequence), (Active, HealthTransition::Changed));
        assert_eq!(worker.slots(16, &options), 16);
    }

    #[test]
    fn worker_silent_in_quarantine_gets_no_slots_until_heard() {
        let options = QuarantineOptions::default();
        let worker =
            Quarantine::default().after(Suspected, 0, true, &options).0.after(Failed, 0, true, &options).0;
        let (worker, consequence) = worker.after(TimeAdvanced, 30_000, true, &options);
        assert_eq!(
            (worker.standing, consequence),
            (Suspect { on_probation: true }, HealthTransition::Changed)
        );
        assert_eq!(worker.slots(16, &options), 0);
        let worker = worker.after(Heard, 90_000, true, &options).0;
        assert_eq!(worker.standing, Probation { successes: 0 });
    }

    #[test]
    fn quarantine_length_grows_up_to_cap_and_resets_after_forget_time() {
        let options = QuarantineOptions { longest_ms: 100_000, ..QuarantineOptions::default() };
        let mut worker = Quarantine::default();
        let mut now_ms = 0;
        for length_ms in [30_000, 60_000, 90_000, 100_000, 100_000] {
            worker = worker.after(Failed, now_ms, true, &options).0;
            assert_eq!(worker.deadline_ms(), Some(now_ms + length_ms));
            now_ms += length_ms + 5;
        }
        for _ in 0..5 {
            worker = worker.after(Succeeded, now_ms, true, &options).0;
        }
        now_ms += options.forget_after_ms;
        worker = worker.after(Failed, now_ms, true, &options).0;
        assert_eq!((worker.deadline_ms(), worker.times), (Some(now_ms + 30_000), 1));
    }

    #[test]
    fn a_tenth_of_the_workers_but_always_one_may_be_in_quarantine() {
        let options = QuarantineOptions::default();
        let cases =
            [(0, 0, true), (0, 1, true), (1, 5, false), (1, 19, false), (1, 20, true), (2, 20, false)];
        for (quarantined, workers, room) in cases {
            assert_eq!(options.has_room(quarantined, workers), room, "{quarantined} of {workers}");
        }
    }

    #[test]
    fn failure_beyond_quarantine_cap_raises_alert_instead() {
        let options = QuarantineOptions::default();
        let cases = [
            (Active, Active),
            (Suspect { on_probation: false }, Suspect { on_probation: false }),
            (Probation { successes: 4 }, Probation { successes: 0 }),
        ];
        for (before, after) in cases {
            let expected = (row(after), HealthTransition::Alert);
            assert_eq!(row(before).after(Failed, 20_000, false, &options), expected);
        }
        let quarantined = row(Quarantined { until_ms: 30_000, silent: false });
        let expected = (quarantined, HealthTransition::None);
        assert_eq!(quarantined.after(Failed, 20_000, false, &options), expected, "it is there already");
    }

    #[test]
    fn quarantine_options_validation_lists_every_error() {
        QuarantineOptions::default().validate().unwrap();
        let wrong = QuarantineOptions {
            first_ms: 0,
            longest_ms: limits::QUARANTINE_MS + 1,
            probation_slots: 0,
            at_most_permille: 1_001,
            ..QuarantineOptions::default()
        };
        assert_eq!(wrong.validate().unwrap_err().len(), 5, "forgetting would come before the end, too");
    }
}
