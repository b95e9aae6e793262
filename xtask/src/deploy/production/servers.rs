//! Takes the servers back to their earlier version. Kubernetes would go by their numbers, and so stop a working server
//! while a broken one is down. Here the broken ones go first, and a working one stops only while all others work.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::deploy::cluster::{is_member, remove_server, try_grey, wait_for};
use crate::deploy::engine::{Disk, Engine, Node, SERVERS};

/// A cluster that has not answered for so long has no working server to spare. Caches of DNS explain up to 30 s.
const MAX_SILENCE: Duration = Duration::from_secs(45);
/// With fewer servers, no majority remains to give one its state.
const MIN_SERVERS_TO_REPLACE: usize = 3;

enum Move {
    Restart(Vec<String>),
    /// The server leaves the cluster, and joins again with an empty disk.
    Replace(String),
    Done,
}

struct Rollback<'a> {
    engine: &'a dyn Engine,
    before: &'a str,
    size: usize,
    /// A server whose state differs, although it may not have noticed that yet.
    wrong: Option<&'a str>,
}

impl Rollback<'_> {
    fn is_wrong(&self, server: &Node) -> bool {
        self.wrong == Some(server.name.as_str()) || server.refuses_its_state()
    }

    /// Refuses to empty the disk that may have the only right state.
    fn check_majority(&self) -> Result<(), String> {
        let servers = self.engine.nodes_of(SERVERS)?;
        let new = servers.iter().filter(|server| server.version != self.before).count();
        match servers.iter().find(|server| server.version == self.before && self.is_wrong(server)) {
            Some(Node { name, .. }) if 2 * new > self.size => Err(format!(
                "{name} has the earlier version and differs from a majority of the new one, so it may have the only \
                 right state. Copy its disk. Then restore a backup, or replace {name} and repeat the rollback"
            )),
            _ => Ok(()),
        }
    }

    /// The next move, or the reason to wait.
    fn next(&self, servers: &[Node], members: &[Value], is_silent: bool) -> Result<Move, String> {
        let works = |server: &&Node| server.is_ready && is_member(members, &server.name);
        let can_stop = |server: &&Node| {
            servers.iter().filter(works).filter(|other| other.name != server.name).count() + 1 == self.size
        };
        let wrong = servers.iter().find(|server| self.is_wrong(server));
        if let Some(wrong) = wrong.filter(|wrong| self.size >= MIN_SERVERS_TO_REPLACE && can_stop(wrong)) {
            return Ok(Move::Replace(wrong.name.clone()));
        }
        let new = || servers.iter().filter(|server| server.version != self.before);
        let broken = new().filter(|server| !server.is_ready || is_silent);
        let broken: Vec<String> = broken.map(|server| server.name.clone()).collect();
        if !broken.is_empty() {
            return Ok(Move::Restart(broken));
        }
        // A server that crashes now and then is ready in between.
        if let Some(server) = new().filter(can_stop).max_by_key(|server| server.restarts) {
            return Ok(Move::Restart(vec![server.name.clone()]));
        }
        match (servers.iter().filter(works).count(), wrong) {
            (_, Some(wrong)) => Err(format!("{} has a wrong state, and too few others work", wrong.name)),
            (working, None) if working == self.size => Ok(Move::Done),
            (working, None) => Err(format!("{working} of {} servers work", self.size)),
        }
    }

    fn run(&mut self, limit: Duration) -> Result<(), String> {
        // Each server is restarted and replaced at most once.
        for _ in 0..=2 * self.size {
            let mut answered = Instant::now();
            let next = wait_for(&format!("the servers return to {}", self.before), limit, || {
                let members = try_grey(self.engine, "node list").inspect(|_| answered = Instant::now());
                let servers = self.engine.nodes_of(SERVERS)?;
                self.next(&servers, &members.unwrap_or_default(), answered.elapsed() > MAX_SILENCE).map(Some)
            })?;
            match next {
                Move::Restart(servers) => {
                    println!("restarting {} with {}", servers.join(", "), self.before);
                    servers.iter().try_for_each(|server| self.engine.restart(server, Disk::Kept))?;
                }
                Move::Replace(server) => {
                    println!("restarting {server} with {} and an empty disk", self.before);
                    remove_server(self.engine, &server, limit)?;
                    self.engine.restart(&server, Disk::Empty)?;
                    self.wrong.take_if(|wrong| *wrong == server);
                }
                Move::Done => return Ok(()),
            }
        }
        Err(format!(
            "the servers do not stay on {}: see `kubectl describe statefulset {SERVERS}`",
            self.before
        ))
    }
}

pub fn take_back(
    engine: &dyn Engine,
    before: &str,
    wrong: Option<&str>,
    limit: Duration,
) -> Result<(), String> {
    let mut rollback = Rollback { engine, before, size: engine.existing(SERVERS)?.size as usize, wrong };
    rollback.check_majority()?;
    let returned = engine.prepare(SERVERS, before).and_then(|()| rollback.run(limit));
    // Also after a failure, later changes of the set must reach its pods.
    returned.and(engine.update(SERVERS, before, 0))
}
