//! Staging: blue and green. Servers of the other colour join the same cluster as spares, are tested, and take over.
//! The earlier colour stays, so that one transfer of the leadership leads back.
//!
//! A switch and a removal each begin by changing 1 role, so that the roles tell how to end an interrupted one.

use std::time::{Duration, Instant};

use super::cluster::{
    IN_SCRATCH, confirm, cordon_ending, grey, is_listed, leader, levels, members, remove_server, settle,
    text, wait_for,
};
use super::driver::Strategy;
use super::engine::{
    ACTIVE, ADMIN, EARLIER, Engine, GREEN_SERVERS, GREEN_WORKERS, LEAVING, ROLE, SERVERS, WORKERS,
};
use super::rollout::Change;
use super::sample::Labels;

/// Time for a running server to take the leadership.
const TRANSFER_LIMIT: Duration = Duration::from_secs(60);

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
        // An earlier colour without an active one is left by a deployment or rollback that was interrupted.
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

    /// Cordons or uncordons the workers of a colour. One that has never joined gets no tasks anyway.
    fn tell_workers(&self, colour: &Colour, verb: &str) -> Result<(), String> {
        wait_for(&format!("`node {verb}` for {}", colour.workers), self.limit, || {
            let members = members(self.engine)?;
            let workers = self.engine.nodes_of(colour.workers)?.into_iter().map(|node| node.name);
            let joined: Vec<String> = workers.filter(|name| is_listed(&members, name)).collect();
            if !joined.is_empty() {
                grey(self.engine, &format!("node {verb} {}", joined.join(" ")))?;
            }
            Ok(Some(()))
        })
    }

    /// Gives the operator's pod the version of a colour.
    fn operate_as(&self, colour: &Colour) -> Result<(), String> {
        let (admin, version) = (self.engine.existing(ADMIN)?, self.engine.existing(colour.workers)?.version);
        if admin.version == version {
            return Ok(());
        }
        self.engine.update(ADMIN, &version, 0)?;
        settle(self.engine, ADMIN, admin.size, &version, admin.size, self.limit)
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
            // The new version's client may be its broken part.
            self.operate_as(self.old)?;
            self.give(self.old, self.new)?;
            return self.engine.note(self.old.servers, ROLE, ACTIVE);
        }
        self.lead(self.old, self.limit.min(TRANSFER_LIMIT))?;
        self.tell_workers(self.new, "cordon")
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
        self.promote(&self.engine.servers_of(self.old.servers)?)?;
        for server in self.engine.servers_of(self.new.servers)? {
            remove_server(self.engine, &server, self.limit)?;
        }
        self.engine.delete(self.new.servers)
    }

    /// Runs a task on the new version, and verifies its proof with the signatures of 2 servers, if there are 2.
    fn prove(&self, servers: usize) -> Result<(), String> {
        let script = format!(
            "{IN_SCRATCH}
            grey-operate --quiet cluster root >root.json &&
            timeout 60 grey-operate --quiet run --cpu 0 --memory 8MiB --constraint track={} --proof proof.json -- true &&
            grey-operate --quiet verify --root root.json --quorum {} proof.json",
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
        let size = |set: &str| self.engine.existing(set).map(|set| set.size);
        let (servers, workers) = (size(old.servers)?, size(old.workers)?);
        self.engine.copy(old.servers, new.servers, version, servers, new.track)?;
        self.engine.copy(old.workers, new.workers, version, workers, new.track)?;
        settle(self.engine, new.servers, servers, version, servers, self.limit)?;
        settle(self.engine, new.workers, workers, version, workers, self.limit)
    }

    /// Makes a server of a colour lead, unless one does. An election can always choose another one.
    fn lead(&self, colour: &Colour, limit: Duration) -> Result<(), String> {
        let servers = self.engine.servers_of(colour.servers)?;
        // The first one may be down, and the last one may have no vote.
        let mut candidates = servers.iter().cycle();
        let is_led =
            || Ok::<bool, String>(leader(self.engine)?.is_some_and(|leads| servers.contains(&leads)));
        wait_for(&format!("a server of {} leads", colour.servers), limit, || {
            if is_led()? {
                return Ok(Some(()));
            }
            if let Some(server) = candidates.next() {
                grey(self.engine, &format!("cluster transfer {server}"))?;
            }
            Ok(is_led()?.then_some(()))
        })
    }

    /// Gives a colour the leadership and the tasks. Workers of the other one finish the tasks that they run.
    fn give(&self, to: &Colour, from: &Colour) -> Result<(), String> {
        self.lead(to, self.limit.min(TRANSFER_LIMIT))?;
        self.tell_workers(to, "uncordon")?;
        self.tell_workers(from, "cordon")
    }
}

impl Strategy for Staging<'_> {
    fn change(&mut self, change: Change) -> Result<(), String> {
        match change {
            Change::Green => self.join(),
            Change::Switch => {
                let servers = self.engine.servers_of(self.new.servers)?;
                self.prove(servers.len())?;
                let voting = servers.get(..votes(servers.len() as u32)).unwrap_or(&servers);
                self.promote(voting)?;
                self.has_switched = true;
                self.engine.note(self.old.servers, ROLE, EARLIER)?;
                self.give(self.new, self.old)
            }
            Change::Confirm => {
                self.operate_as(self.new)?;
                confirm(self.engine, &[self.new.servers, self.new.workers], self.version, self.limit)?;
                // An old worker whose pod was replaced meanwhile has joined without a cordon.
                self.give(self.new, self.old)?;
                self.engine.join_as_voters(self.new.servers)?;
                // Only now may the next deployment remove the old colour.
                self.engine.note(self.new.servers, ROLE, ACTIVE)
            }
            _ => Err("staging has 2 colours and no canary".to_owned()),
        }
    }

    fn labels(&self) -> (Labels, Option<Labels>) {
        (self.new.labels, (!self.has_switched).then_some(self.old.labels))
    }

    fn hold(&mut self) -> Result<(), String> {
        if self.has_switched { self.lead(self.new, Duration::ZERO) } else { Ok(()) }
    }

    fn roll_back(&mut self, _: Option<&str>) -> Result<Duration, String> {
        let begun = Instant::now();
        self.give_up_new()?;
        let lasted = begun.elapsed();
        self.remove_new()?;
        cordon_ending(self.engine, self.limit)?;
        Ok(lasted)
    }
}

#[cfg(test)]
mod tests;
