//! Leases: a worker stops its attempts before the leader assigns them to another worker.
//!
//! The worker's lease starts when it *sends* a heartbeat that is acknowledged. The leader's grant starts when it
//! *receives* that heartbeat, which is never earlier. Let L be the length of a lease, and d the drift: the most by
//! which one clock runs faster than another. Then the worker's lease ends before L·(1+d) of the leader's time has
//! passed since the grant. Rounding down to milliseconds may hide one more, so the leader waits ⌈L·(1+d)⌉ + 1 (after
//! Gray and Cheriton: "Leases", SOSP 1989).
//!
//! A deposed leader may still consider itself the leader. It grants only while a quorum confirmed it at most U ago by
//! its own clock. Its successor is elected after that confirmation, and waits for ⌈U·(1+d)⌉ + 1 more before it declares
//! any worker lost.

use std::collections::BTreeMap;

use crate::detector::Observer;
use crate::error::HealthError;
use crate::limits;
use crate::options::Checks;

/// Options of both sides of a lease. They must be the same on every node of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseOptions {
    /// Time for which a worker may run without an acknowledgement, by its own clock, in milliseconds; 10 to a day.
    pub length_ms: u64,
    /// Maximum by which one node's clock runs faster than another's, in thousandths; 0 to 500.
    pub drift_permille: u64,
    /// A leader grants nothing when its last confirmation by a quorum is older than this, in milliseconds; 1 to a day.
    pub unconfirmed_ms: u64,
    /// A leader is late when the gap between two of its ticks exceeds this, in milliseconds; 1 to `length_ms`.
    pub longest_tick_gap_ms: u64,
    /// Maximum number of workers; 1 to [`limits::PEERS`].
    pub workers: usize,
}

impl Default for LeaseOptions {
    fn default() -> LeaseOptions {
        LeaseOptions {
            length_ms: 3_000,
            drift_permille: 10,
            unconfirmed_ms: 1_000,
            longest_tick_gap_ms: 1_000,
            workers: 10_000,
        }
    }
}

impl LeaseOptions {
    /// Checks every bound.
    ///
    /// # Errors
    /// [`HealthError::Options`], which lists every option outside its bounds.
    pub fn validate(&self) -> Result<(), HealthError> {
        let mut checks = Checks::default();
        checks.within("length_ms", self.length_ms, 10..=limits::OPTION_MS);
        checks.within("drift_permille", self.drift_permille, 0..=500);
        checks.within("unconfirmed_ms", self.unconfirmed_ms, 1..=limits::OPTION_MS);
        checks.within("longest_tick_gap_ms", self.longest_tick_gap_ms, 1..=self.length_ms);
        checks.within("workers", self.workers as u64, 1..=limits::PEERS as u64);
        checks.finish("lease")
    }

    /// The most that another node's clock counts while one clock counts `length_ms`, with the rounding.
    fn stretched_ms(&self, length_ms: u64) -> u64 {
        length_ms.saturating_mul(1_000 + self.drift_permille).div_ceil(1_000).saturating_add(1)
    }

    /// The least that another node's clock counts while one clock counts `elapsed_ms`. The inverse of `stretched_ms`.
    pub fn shrunk_ms(&self, elapsed_ms: u64) -> u64 {
        elapsed_ms.saturating_sub(1).saturating_mul(1_000) / (1_000 + self.drift_permille)
    }

    /// Time between a grant and the loss of the worker, in milliseconds.
    pub fn period_ms(&self) -> u64 {
        self.stretched_ms(self.length_ms)
    }

    /// The same time for a new leader that has received no heartbeat of the worker, in milliseconds.
    pub fn failover_period_ms(&self) -> u64 {
        self.period_ms().saturating_add(self.stretched_ms(self.unconfirmed_ms))
    }
}

/// The worker's side of a lease.
///
/// ```
/// use grey_health::{LeaseOptions, WorkerLease};
///
/// let mut lease = WorkerLease::new(&LeaseOptions { length_ms: 1_000, ..LeaseOptions::default() })?;
/// let heartbeat = lease.sending(0);
/// lease.acknowledged(heartbeat);
/// assert!(lease.is_held(999));
/// assert!(lease.ended(1_000), "kill the attempts");
/// assert!(!lease.ended(1_001), "they were killed");
/// # Ok::<(), grey_health::HealthError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerLease {
    length_ms: u64,
    /// Send times of the heartbeats that may still be acknowledged, by number.
    sent_ms: BTreeMap<u64, u64>,
    next: u64,
    ends_ms: u64,
    /// Whether there is a lease whose end [`ended`](WorkerLease::ended) has not reported yet.
    running: bool,
}

impl WorkerLease {
    /// A worker without a lease.
    ///
    /// # Errors
    /// [`HealthError::Options`].
    pub fn new(options: &LeaseOptions) -> Result<WorkerLease, HealthError> {
        options.validate()?;
        let length_ms = options.length_ms;
        Ok(WorkerLease { length_ms, sent_ms: BTreeMap::new(), next: 1, ends_ms: 0, running: false })
    }

    /// Records that a heartbeat is about to be sent. Call it before the bytes leave the node. Returns the number that
    /// the heartbeat carries and its acknowledgement repeats.
    pub fn sending(&mut self, now_ms: u64) -> u64 {
        let number = self.next;
        self.next += 1;
        self.sent_ms.insert(number, now_ms);
        while self.sent_ms.len() > limits::HEARTBEATS_IN_FLIGHT {
            self.sent_ms.pop_first();
        }
        number
    }

    /// Records an acknowledgement. The lease counts from the time at which that heartbeat was sent. An unknown number
    /// changes nothing.
    pub fn acknowledged(&mut self, number: u64) {
        let Some(sent_ms) = self.sent_ms.get(&number).copied() else { return };
        self.sent_ms = self.sent_ms.split_off(&(number + 1));
        self.ends_ms = self.ends_ms.max(sent_ms.saturating_add(self.length_ms));
        self.running = true;
    }

    /// Whether attempts may run.
    pub fn is_held(&self, now_ms: u64) -> bool {
        now_ms < self.ends_ms
    }

    /// The end of the lease without a further acknowledgement; `None` when it has ended. Call
    /// [`ended`](WorkerLease::ended) then.
    pub fn ends_ms(&self) -> Option<u64> {
        self.running.then_some(self.ends_ms)
    }

    /// Whether the lease has ended since the last call. If so, kill every attempt.
    pub fn ended(&mut self, now_ms: u64) -> bool {
        let ended = self.running && !self.is_held(now_ms);
        self.running &= !ended;
        ended
    }
}

/// The leader's response to a worker's heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grant {
    /// The lease is renewed: acknowledge the heartbeat.
    Given,
    /// No quorum has confirmed this leader recently: do not acknowledge.
    Unconfirmed,
    /// The worker was declared lost, and has to register again: do not acknowledge.
    Gone,
    /// The worker is not registered: do not acknowledge.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Granted {
    until_ms: u64,
    gone: bool,
}

/// The leader's side of all leases. Create a new one whenever a node becomes leader.
///
/// ```
/// use grey_health::{Grant, LeaderLeases, LeaseOptions};
///
/// let options = LeaseOptions { length_ms: 1_000, drift_permille: 10, ..LeaseOptions::default() };
/// let mut leases = LeaderLeases::new(options, ["w1"], 0)?;
/// assert_eq!(leases.received(&"w1", 300), Grant::Given);
/// leases.quorum_confirmed(900);
/// # for now_ms in (0..2_000).step_by(500) { leases.tick(now_ms); }
/// // After a failover it waits for leases that an earlier leader may have granted.
/// assert!(leases.tick(2_021).is_empty());
/// assert_eq!(leases.tick(2_022), ["w1"]);
/// assert_eq!(leases.received(&"w1", 2_100), Grant::Gone);
/// # Ok::<(), grey_health::HealthError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderLeases<K> {
    options: LeaseOptions,
    observer: Observer,
    confirmed_ms: u64,
    workers: BTreeMap<K, Granted>,
}

impl<K: Ord + Clone> LeaderLeases<K> {
    /// Starts at the moment in which this node becomes leader, since the election is a confirmation by a quorum.
    /// `workers` are those of the state: an earlier leader may have granted a lease to any of them.
    ///
    /// # Errors
    /// [`HealthError::Options`], and [`HealthError::Full`] when there are more workers than the limit.
    pub fn new(
        options: LeaseOptions,
        workers: impl IntoIterator<Item = K>,
        now_ms: u64,
    ) -> Result<LeaderLeases<K>, HealthError> {
        options.validate()?;
        let until_ms = now_ms.saturating_add(options.failover_period_ms());
        let workers: BTreeMap<K, Granted> =
            workers.into_iter().map(|worker| (worker, Granted { until_ms, gone: false })).collect();
        if workers.len() > options.workers {
            return Err(HealthError::Full { part: "lease", limit: options.workers });
        }
        let observer = Observer::new(options.longest_tick_gap_ms, now_ms);
        Ok(LeaderLeases { options, observer, confirmed_ms: now_ms, workers })
    }

    /// Registers a worker, for the first time or again after its loss. It never shortens an earlier grant.
    ///
    /// # Errors
    /// [`HealthError::Full`] at the limit of workers.
    pub fn register(&mut self, worker: K, now_ms: u64) -> Result<(), HealthError> {
        if !self.workers.contains_key(&worker) && self.workers.len() >= self.options.workers {
            return Err(HealthError::Full { part: "lease", limit: self.options.workers });
        }
        let period_ms = self.options.period_ms();
        let granted = self.workers.entry(worker).or_insert(Granted { until_ms: 0, gone: false });
        granted.until_ms = granted.until_ms.max(now_ms.saturating_add(period_ms));
        granted.gone = false;
        Ok(())
    }

    /// Forgets a worker. Returns whether it was registered.
    pub fn remove(&mut self, worker: &K) -> bool {
        self.workers.remove(worker).is_some()
    }

    /// Records that a quorum confirmed this leader. `asked_ms` is the time of the request, not of the responses.
    pub fn quorum_confirmed(&mut self, asked_ms: u64) {
        self.confirmed_ms = self.confirmed_ms.max(asked_ms);
    }

    /// Records a worker's heartbeat.
    pub fn received(&mut self, worker: &K, now_ms: u64) -> Grant {
        let confirmed = now_ms.saturating_sub(self.confirmed_ms) <= self.options.unconfirmed_ms;
        let period_ms = self.options.period_ms();
        match self.workers.get_mut(worker) {
            None => Grant::Unknown,
            Some(granted) if granted.gone => Grant::Gone,
            Some(_) if !confirmed => Grant::Unconfirmed,
            Some(granted) => {
                granted.until_ms = granted.until_ms.max(now_ms.saturating_add(period_ms));
                Grant::Given
            }
        }
    }

    /// Returns the workers that are lost from now on, in order. Their leases have ended, and they get no other before
    /// they register again. A late tick declares no worker lost and waits for another period, because heartbeats may be
    /// queued.
    pub fn tick(&mut self, now_ms: u64) -> Vec<K> {
        let late = self.observer.tick(now_ms);
        let again_ms = now_ms.saturating_add(self.options.period_ms());
        let mut gone = Vec::new();
        for (key, granted) in self.workers.iter_mut().filter(|(_, granted)| !granted.gone) {
            if late {
                granted.until_ms = granted.until_ms.max(again_ms);
            } else if now_ms >= granted.until_ms {
                granted.gone = true;
                gone.push(key.clone());
            }
        }
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> LeaseOptions {
        LeaseOptions {
            length_ms: 1_000,
            drift_permille: 100,
            unconfirmed_ms: 300,
            longest_tick_gap_ms: 500,
            workers: 2,
        }
    }

    #[test]
    fn lease_starts_when_heartbeat_is_sent_not_when_acknowledged() {
        let mut lease = WorkerLease::new(&options()).unwrap();
        assert!(!lease.is_held(0) && lease.ends_ms().is_none() && !lease.ended(0));
        let (first, second) = (lease.sending(100), lease.sending(600));
        lease.acknowledged(first);
        assert_eq!(lease.ends_ms(), Some(1_100));
        lease.acknowledged(second);
        assert_eq!(lease.ends_ms(), Some(1_600));
        lease.acknowledged(first);
        lease.acknowledged(77);
        assert_eq!(lease.ends_ms(), Some(1_600), "an old or unknown answer renews nothing");
        assert!(!lease.ended(1_599) && lease.ended(1_600) && !lease.ended(1_600));
        let third = lease.sending(2_000);
        lease.acknowledged(third);
        assert!(lease.is_held(2_999) && lease.ended(3_000));
    }

    #[test]
    fn a_worker_remembers_a_bounded_number_of_heartbeats() {
        let mut lease = WorkerLease::new(&options()).unwrap();
        let oldest = lease.sending(0);
        (0..limits::HEARTBEATS_IN_FLIGHT).for_each(|_| assert!(lease.sending(500) > oldest));
        lease.acknowledged(oldest);
        assert_eq!(lease.ends_ms(), None);
    }

    fn ticked(leases: &mut LeaderLeases<u8>, from_ms: u64, to_ms: u64) -> Option<u64> {
        (from_ms..=to_ms).find(|now_ms| !leases.tick(*now_ms).is_empty())
    }

    #[test]
    fn a_worker_is_gone_when_lease_and_drift_have_passed() {
        let mut leases = LeaderLeases::new(options(), [], 0).unwrap();
        leases.register(1, 0).unwrap();
        assert_eq!(ticked(&mut leases, 0, 200), None);
        assert_eq!(leases.received(&1, 200), Grant::Given);
        assert_eq!(ticked(&mut leases, 200, 5_000), Some(200 + 1_100 + 1));
        assert_eq!(leases.received(&1, 1_400), Grant::Gone);
        leases.register(1, 1_400).unwrap();
        leases.quorum_confirmed(1_400);
        assert_eq!(leases.received(&1, 1_400), Grant::Given);
        assert_eq!(leases.received(&2, 1_400), Grant::Unknown);
    }

    #[test]
    fn a_leader_without_a_quorum_grants_nothing() {
        let mut leases = LeaderLeases::new(options(), [1], 0).unwrap();
        assert_eq!(leases.received(&1, 300), Grant::Given);
        assert_eq!(leases.received(&1, 301), Grant::Unconfirmed);
        leases.quorum_confirmed(250);
        assert_eq!(leases.received(&1, 550), Grant::Given);
    }

    #[test]
    fn new_leader_waits_out_leases_granted_by_its_predecessor() {
        let mut leases = LeaderLeases::new(options(), [1], 50).unwrap();
        assert_eq!(ticked(&mut leases, 50, 5_000), Some(50 + 1_101 + 331));
    }

    #[test]
    fn late_leader_declares_no_worker_lost() {
        let mut leases = LeaderLeases::new(options(), [1], 0).unwrap();
        assert_eq!(leases.tick(9_000), [0u8; 0]);
        assert_eq!(ticked(&mut leases, 9_000, 12_000), Some(9_000 + 1_101));
    }

    #[test]
    fn shrunk_time_reaches_a_length_exactly_when_its_stretched_time_has_passed() {
        for length_ms in [1, 10, 999, 3_000, 600_000] {
            let stretched_ms = options().stretched_ms(length_ms);
            assert!(options().shrunk_ms(stretched_ms) >= length_ms);
            assert!(options().shrunk_ms(stretched_ms - 1) < length_ms);
        }
    }

    #[test]
    fn options_and_workers_are_bounded() {
        LeaseOptions::default().validate().unwrap();
        let wrong = LeaseOptions { length_ms: 0, drift_permille: 501, ..options() };
        let Err(HealthError::Options { problems, .. }) = wrong.validate() else { panic!("they passed") };
        let fields: Vec<&str> = problems.iter().map(|problem| problem.field).collect();
        assert_eq!(fields, ["length_ms", "drift_permille", "longest_tick_gap_ms"]);
        let full = HealthError::Full { part: "lease", limit: 2 };
        assert_eq!(LeaderLeases::new(options(), [1, 2, 3], 0).unwrap_err(), full);
        let mut leases = LeaderLeases::new(options(), [1, 2], 0).unwrap();
        assert_eq!(leases.register(3, 0).unwrap_err(), full);
    }
}
