//! Production: a canary among the workers, then all workers, the servers one after another, and the edge.

use std::time::{Duration, Instant};

use super::cluster::{for_each, grey, levels, settle};
use super::driver::{Strategy, take_back, update, updated_to};
use super::engine::{CANARY, EDGE, Engine, Node, PREVIOUS_LEVEL, SERVERS, WHOLE_SIZE, WORKERS};
use super::rollout::{self, Change, Step};
use super::sample::Labels;

const STABLE: Labels = &[("place", "worker"), ("track", "stable")];
const TRYING: Labels = &[("track", "canary")];
const ON_EDGE: Labels = &[("place", "edge")];
/// The most replacements of edge nodes in a row that get their full time. The workflow `deploy` has a time limit.
const MAX_EDGE_ROUNDS: u32 = 3;

pub struct Production<'a> {
    engine: &'a dyn Engine,
    version: &'a str,
    /// Time for nodes to start and to join.
    limit: Duration,
    /// The sets that a rollback may change.
    sets: &'static [&'static str],
    /// Number of workers, without those on the edge.
    workers: u32,
    last: Option<Change>,
}

/// Number of workers that are so many percent, at least one.
fn share(workers: u32, percent: u32) -> u32 {
    (workers * percent).div_ceil(100).max(1)
}

impl<'a> Production<'a> {
    /// Without a canary, as an interrupted rollout leaves it.
    pub fn new(engine: &'a dyn Engine, version: &'a str, limit: Duration) -> Result<Production<'a>, String> {
        if engine.set(CANARY)?.is_some() {
            return Err("another rollout has not ended; `cargo xtask deploy production --rollback` ends it"
                .to_owned());
        }
        Production::to_take_back(engine, version, limit)
    }

    /// For a rollback, also of an interrupted rollout.
    pub fn to_take_back(
        engine: &'a dyn Engine,
        version: &'a str,
        limit: Duration,
    ) -> Result<Production<'a>, String> {
        let now = engine.set(WORKERS)?.ok_or("there are no workers")?.size;
        let whole = match engine.set(CANARY)? {
            Some(_) => engine.noted(CANARY, WHOLE_SIZE)?.and_then(|size| size.parse().ok()),
            None => None,
        };
        let workers = whole.unwrap_or(now);
        Ok(Production { engine, version, limit, sets: &[EDGE, WORKERS, SERVERS], workers, last: None })
    }

    /// The same for the edge nodes alone.
    pub fn on_edge(self) -> Production<'a> {
        Production { sets: &[EDGE], ..self }
    }

    fn servers(&self) -> Result<u32, String> {
        Ok(self.engine.set(SERVERS)?.ok_or("there are no servers")?.size)
    }

    /// The steps of the rollout. One that was interrupted goes on with its last step, and a complete one has none.
    pub fn steps(&self) -> Result<Vec<Step>, String> {
        let has_edge = self.engine.set(EDGE)?.is_some_and(|edge| edge.size > 0);
        let mut steps = rollout::canary(self.servers()?, has_edge);
        if self.engine.set(WORKERS)?.is_some_and(|workers| workers.version == self.version) {
            let (new, old): (Vec<Node>, Vec<Node>) =
                self.engine.nodes()?.into_iter().partition(|node| node.version == self.version);
            let (in_force, understood) = levels(self.engine)?;
            if old.is_empty() && in_force >= understood {
                return Ok(Vec::new());
            }
            let last = match new.iter().filter(|node| node.set == SERVERS).count() {
                0 => Change::Workers(100),
                servers => Change::Servers(servers.try_into().unwrap_or(u32::MAX)),
            };
            steps.drain(..steps.iter().position(|step| step.change == last).unwrap_or(0));
        }
        Ok(steps)
    }

    fn limit_of(&self, set: &str, size: u32) -> Duration {
        // An edge node is drained before its successor starts.
        if set == EDGE { self.limit * 2 * size.clamp(1, MAX_EDGE_ROUNDS) } else { self.limit }
    }

    fn settle(&self, set: &str, size: u32, updated: u32) -> Result<(), String> {
        settle(self.engine, set, size, self.version, updated, self.limit_of(set, size))
    }

    fn part(&self, percent: u32) -> Result<(), String> {
        let count = share(self.workers, percent);
        if self.engine.set(CANARY)?.is_none() {
            self.engine.copy(WORKERS, CANARY, self.version, count, "canary")?;
            self.engine.note(CANARY, WHOLE_SIZE, &self.workers.to_string())?;
        } else {
            self.engine.resize(CANARY, count)?;
        }
        self.settle(CANARY, count, count)?;
        // The only worker of a small cluster stays.
        let rest = self.workers.saturating_sub(count).max(1);
        self.engine.resize(WORKERS, rest)?;
        self.settle(WORKERS, rest, 0)
    }

    fn whole(&self) -> Result<(), String> {
        update(self.engine, WORKERS, self.version, 0)?;
        self.engine.resize(WORKERS, self.workers)?;
        self.settle(WORKERS, self.workers, self.workers)?;
        self.engine.set(CANARY)?.map_or(Ok(()), |_| self.engine.delete(CANARY))
    }

    fn servers_from(&self, count: u32) -> Result<(), String> {
        let size = self.servers()?;
        if self.engine.set(SERVERS)?.is_some_and(|servers| servers.version != self.version) {
            let understood = levels(self.engine)?.1.to_string();
            self.engine.note(SERVERS, PREVIOUS_LEVEL, &understood)?;
        }
        update(self.engine, SERVERS, self.version, size.saturating_sub(count))?;
        self.settle(SERVERS, size, count)
    }

    /// Whether the earlier version of the servers does not understand the feature level in force.
    fn must_servers_stay(&self) -> Result<bool, String> {
        let noted = self.engine.noted(SERVERS, PREVIOUS_LEVEL)?.and_then(|level| level.parse::<u64>().ok());
        match noted {
            Some(understood) => Ok(levels(self.engine)?.0 > understood),
            None => Ok(false),
        }
    }

    fn settle_back(&self, set: &str) -> Result<(), String> {
        let Some(now) = self.engine.set(set)? else { return Ok(()) };
        settle(self.engine, set, now.size, &now.version, now.size, self.limit_of(set, now.size))
    }
}

impl Strategy for Production<'_> {
    fn change(&mut self, change: Change) -> Result<(), String> {
        self.last = Some(change);
        match change {
            Change::Workers(100) => self.whole(),
            Change::Workers(percent) => self.part(percent),
            Change::Servers(count) => self.servers_from(count),
            Change::Edge => {
                let size = self.engine.set(EDGE)?.ok_or("there are no edge nodes")?.size;
                update(self.engine, EDGE, self.version, 0)?;
                self.settle(EDGE, size, size)
            }
            Change::FeatureLevel => grey(self.engine, "cluster upgrade").map(drop),
            Change::Green | Change::Switch => Err("production has no colours".to_owned()),
        }
    }

    fn labels(&self) -> (Labels, Option<Labels>) {
        match self.last {
            Some(Change::Workers(1..100)) => (TRYING, Some(STABLE)),
            Some(Change::Edge) => (ON_EDGE, None),
            _ => (STABLE, None),
        }
    }

    fn roll_back(&mut self, wrong_server: Option<&str>) -> Result<Duration, String> {
        let begun = Instant::now();
        let mut updated = Vec::new();
        for set in self.sets {
            // A note may be older than the rollout of this version.
            updated.extend((updated_to(self.engine, set)?.as_deref() == Some(self.version)).then_some(*set));
        }
        let must_stay = updated.contains(&SERVERS) && self.must_servers_stay()?;
        updated.retain(|set| !must_stay || *set != SERVERS);
        let has_canary = self.sets.contains(&WORKERS) && self.engine.set(CANARY)?.is_some();
        let is_replaced = |node: &Node| {
            node.version == self.version
                && ((node.set == CANARY && has_canary) || updated.contains(&node.set.as_str()))
        };
        let nodes = self.engine.nodes()?;
        let new: Vec<String> = nodes.into_iter().filter(is_replaced).map(|node| node.name).collect();
        // From now on the new version gets no tasks. A node that never joined cannot be cordoned, and has none.
        let _ = for_each(self.engine, "node cordon", &new);
        for set in &updated {
            take_back(self.engine, set, wrong_server.filter(|_| *set == SERVERS))?;
        }
        if has_canary {
            self.engine.resize(WORKERS, self.workers)?;
        }
        let mut changed =
            self.sets.iter().filter(|set| updated.contains(set) || (**set == WORKERS && has_canary));
        changed.try_for_each(|set| self.settle_back(set))?;
        let lasted = begun.elapsed();
        // Until here, the canary tells a repeated rollback which version to take back.
        if has_canary {
            self.engine.delete(CANARY)?;
        }
        if must_stay {
            let reason = "their earlier version does not understand the feature level in force";
            return Err(format!("workers went back, and the servers stay: {reason}"));
        }
        Ok(lasted)
    }
}

/// The version that a rollback takes back: that of the last rollout, unless it has gone back completely.
pub fn last_version(engine: &dyn Engine, is_edge_only: bool) -> Result<String, String> {
    if let Some(canary) = engine.set(CANARY)?.filter(|_| !is_edge_only) {
        return Ok(canary.version);
    }
    let of_workers = engine.set(WORKERS)?.map(|workers| workers.version);
    for set in if is_edge_only { &[EDGE][..] } else { &[WORKERS, SERVERS, EDGE] } {
        let Some(version) = updated_to(engine, set)? else { continue };
        // If the workers went back to the version of this set, its note belongs to an earlier rollout.
        let is_earlier = !is_edge_only && *set != WORKERS && Some(&version) == of_workers.as_ref();
        if !is_earlier {
            return Ok(version);
        }
    }
    Err("there is no earlier version to go back to".to_owned())
}

#[cfg(test)]
mod tests;
