//! Staging: blue and green. Servers of the other colour join the same cluster as spares, are tested, and take over.
//! The earlier colour stays, so that one transfer of the leadership leads back.
//!
//! A switch and a removal each begin by changing 1 role, so that the roles tell how to end an interrupted one.

use std::time::{Duration, Instant};

use super::cluster::{for_each, grey, leader, levels, members, settle, text, wait_for};
use super::driver::Strategy;
use super::engine::{ACTIVE, EARLIER, Engine, GREEN_SERVERS, GREEN_WORKERS, LEAVING, ROLE, SERVERS, WORKERS};
use super::rollout::Change;
use super::sample::Labels;

/// Sets of a colour, and the value of the label `track` of its workers.
#[derive(Debug, PartialEq, Eq)]
struct Colour {
    servers: &'static str,
    workers: &'static str,
    track: &'static str,
    labels: Labels,
}

const BLUE: Colour =
    Colour { servers: SERVERS, workers: WORKERS, track: "stable", labels: &[("track", "stable")] };
const GREEN: Colour =
    Colour { servers: GREEN_SERVERS, workers: GREEN_WORKERS, track: "green", labels: &[("track", "green")] };

pub struct Staging<'a> {
    engine: &'a dyn Engine,
    version: &'a str,
    /// Time for nodes to start and to join.
    limit: Duration,
    /// The colour that ran the tasks at the beginning, and the one with the new version.
    old: &'static Colour,
    new: &'static Colour,
    has_switched: bool,
}

/// Number of new servers that vote beside the old ones. The old ones keep the majority, so that the cluster survives
/// the loss of all new ones.
fn votes(old_servers: u32) -> usize {
    old_servers.saturating_sub(1).max(1) as usize
}

fn role(engine: &dyn Engine, servers: &str) -> Result<Option<String>, String> {
    if engine.set(servers)?.is_none() { Ok(None) } else { engine.noted(servers, ROLE) }
}

impl<'a> Staging<'a> {
    pub fn new(engine: &'a dyn Engine, version: &'a str, limit: Duration) -> Result<Staging<'a>, String> {
        let (blue, green) = (role(engine, SERVERS)?, role(engine, GREEN_SERVERS)?);
        // An earlier colour without an active one is left by an interrupted switch or rollback.
        let is_green = matches!(green.as_deref(), Some(ACTIVE))
            || green.as_deref() == Some(EARLIER) && blue.as_deref() != Some(ACTIVE);
        let (old, new) = if is_green { (&GREEN, &BLUE) } else { (&BLUE, &GREEN) };
        Ok(Staging { engine, version, limit, old, new, has_switched: false })
    }

    /// The last rollout, to take it back. It may have been interrupted.
    pub fn to_take_back(engine: &'a dyn Engine, limit: Duration) -> Result<Staging<'a>, String> {
        let now = Staging::new(engine, "", limit)?;
        if engine.set(now.new.servers)?.is_none() {
            return Err("there is no earlier version to switch to".to_owned());
        }
        if role(engine, now.new.servers)?.is_some_and(|role| role == EARLIER) {
            return Ok(Staging { old: now.new, new: now.old, has_switched: true, ..now });
        }
        Ok(now)
    }

    fn nodes_of(&self, set: &str) -> Result<Vec<String>, String> {
        let nodes = self.engine.nodes()?.into_iter().filter(|node| node.set == set);
        let mut names: Vec<String> = nodes.map(|node| node.name).collect();
        names.sort();
        Ok(names)
    }

    /// Gives servers votes, and waits for these.
    fn promote(&self, servers: &[String]) -> Result<(), String> {
        let votes = |members: &[serde_json::Value], server: &str| {
            members
                .iter()
                .any(|member| text(member, "name") == server && member["replication"]["votes"] == true)
        };
        for server in servers {
            if !votes(&members(self.engine)?, server) {
                grey(self.engine, &format!("node promote {server}"))?;
            }
            wait_for(&format!("{server} votes"), self.limit, || {
                Ok(votes(&members(self.engine)?, server).then_some(()))
            })?;
        }
        Ok(())
    }

    /// Marks the new colour as leaving, and takes a switch back that has begun.
    fn give_up_new(&self) -> Result<(), String> {
        if self.engine.set(self.new.servers)?.is_some() {
            self.engine.note(self.new.servers, ROLE, LEAVING)?;
        }
        if role(self.engine, self.old.servers)?.as_deref() == Some(EARLIER) {
            self.give(self.old, self.new)?;
        }
        Ok(())
    }

    /// Removes the new colour, while the old one does all the work.
    fn remove_new(&self) -> Result<(), String> {
        if self.engine.set(self.new.workers)?.is_some() {
            self.engine.delete(self.new.workers)?;
        }
        // The servers go last, because their set has the role.
        if self.engine.set(self.new.servers)?.is_none() {
            return Ok(());
        }
        self.promote(&self.nodes_of(self.old.servers)?)?;
        let present = members(self.engine)?;
        for server in self.nodes_of(self.new.servers)? {
            if present.iter().any(|member| text(member, "name") == server) {
                grey(self.engine, &format!("node remove {server}"))?;
            }
        }
        self.engine.delete(self.new.servers)
    }

    /// Runs a task on the new version, and verifies its proof with the signatures of 2 servers, if there are 2.
    fn prove(&self, servers: usize) -> Result<(), String> {
        let script = format!(
            "cd \"$(dirname \"$GREY_JOIN_TOKEN_FILE\")\" && grey-operate --quiet cluster root >root.json &&
            grey-operate --quiet run --constraint track={} --proof proof.json -- true &&
            grey-operate --quiet verify --root root.json --quorum {} proof.json && rm root.json proof.json",
            self.new.track,
            servers.min(2),
        );
        self.engine
            .operate(&script)
            .map(drop)
            .map_err(|error| format!("a task on the new version has no valid proof: {error}"))
    }

    fn join(&self) -> Result<(), String> {
        // The colour of the version before the last one makes room.
        self.give_up_new()?;
        self.remove_new()?;
        let (force, understood) = levels(self.engine)?;
        if understood > force {
            grey(self.engine, "cluster upgrade")?;
        }
        let (old, new, version) = (self.old, self.new, self.version);
        let size =
            |set: &str| Ok::<u32, String>(self.engine.set(set)?.ok_or(format!("there is no {set}"))?.size);
        let (servers, workers) = (size(old.servers)?, size(old.workers)?);
        self.engine.copy(old.servers, new.servers, version, servers, new.track)?;
        self.engine.copy(old.workers, new.workers, version, workers, new.track)?;
        settle(self.engine, new.servers, servers, version, servers, self.limit)?;
        settle(self.engine, new.workers, workers, version, workers, self.limit)
    }

    /// Makes a server of a colour lead, unless one does. An election can always choose another one.
    fn lead(&self, colour: &Colour) -> Result<(), String> {
        let servers = self.nodes_of(colour.servers)?;
        let first = servers.first().ok_or_else(|| format!("{} has no server", colour.servers))?;
        let is_led =
            || Ok::<bool, String>(leader(self.engine)?.is_some_and(|leads| servers.contains(&leads)));
        wait_for(&format!("{first} leads"), self.limit, || {
            if !is_led()? {
                grey(self.engine, &format!("cluster transfer {first}"))?;
            }
            Ok(is_led()?.then_some(()))
        })
    }

    /// Gives a colour the leadership and the tasks. Workers of the other one finish the tasks that they run.
    fn give(&self, to: &Colour, from: &Colour) -> Result<(), String> {
        self.lead(to)?;
        for_each(self.engine, "node uncordon", &self.nodes_of(to.workers)?)?;
        for_each(self.engine, "node cordon", &self.nodes_of(from.workers)?)?;
        self.engine.note(to.servers, ROLE, ACTIVE)
    }
}

impl Strategy for Staging<'_> {
    fn change(&mut self, change: Change) -> Result<(), String> {
        match change {
            Change::Green => self.join(),
            Change::Switch => {
                let servers = self.nodes_of(self.new.servers)?;
                self.prove(servers.len())?;
                let voting = servers.get(..votes(servers.len() as u32)).unwrap_or(&servers);
                self.promote(voting)?;
                self.has_switched = true;
                self.engine.note(self.old.servers, ROLE, EARLIER)?;
                self.give(self.new, self.old)
            }
            _ => Err("staging has 2 colours and no canary".to_owned()),
        }
    }

    fn labels(&self) -> (Labels, Option<Labels>) {
        (self.new.labels, (!self.has_switched).then_some(self.old.labels))
    }

    fn hold(&mut self) -> Result<(), String> {
        if self.has_switched { self.lead(self.new) } else { Ok(()) }
    }

    fn roll_back(&mut self, _: Option<&str>) -> Result<Duration, String> {
        let begun = Instant::now();
        self.give_up_new()?;
        let lasted = begun.elapsed();
        self.remove_new()?;
        Ok(lasted)
    }
}

#[cfg(test)]
mod tests;
