//! Judges a new version by what was measured. It has no clock and no IO, so that recorded measurements give the same
//! verdict again.

use std::collections::BTreeMap;
use std::fmt;

/// How many more percent of the tasks may fail on the new version than on the old one.
const MAX_MORE_FAILURES_PERCENT: u64 = 5;
/// A single failure may have any cause.
const MIN_FAILURES: u64 = 2;
/// The median latency of the new version may be this many times that of the old one, and the tolerance longer.
const MAX_LATENCY_FACTOR: u64 = 3;
/// Medians of fewer probes say nothing.
const MIN_LATENCIES: usize = 5;
/// One restart may be the machine's fault.
const MAX_RESTARTS: u32 = 1;
/// Samples that trust in a version needs, however short the time is, and a verdict about its latency: a busy moment must
/// not look like a slow version.
const MIN_SAMPLES: u32 = 3;
const MIN_LATENCY_SAMPLES: u32 = 2;
/// Positions of the log whose hashes are remembered.
const MAX_POSITIONS: usize = 1_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    pub ended: u64,
    pub failed: u64,
}

/// The work of the workers of one version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Work {
    /// Tasks that must succeed.
    pub probes: Count,
    pub latencies_ms: Vec<u64>,
    /// Attempts of all tasks. Those failed that the worker could not run.
    pub attempts: Count,
}

/// The hash of a server's state at a position of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateHash {
    pub server: String,
    pub is_new: bool,
    pub index: u64,
    pub hash: String,
}

/// Measurements of a moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sample {
    pub new: Work,
    /// Empty when no worker has the old version any more.
    pub old: Work,
    /// Restarts of nodes of the new version.
    pub restarts: u32,
    pub states: Vec<StateHash>,
    /// A server that has exited because its state differs.
    pub diverged: Option<String>,
}

impl Sample {
    /// Whether the exits of nodes prove a fault, whatever probes would show.
    pub fn has_fatal_exits(&self) -> bool {
        self.diverged.is_some() || self.restarts > MAX_RESTARTS
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    Errors { new_percent: u64, old_percent: u64 },
    Latency { new_ms: u64, limit_ms: u64 },
    Restarts(u32),
    DivergingState { server: String },
}

impl fmt::Display for Fault {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Errors { new_percent, old_percent } => {
                write!(
                    to,
                    "{new_percent} % of the tasks fail on the new version, {old_percent} % on the old one"
                )
            }
            Fault::Latency { new_ms, limit_ms } => {
                write!(to, "tasks take {new_ms} ms on the new version, and the limit is {limit_ms} ms")
            }
            Fault::Restarts(count) => write!(to, "nodes of the new version have restarted {count} times"),
            Fault::DivergingState { server } => {
                write!(to, "the state of {server} differs from that of the other servers")
            }
        }
    }
}

fn median(values: &[u64]) -> Option<u64> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    if sorted.len() < MIN_LATENCIES { None } else { sorted.get(sorted.len() / 2).copied() }
}

impl Count {
    pub fn add(&mut self, other: Count) {
        self.ended += other.ended;
        self.failed += other.failed;
    }

    fn failed_percent(self) -> u64 {
        (100 * self.failed).checked_div(self.ended).unwrap_or(0)
    }
}

impl Work {
    fn add(&mut self, other: &Work) {
        self.probes.add(other.probes);
        self.attempts.add(other.attempts);
        self.latencies_ms.extend(&other.latencies_ms);
    }
}

/// The measurements of one step.
#[derive(Debug, Clone, Default)]
pub struct Judge {
    new: Work,
    old: Work,
    /// The old version in earlier steps: the last ones have no old workers to compare with.
    before: Work,
    samples: u32,
    /// How much longer tasks may take than before.
    tolerance_ms: u64,
    needs_states: bool,
    states: BTreeMap<u64, Vec<StateHash>>,
}

impl Judge {
    /// Forgets the new version's measurements. `needs_states` asks for a hash of a new server that can be compared.
    pub fn begin(&mut self, tolerance_ms: u64, needs_states: bool) {
        let before = if self.old.probes.ended > 0 { &mut self.old } else { &mut self.before };
        *self = Judge { before: std::mem::take(before), tolerance_ms, needs_states, ..Judge::default() };
    }

    /// Whether a new server's state was compared with another one's.
    fn has_compared(&self) -> bool {
        self.states.values().any(|found| found.len() > 1 && found.iter().any(|one| one.is_new))
    }

    /// On full workers, the probes of both versions fail alike.
    fn completed_probes(&self) -> u64 {
        self.new.probes.ended.saturating_sub(self.new.probes.failed)
    }

    /// Whether there are enough measurements to trust the new version.
    pub fn is_sure(&self) -> bool {
        self.samples >= MIN_SAMPLES
            && self.completed_probes() >= MIN_LATENCIES as u64
            && (!self.needs_states || self.has_compared())
    }

    /// The missing measurements, for people.
    pub fn missing(&self) -> String {
        let states = if self.needs_states && !self.has_compared() { ", no comparable state" } else { "" };
        format!("{} samples, {} completed probes{states}", self.samples, self.completed_probes())
    }

    fn compare_states(&mut self, states: &[StateHash]) -> Option<Fault> {
        for state in states {
            let known = self.states.entry(state.index).or_default();
            if known.iter().any(|one| one.server == state.server && one.hash == state.hash) {
                continue;
            }
            known.push(state.clone());
            if known.iter().any(|one| one.hash != state.hash) {
                // The fewest servers have the wrong state. Of two servers, the new one is suspected.
                let support = |one: &StateHash| known.iter().filter(|other| other.hash == one.hash).count();
                let wrong = known.iter().min_by_key(|one| (support(one), !one.is_new))?;
                return Some(Fault::DivergingState { server: wrong.server.clone() });
            }
        }
        while self.states.len() > MAX_POSITIONS {
            self.states.pop_first();
        }
        None
    }

    /// Adds a sample. Returns the fault that it proves.
    pub fn add(&mut self, sample: &Sample) -> Option<Fault> {
        self.samples += 1;
        self.new.add(&sample.new);
        self.old.add(&sample.old);
        if let Some(server) = &sample.diverged {
            return Some(Fault::DivergingState { server: server.clone() });
        }
        if let Some(fault) = self.compare_states(&sample.states) {
            return Some(fault);
        }
        if sample.restarts > MAX_RESTARTS {
            return Some(Fault::Restarts(sample.restarts));
        }
        let old = if self.old.probes.ended > 0 { &self.old } else { &self.before };
        // Many other tasks would hide failed probes, so that both are judged apart.
        for (new, old) in [(self.new.probes, old.probes), (self.new.attempts, old.attempts)] {
            let (new_percent, old_percent) = (new.failed_percent(), old.failed_percent());
            if new.failed >= MIN_FAILURES && new_percent > old_percent + MAX_MORE_FAILURES_PERCENT {
                return Some(Fault::Errors { new_percent, old_percent });
            }
        }
        if self.samples < MIN_LATENCY_SAMPLES {
            return None;
        }
        let old_ms = median(&old.latencies_ms).unwrap_or(0);
        let limit_ms = old_ms * MAX_LATENCY_FACTOR + self.tolerance_ms;
        median(&self.new.latencies_ms)
            .filter(|new_ms| *new_ms > limit_ms)
            .map(|new_ms| Fault::Latency { new_ms, limit_ms })
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn work(ended: u64, failed: u64, latency_ms: u64) -> Work {
        let latencies_ms = vec![latency_ms; ended as usize];
        Work { probes: Count { ended, failed }, latencies_ms, attempts: Count::default() }
    }

    pub fn state(server: &str, is_new: bool, index: u64, hash: &str) -> StateHash {
        StateHash { server: server.to_owned(), is_new, index, hash: hash.to_owned() }
    }

    fn judged(samples: &[Sample]) -> (Judge, Option<Fault>) {
        let mut judge = Judge::default();
        judge.begin(500, true);
        let fault = samples.iter().find_map(|sample| judge.add(sample));
        (judge, fault)
    }

    #[test]
    fn healthy_version_is_trusted_after_enough_measurements() {
        // Recorded from a canary of the rehearsal: both versions on a busy machine.
        let sample = |new_ms, old_ms, index| Sample {
            new: work(5, 0, new_ms),
            old: work(5, 0, old_ms),
            restarts: 1,
            states: vec![state("a", false, index, "x"), state("b", true, index, "x")],
            diverged: None,
        };
        let samples = [sample(210, 180, 7), sample(640, 590, 8), sample(150, 300, 9)];
        let (judge, fault) = judged(&samples[..2]);
        assert!(fault.is_none() && !judge.is_sure());
        let (judge, fault) = judged(&samples);
        assert!(fault.is_none() && judge.is_sure(), "{}", judge.missing());
        let alone = Sample { states: Vec::new(), ..samples[0].clone() };
        let (judge, _) = judged(&[alone.clone(), alone.clone(), alone]);
        assert!(!judge.is_sure() && judge.missing().ends_with("no comparable state"));
    }

    #[test]
    fn failures_count_only_beyond_those_of_the_old_version() {
        let of = |new, old| judged(&[Sample { new, old, ..Sample::default() }]).1;
        assert_eq!(of(work(20, 1, 9), work(20, 0, 9)), None, "a single failure");
        assert_eq!(of(work(20, 10, 9), work(20, 9, 9)), None, "tasks that fail everywhere");
        let fault = of(work(20, 3, 9), work(20, 1, 9));
        assert_eq!(fault, Some(Fault::Errors { new_percent: 15, old_percent: 5 }));
        // All probes succeed, and every tenth attempt does not start.
        let busy = Work { attempts: Count { ended: 1_000, failed: 100 }, ..work(5, 0, 9) };
        assert_eq!(of(busy, work(5, 0, 9)), Some(Fault::Errors { new_percent: 10, old_percent: 0 }));
    }

    #[test]
    fn latency_is_compared_with_old_workers_also_after_they_are_gone() {
        let mut judge = Judge::default();
        judge.begin(500, false);
        let both = Sample { new: work(5, 0, 1_000), old: work(5, 0, 300), ..Sample::default() };
        assert_eq!((judge.add(&both), judge.add(&both)), (None, None));
        judge.begin(500, false);
        let slow = Sample { new: work(5, 0, 1_500), ..Sample::default() };
        assert_eq!(judge.add(&slow), None, "a busy moment");
        assert_eq!(judge.add(&slow), Some(Fault::Latency { new_ms: 1_500, limit_ms: 1_400 }));
    }

    #[test]
    fn restarts_and_diverging_states_are_faults() {
        let restarted = Sample { restarts: 2, ..Sample::default() };
        assert_eq!(judged(&[restarted]).1, Some(Fault::Restarts(2)));
        let at = |states: Vec<StateHash>| Sample { states, ..Sample::default() };
        // The hashes of one position come in different samples.
        let samples = [
            at(vec![state("a", false, 7, "x"), state("b", false, 7, "x")]),
            at(vec![state("a", false, 9, "z"), state("c", true, 7, "y")]),
        ];
        assert_eq!(judged(&samples).1, Some(Fault::DivergingState { server: "c".to_owned() }));
        // Two new servers are right, and the old one has the wrong state.
        let samples =
            [at(vec![state("a", true, 7, "x"), state("b", true, 7, "x"), state("c", false, 7, "y")])];
        assert_eq!(judged(&samples).1, Some(Fault::DivergingState { server: "c".to_owned() }));
        let samples = [at(vec![state("c", true, 7, "y"), state("a", false, 7, "x")])];
        assert_eq!(judged(&samples).1, Some(Fault::DivergingState { server: "c".to_owned() }));
        let ended = Sample { diverged: Some("c".to_owned()), ..Sample::default() };
        assert_eq!(judged(&[ended]).1, Some(Fault::DivergingState { server: "c".to_owned() }));
    }
}
