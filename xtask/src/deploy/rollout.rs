//! A rollout as a state machine: events go in, orders come out. It has no clock and no IO.

use std::time::Duration;

use super::judge::{Fault, Judge, Sample};

/// How much longer tasks may take on edge nodes, which are far away.
const EDGE_LATENCY_MS: u64 = 2_500;

/// A change of the environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// So many percent of the workers have the new version.
    Workers(u32),
    /// So many servers have it.
    Servers(u32),
    Edge,
    /// The operator's pod follows, and all sets are checked once more.
    Confirm,
    FeatureLevel,
    /// Servers and workers of the other colour join, without votes.
    Green,
    /// The other colour gets votes, leadership and the tasks.
    Switch,
}

impl Change {
    /// The change in words, for logs and messages.
    pub fn name(self) -> String {
        match self {
            Change::Workers(100) => "all workers have the new version".to_owned(),
            Change::Workers(percent) => format!("{percent} % of the workers have the new version"),
            Change::Servers(count) => format!("{count} server(s) have the new version"),
            Change::Edge => "the edge nodes have the new version".to_owned(),
            Change::Confirm => "the new version runs everywhere".to_owned(),
            Change::FeatureLevel => "the newest feature level is in force".to_owned(),
            Change::Green => "the new version has joined without votes".to_owned(),
            Change::Switch => "the new version leads and runs the tasks".to_owned(),
        }
    }
}

/// A change, and how long it is watched. Nothing watches a change without a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub change: Change,
    pub watch: Duration,
}

pub const fn step(change: Change, minutes: u64) -> Step {
    Step { change, watch: Duration::from_secs(60 * minutes) }
}

/// Staging: tests of the new version before the switch, and again after it.
pub fn blue_green() -> Vec<Step> {
    vec![step(Change::Green, 1), step(Change::Switch, 1), step(Change::Confirm, 0)]
}

/// Production: a canary, all workers, one server after another, the edge. The feature level rises last, because no
/// way leads back from there.
pub fn canary(servers: u32, has_edge: bool) -> Vec<Step> {
    let mut steps =
        vec![step(Change::Workers(10), 10), step(Change::Workers(50), 5), step(Change::Workers(100), 1)];
    steps.extend((1..=servers).map(|count| step(Change::Servers(count), 1)));
    if has_edge {
        steps.push(step(Change::Edge, 1));
    }
    steps.extend([step(Change::Confirm, 0), step(Change::FeatureLevel, 0)]);
    steps
}

/// The edge nodes alone.
pub fn edge() -> Vec<Step> {
    vec![step(Change::Edge, 1), step(Change::Confirm, 0)]
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The ordered change is complete.
    Changed,
    /// The change or the measurement failed.
    Failed(String),
    Sampled(Sample),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    Change(Change),
    Sample,
    /// Take everything back, because of this. The server has a wrong state.
    RollBack {
        reason: String,
        wrong_server: Option<String>,
    },
    Finish,
}

/// Limits that depend on the machines.
#[derive(Debug, Clone, Copy)]
pub struct Tolerance {
    /// How long a step may last beyond its time until there are enough measurements.
    pub delay: Duration,
    /// How much longer tasks may take on a new version.
    pub latency_ms: u64,
}

pub struct Rollout {
    steps: Vec<Step>,
    tolerance: Tolerance,
    position: usize,
    watched_since: Duration,
    judge: Judge,
}

fn roll_back(reason: String) -> Order {
    Order::RollBack { reason, wrong_server: None }
}

impl Rollout {
    pub fn new(steps: Vec<Step>, tolerance: Tolerance) -> Rollout {
        Rollout { steps, tolerance, position: 0, watched_since: Duration::ZERO, judge: Judge::default() }
    }

    /// The first order.
    pub fn begin(&self) -> Order {
        self.steps.first().map_or(Order::Finish, |step| Order::Change(step.change))
    }

    fn advance(&mut self) -> Order {
        self.position += 1;
        self.steps.get(self.position).map_or(Order::Finish, |step| Order::Change(step.change))
    }

    /// The next order. `now` counts from any moment, and may run faster than time.
    pub fn next(&mut self, now: Duration, event: Event) -> Order {
        let Some(step) = self.steps.get(self.position).copied() else { return Order::Finish };
        match event {
            Event::Failed(reason) => roll_back(reason),
            Event::Changed if step.watch.is_zero() => self.advance(),
            Event::Changed => {
                self.watched_since = now;
                let is_edge = step.change == Change::Edge;
                let tolerance_ms = self.tolerance.latency_ms + if is_edge { EDGE_LATENCY_MS } else { 0 };
                let compares_states = match step.change {
                    Change::Servers(_) => {
                        self.steps.iter().any(|step| matches!(step.change, Change::Servers(2..)))
                    }
                    change => matches!(change, Change::Green | Change::Switch),
                };
                self.judge.begin(tolerance_ms, compares_states);
                Order::Sample
            }
            Event::Sampled(sample) => {
                let watched = now.saturating_sub(self.watched_since);
                match self.judge.add(&sample) {
                    Some(fault) => Order::RollBack {
                        reason: fault.to_string(),
                        wrong_server: match fault {
                            Fault::DivergingState { server } => Some(server),
                            _ => None,
                        },
                    },
                    None if watched >= step.watch && self.judge.is_sure() => self.advance(),
                    None if watched >= step.watch + self.tolerance.delay => {
                        roll_back(format!("too little was measured: {}", self.judge.missing()))
                    }
                    None => Order::Sample,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::judge::tests::{state, work};

    const TOLERANCE: Tolerance = Tolerance { delay: Duration::from_secs(60), latency_ms: 500 };

    /// Runs a rollout that gets a sample every 10 s. Returns each change with its time in seconds, and the end.
    fn run(steps: Vec<Step>, sample: impl Fn(Change) -> Sample) -> (Vec<(Change, u64)>, Order) {
        let (mut rollout, mut now, mut changes) =
            (Rollout::new(steps, TOLERANCE), Duration::ZERO, Vec::new());
        let mut order = rollout.begin();
        loop {
            let event = match order {
                Order::Change(change) => {
                    changes.push((change, now.as_secs()));
                    Event::Changed
                }
                Order::Sample => {
                    now += Duration::from_secs(10);
                    Event::Sampled(sample(changes.last().unwrap().0))
                }
                end => return (changes, end),
            };
            order = rollout.next(now, event);
        }
    }

    fn healthy(_: Change) -> Sample {
        let states = vec![state("a", false, 1, "x"), state("b", true, 1, "x")];
        Sample { new: work(5, 0, 100), old: work(5, 0, 100), states, ..Sample::default() }
    }

    #[test]
    fn canary_grows_after_10_and_5_minutes_and_the_level_rises_last() {
        let (changes, end) = run(canary(3, true), healthy);
        let expected = [
            (Change::Workers(10), 0),
            (Change::Workers(50), 600),
            (Change::Workers(100), 900),
            (Change::Servers(1), 960),
            (Change::Servers(2), 1_020),
            (Change::Servers(3), 1_080),
            (Change::Edge, 1_140),
            (Change::Confirm, 1_200),
            (Change::FeatureLevel, 1_200),
        ];
        assert_eq!((changes, end), (expected.to_vec(), Order::Finish));
    }

    #[test]
    fn fault_ends_the_rollout_at_its_step() {
        let (changes, end) = run(canary(3, true), |change| match change {
            Change::Workers(50) => Sample { new: work(9, 4, 100), ..healthy(change) },
            _ => healthy(change),
        });
        assert_eq!(changes.last(), Some(&(Change::Workers(50), 600)));
        assert!(
            matches!(end, Order::RollBack { reason, .. } if reason.starts_with("44 % of the tasks fail"))
        );
        let (changes, end) = run(canary(3, false), |change| match change {
            Change::Servers(2) => Sample { states: vec![state("b", true, 1, "y")], ..healthy(change) },
            _ => healthy(change),
        });
        // A hash without another one of its position proves nothing, and is not enough either.
        assert_eq!(changes.last(), Some(&(Change::Servers(2), 1_020)));
        assert!(matches!(end, Order::RollBack { reason, .. } if reason.contains("no comparable state")));
    }

    #[test]
    fn only_server_needs_no_comparable_state() {
        let (_, end) = run(canary(1, false), |change| Sample { states: Vec::new(), ..healthy(change) });
        assert_eq!(end, Order::Finish);
    }

    #[test]
    fn version_without_a_completed_probe_is_not_trusted() {
        let full = || work(5, 5, 20_000);
        let (changes, end) =
            run(canary(3, false), |change| Sample { new: full(), old: full(), ..healthy(change) });
        assert_eq!(changes.len(), 1);
        assert!(matches!(end, Order::RollBack { reason, .. } if reason.ends_with("0 completed probes")));
    }

    #[test]
    fn failed_change_is_taken_back() {
        let mut rollout = Rollout::new(blue_green(), TOLERANCE);
        assert_eq!(rollout.begin(), Order::Change(Change::Green));
        let order = rollout.next(Duration::ZERO, Event::Failed("no room".to_owned()));
        assert_eq!(order, roll_back("no room".to_owned()));
        assert_eq!(Rollout::new(Vec::new(), TOLERANCE).begin(), Order::Finish);
    }
}
