//! Production: a canary among the workers, then all workers, the servers one after another, and the edge.

mod servers;

use std::time::{Duration, Instant};

use super::cluster::{confirm, cordon_ending, grey, is_listed, levels, settle, try_grey};
use super::driver::{Strategy, update, updated_to};
use super::engine::{
    ADMIN, CANARY, EDGE, Engine, Node, PREVIOUS_LEVEL, PREVIOUS_VERSION, RAISED_LEVEL, SERVERS, Set,
    UNFINISHED, WHOLE_SIZE, WORKERS,
};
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
    is_edge_only: bool,
    /// Number of workers, without those on the edge.
    workers: u32,
    last: Option<Change>,
}

/// Number of workers that are so many percent, at least one.
fn share(workers: u32, percent: u32) -> u32 {
    (workers * percent).div_ceil(100).max(1)
}

/// The set that has the note of an unfinished rollout.
fn first_set(is_edge_only: bool) -> &'static str {
    if is_edge_only { EDGE } else { WORKERS }
}

/// The version whose rollout or rollback has begun and not ended.
fn unfinished(engine: &dyn Engine, is_edge_only: bool) -> Result<Option<String>, String> {
    if !is_edge_only && let Some(canary) = engine.set(CANARY)? {
        return Ok(Some(canary.version));
    }
    engine.noted(first_set(is_edge_only), UNFINISHED)
}

impl<'a> Production<'a> {
    /// Refuses while the rollout of another version has not ended, because a rollback would lead to that version.
    pub fn new(engine: &'a dyn Engine, version: &'a str, limit: Duration) -> Result<Production<'a>, String> {
        for (name, is_edge_only) in [("production", false), ("edge", true)] {
            if let Some(other) = unfinished(engine, is_edge_only)?.filter(|other| other != version) {
                return Err(format!(
                    "the rollout of {other} has not ended: repeat it, or run `cargo xtask deploy {name} --rollback`"
                ));
            }
        }
        Production::to_take_back(engine, version, limit)
    }

    /// For a rollback, also of an interrupted rollout.
    pub fn to_take_back(
        engine: &'a dyn Engine,
        version: &'a str,
        limit: Duration,
    ) -> Result<Production<'a>, String> {
        let now = engine.existing(WORKERS)?.size;
        let whole = match engine.set(CANARY)? {
            Some(_) => engine.noted(CANARY, WHOLE_SIZE)?.and_then(|size| size.parse().ok()),
            None => None,
        };
        let workers = whole.unwrap_or(now);
        Ok(Production { engine, version, limit, is_edge_only: false, workers, last: None })
    }

    /// The same for the edge nodes alone.
    pub fn on_edge(self) -> Production<'a> {
        Production { is_edge_only: true, ..self }
    }

    /// The sets that get the version, in the order of a rollback.
    fn sets(&self) -> Result<Vec<&'static str>, String> {
        Ok(match self.is_edge_only {
            true => vec![EDGE],
            false if self.engine.set(EDGE)?.is_some() => vec![ADMIN, EDGE, WORKERS, SERVERS],
            false => vec![ADMIN, WORKERS, SERVERS],
        })
    }

    fn mark_unfinished(&self) -> Result<(), String> {
        self.engine.note(first_set(self.is_edge_only), UNFINISHED, self.version)
    }

    fn mark_finished(&self) -> Result<(), String> {
        let mut marked = self.sets()?.into_iter().filter(|set| [EDGE, WORKERS].contains(set));
        marked.try_for_each(|set| self.engine.note(set, UNFINISHED, ""))
    }

    /// Whether an earlier call has brought the version everywhere. Fails if it does not work there.
    fn is_complete(&self) -> Result<bool, String> {
        let sets = self.sets()?;
        for set in &sets {
            if self.engine.existing(set)?.version != self.version {
                return Ok(false);
            }
        }
        if unfinished(self.engine, self.is_edge_only)?.is_some() {
            return Ok(false);
        }
        confirm(self.engine, &sets, self.version, self.limit).map(|()| true)
    }

    /// The steps of the rollout. One that was interrupted goes on with its last step, and a complete one has none.
    pub fn steps(&self) -> Result<Vec<Step>, String> {
        let has_edge = self.engine.set(EDGE)?.is_some_and(|edge| edge.size > 0);
        if self.is_edge_only && !has_edge {
            return Err(format!("there are no edge nodes: {EDGE} needs nodes with the label grey-edge=true"));
        }
        if self.is_complete()? {
            let (in_force, understood) = levels(self.engine)?;
            let must_rise = !self.is_edge_only && in_force < understood;
            return Ok(Vec::from_iter(must_rise.then_some(rollout::step(Change::FeatureLevel, 0))));
        }
        if self.is_edge_only {
            return Ok(rollout::edge());
        }
        let mut steps = rollout::canary(self.engine.existing(SERVERS)?.size, has_edge);
        if self.engine.existing(WORKERS)?.version == self.version {
            let servers = self.engine.nodes_of(SERVERS)?;
            let last = match servers.iter().filter(|node| node.version == self.version).count() {
                count @ 1.. if self.engine.set(CANARY)?.is_none() => {
                    Change::Servers(count.try_into().unwrap_or(u32::MAX))
                }
                _ => Change::Workers(100),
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
        } else {
            self.engine.resize(CANARY, count)?;
        }
        self.engine.note(CANARY, WHOLE_SIZE, &self.workers.to_string())?;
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
        let Set { size, version } = self.engine.existing(SERVERS)?;
        // Kubernetes stops the next server even if another one is down.
        self.settle(SERVERS, size, 0)?;
        if version != self.version {
            let understood = levels(self.engine)?.1.to_string();
            self.engine.note(SERVERS, PREVIOUS_LEVEL, &understood)?;
        }
        update(self.engine, SERVERS, self.version, size.saturating_sub(count))?;
        self.settle(SERVERS, size, count)
    }

    fn confirm(&self) -> Result<(), String> {
        let sets = self.sets()?;
        for set in &sets {
            // An edge without nodes has had no step, and its first node must not start with the old version.
            if *set == ADMIN || (*set == EDGE && self.engine.existing(EDGE)?.size == 0) {
                update(self.engine, set, self.version, 0)?;
            }
        }
        confirm(self.engine, &sets, self.version, self.limit)?;
        self.mark_finished()
    }

    fn raise_level(&self) -> Result<(), String> {
        self.engine.note(SERVERS, RAISED_LEVEL, &levels(self.engine)?.1.to_string())?;
        grey(self.engine, "cluster upgrade").map(drop)
    }

    /// Whether the earlier version of the servers does not understand the feature level in force.
    fn must_servers_stay(&self) -> Result<bool, String> {
        let noted = |key| self.engine.noted(SERVERS, key).map(|level| level?.parse::<u64>().ok());
        let Some(understood) = noted(PREVIOUS_LEVEL)? else { return Ok(false) };
        let told =
            try_grey(self.engine, "cluster status").and_then(|rows| rows.first()?["feature_level"].as_u64());
        Ok(told.or(noted(RAISED_LEVEL)?).is_some_and(|in_force| in_force > understood))
    }

    /// The sets that a rollback changes, each with its earlier version.
    fn ways_back(&self) -> Result<Vec<(&'static str, String)>, String> {
        let mut ways = Vec::new();
        for set in self.sets()? {
            let Some(before) = self.engine.noted(set, PREVIOUS_VERSION)? else { continue };
            // With a third version, the note is of another rollout. With the earlier one, a rollback was interrupted.
            let now = self.engine.existing(set)?.version;
            if now == self.version || now == before {
                ways.push((set, before));
            }
        }
        Ok(ways)
    }

    /// Gives the new workers of some sets no more tasks, if the cluster answers. Their pods are replaced in any case.
    fn cordon(&self, sets: &[&str]) -> Result<(), String> {
        let members = try_grey(self.engine, "node list").unwrap_or_default();
        let is_new = |node: &Node| {
            node.is_worker() && node.version == self.version && sets.contains(&node.set.as_str())
        };
        let new = self.engine.nodes()?.into_iter().filter(is_new).map(|node| node.name);
        let joined: Vec<String> = new.filter(|name| is_listed(&members, name)).collect();
        if !joined.is_empty() {
            try_grey(self.engine, &format!("node cordon {}", joined.join(" ")));
        }
        Ok(())
    }

    fn settle_back(&self, set: &str) -> Result<(), String> {
        let Some(now) = self.engine.set(set)? else { return Ok(()) };
        settle(self.engine, set, now.size, &now.version, now.size, self.limit_of(set, now.size))
    }
}

impl Strategy for Production<'_> {
    fn change(&mut self, change: Change) -> Result<(), String> {
        if self.last.replace(change).is_none() && change != Change::FeatureLevel {
            self.mark_unfinished()?;
        }
        match change {
            Change::Workers(100) => self.whole(),
            Change::Workers(percent) => self.part(percent),
            Change::Servers(count) => self.servers_from(count),
            Change::Edge => {
                let size = self.engine.existing(EDGE)?.size;
                update(self.engine, EDGE, self.version, 0)?;
                self.settle(EDGE, size, size)
            }
            Change::Confirm => self.confirm(),
            Change::FeatureLevel => self.raise_level(),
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
        self.mark_unfinished()?;
        let mut ways = self.ways_back()?;
        let must_stay = ways.iter().any(|(set, _)| *set == SERVERS) && self.must_servers_stay()?;
        // The operator's client has to understand the servers' proofs.
        ways.retain(|(set, _)| !must_stay || ![SERVERS, ADMIN].contains(set));
        let has_canary = !self.is_edge_only && self.engine.set(CANARY)?.is_some();
        let sets = || ways.iter().map(|(set, _)| *set);
        self.cordon(&Vec::from_iter(sets().chain(has_canary.then_some(CANARY))))?;
        for (set, before) in &ways {
            match *set {
                SERVERS => servers::take_back(self.engine, before, wrong_server, self.limit)?,
                _ => self.engine.update(set, before, 0)?,
            }
        }
        if has_canary {
            self.engine.resize(WORKERS, self.workers)?;
            self.engine.resize(CANARY, 0)?;
        }
        sets().chain(has_canary.then_some(WORKERS)).try_for_each(|set| self.settle_back(set))?;
        cordon_ending(self.engine, self.limit)?;
        let lasted = begun.elapsed();
        // Until here, the canary and the notes tell a repeated rollback what is left to do.
        if has_canary {
            self.engine.delete(CANARY)?;
        }
        sets().try_for_each(|set| self.engine.note(set, PREVIOUS_VERSION, ""))?;
        self.mark_finished()?;
        if must_stay {
            let reason = "their earlier version does not understand the feature level in force";
            return Err(format!("workers went back, and the servers stay: {reason}"));
        }
        Ok(lasted)
    }
}

/// The version that a rollback takes back: that of the last rollout, unless it has gone back completely.
pub fn last_version(engine: &dyn Engine, is_edge_only: bool) -> Result<String, String> {
    if let Some(version) = unfinished(engine, is_edge_only)? {
        return Ok(version);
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
