//! Carries out the orders of a rollout on an environment.

use std::time::{Duration, Instant};

use super::engine::{Engine, PREVIOUS_VERSION};
use super::judge::Sample;
use super::rollout::{Change, Event, Order, Rollout, Step, Tolerance};
use super::sample::{Labels, Sampler};

/// Time between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// How long samples may fail one after another: a container may end while it measures.
const MAX_BLIND_TIME: Duration = Duration::from_secs(60);
/// How long a step may wait for enough measurements.
const MAX_DELAY: Duration = Duration::from_secs(120);
/// How much longer tasks may take on a new version.
const LATENCY_TOLERANCE_MS: u64 = 500;

/// How an environment gets a new version.
pub trait Strategy {
    fn change(&mut self, change: Change) -> Result<(), String>;
    /// Labels of workers with the new version, and of those with the old one while they run tasks.
    fn labels(&self) -> (Labels, Option<Labels>);
    /// Restores the last change before a sample, if the cluster has undone it by itself.
    fn hold(&mut self) -> Result<(), String> {
        Ok(())
    }
    /// Takes everything back, and returns the time until the old version did all the work again.
    fn roll_back(&mut self, wrong_server: Option<&str>) -> Result<Duration, String>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Finished,
    RolledBack { reason: String, lasted: Duration },
}

/// A version on its way into an environment.
pub struct Driver<'a> {
    pub engine: &'a dyn Engine,
    pub version: &'a str,
    /// Steps last this many times shorter than they should.
    pub speed: u32,
}

impl Driver<'_> {
    fn sample(&self, sampler: &mut Sampler<'_>, strategy: &mut dyn Strategy) -> Result<Sample, String> {
        let (begun, (new, old)) = (Instant::now(), strategy.labels());
        loop {
            let held = strategy.hold();
            // Nodes that crash cannot hold their place, and the sample says why.
            let sampled = sampler.sample(new, old);
            match sampled
                .and_then(|sample| if sample.has_fatal_exits() { Ok(sample) } else { held.map(|()| sample) })
            {
                Err(error) if begun.elapsed() > MAX_BLIND_TIME => {
                    return Err(format!("the new version cannot be measured: {error}"));
                }
                Err(_) => std::thread::sleep(Duration::from_secs(1)),
                sampled => return sampled,
            }
        }
    }

    /// Runs a rollout to its end. An error means that the environment needs help.
    pub fn run(&self, steps: Vec<Step>, strategy: &mut dyn Strategy) -> Result<Outcome, String> {
        let mut rollout = Rollout::new(
            steps,
            Tolerance { delay: MAX_DELAY * self.speed, latency_ms: LATENCY_TOLERANCE_MS },
        );
        let mut sampler = Sampler::new(self.engine, self.version)?;
        let begun = Instant::now();
        let mut order = rollout.begin();
        loop {
            let event = match order {
                Order::Change(change) => match strategy.change(change) {
                    Ok(()) => {
                        println!("{:>5} s  {}", begun.elapsed().as_secs(), change.name());
                        Event::Changed
                    }
                    Err(error) => Event::Failed(error),
                },
                Order::Sample => {
                    let next = Instant::now() + SAMPLE_INTERVAL / self.speed;
                    let event = match self.sample(&mut sampler, strategy) {
                        Ok(sample) => Event::Sampled(sample),
                        Err(error) => Event::Failed(error),
                    };
                    std::thread::sleep(next.saturating_duration_since(Instant::now()));
                    event
                }
                Order::RollBack { reason, wrong_server } => {
                    println!("{:>5} s  rolling back: {reason}", begun.elapsed().as_secs());
                    let lasted = strategy
                        .roll_back(wrong_server.as_deref())
                        .map_err(|error| format!("{reason}; the rollback failed, too: {error}"))?;
                    println!("{:>5} s  rolled back", begun.elapsed().as_secs());
                    return Ok(Outcome::RolledBack { reason, lasted });
                }
                Order::Finish => return Ok(Outcome::Finished),
            };
            order = rollout.next(begun.elapsed() * self.speed, event);
        }
    }
}

/// Updates a set, and notes the version before.
pub fn update(engine: &dyn Engine, set: &str, version: &str, from: u32) -> Result<(), String> {
    let now = engine.existing(set)?;
    if now.version != version {
        engine.note(set, PREVIOUS_VERSION, &now.version)?;
    }
    engine.update(set, version, from)
}

/// The version of a set's last update, unless it was taken back completely.
pub fn updated_to(engine: &dyn Engine, set: &str) -> Result<Option<String>, String> {
    let (Some(now), Some(before)) = (engine.set(set)?, engine.noted(set, PREVIOUS_VERSION)?) else {
        return Ok(None);
    };
    // After an interrupted rollback, only some of its nodes have that version.
    let of_nodes = engine.nodes()?.into_iter().filter(|node| node.set == set).map(|node| node.version);
    Ok([now.version].into_iter().chain(of_nodes).find(|version| *version != before))
}
