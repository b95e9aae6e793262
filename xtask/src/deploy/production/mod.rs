//! Production: a canary among the workers, then all workers, the servers one after another, and the edge.

use std::time::{Duration, Instant};

use super::cluster::{for_each, grey, levels, settle};
use super::driver::{Strategy, take_back, update};
use super::engine::{
    CANARY, EDGE, Engine, Node, PREVIOUS_LEVEL, PREVIOUS_VERSION, SERVERS, WHOLE_SIZE, WORKERS,
};
use super::rollout::Change;
use super::sample::Labels;

const STABLE: Labels = &[("place", "worker"), ("track", "stable")];
const TRYING: Labels = &[("track", "canary")];
const ON_EDGE: Labels = &[("place", "edge")];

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

    /// Whether a rollback would change anything.
    pub fn has_earlier(&self) -> Result<bool, String> {
        for set in self.sets {
            if self.engine.set(set)?.is_some() && self.engine.noted(set, PREVIOUS_VERSION)?.is_some() {
                return Ok(true);
            }
        }
        Ok(self.engine.set(CANARY)?.is_some())
    }

    pub fn servers(&self) -> Result<u32, String> {
        Ok(self.engine.set(SERVERS)?.ok_or("there are no servers")?.size)
    }

    pub fn has_edge(&self) -> Result<bool, String> {
        Ok(self.engine.set(EDGE)?.is_some_and(|edge| edge.size > 0))
    }

    fn settle(&self, set: &str, size: u32, updated: u32) -> Result<(), String> {
        settle(self.engine, set, size, self.version, updated, self.limit)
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
        self.engine.delete(CANARY)
    }

    fn servers_from(&self, count: u32) -> Result<(), String> {
        let size = self.servers()?;
        if count == 1 {
            let understood = levels(self.engine)?.1.to_string();
            self.engine.note(SERVERS, PREVIOUS_LEVEL, &understood)?;
        }
        update(self.engine, SERVERS, self.version, size.saturating_sub(count))?;
        self.settle(SERVERS, size, count)
    }

    /// Whether the servers have the new version, and their earlier one does not understand the feature level in force.
    fn must_servers_stay(&self) -> Result<bool, String> {
        let is_new = self.engine.set(SERVERS)?.is_some_and(|servers| servers.version == self.version);
        let noted = self.engine.noted(SERVERS, PREVIOUS_LEVEL)?.and_then(|level| level.parse::<u64>().ok());
        match noted {
            Some(understood) if is_new => Ok(levels(self.engine)?.0 > understood),
            _ => Ok(false),
        }
    }

    fn settle_back(&self, set: &str) -> Result<(), String> {
        let Some(now) = self.engine.set(set)? else { return Ok(()) };
        settle(self.engine, set, now.size, &now.version, now.size, self.limit)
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
        let is_new_worker = |node: &Node| {
            node.version == self.version && (node.set == CANARY || self.sets.contains(&node.set.as_str()))
        };
        let nodes = self.engine.nodes()?;
        let new: Vec<String> = nodes.into_iter().filter(is_new_worker).map(|node| node.name).collect();
        // From now on the new version gets no tasks. A node that never joined cannot be cordoned, and has none.
        let _ = for_each(self.engine, "node cordon", &new);
        let has_canary = self.engine.set(CANARY)?.is_some();
        let mut stays = Ok(());
        for set in self.sets {
            if *set == SERVERS && self.must_servers_stay()? {
                let reason = "their earlier version does not understand the feature level in force";
                stays = Err(format!("workers went back, and the servers stay: {reason}"));
                continue;
            }
            take_back(self.engine, set, self.version, wrong_server)?;
            if *set == WORKERS && has_canary {
                self.engine.resize(WORKERS, self.workers)?;
            }
        }
        for set in self.sets {
            self.settle_back(set)?;
        }
        let lasted = begun.elapsed();
        if has_canary {
            self.engine.delete(CANARY)?;
        }
        stays.map(|()| lasted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_of_the_workers_is_at_least_one() {
        let shares: Vec<u32> = [(10, 10), (10, 50), (3, 10), (3, 50), (1, 10), (25, 10)]
            .map(|(workers, percent)| share(workers, percent))
            .to_vec();
        assert_eq!(shares, [1, 5, 1, 2, 1, 3]);
    }
}
