//! Rollouts and rollbacks on an engine in memory. `cargo xtask deploy rehearse` runs them on real pods.

use std::collections::BTreeMap;
use std::sync::Mutex;

use serde_json::json;

use super::*;
use crate::deploy::engine::{DIVERGED_STATUS, Disk, Operator};
use crate::deploy::sample::Sampler;

#[derive(Default)]
struct Machines {
    sets: BTreeMap<String, Set>,
    /// The version of each server. The other nodes have that of their set.
    servers: BTreeMap<String, String>,
    is_held: bool,
    ending: Vec<String>,
    /// Servers that crash with version 2, that refuse their disk, and that have left the cluster.
    crashing: Vec<&'static str>,
    diverged: Option<&'static str>,
    removed: Option<String>,
    restarted: Vec<(String, Disk)>,
    /// The version that servers report, whatever their tag says.
    mistagged: Option<&'static str>,
    notes: BTreeMap<(String, String), String>,
    /// The feature level in force, and the one that all servers understand.
    levels: (u64, u64),
    unready_set: &'static str,
    restarts: u32,
    /// Calls of `grey` that change the cluster.
    changes: Vec<String>,
}

struct Memory(Mutex<Machines>);

impl Memory {
    /// 3 servers, 2 workers and 1 edge node of version 1.
    fn new() -> Memory {
        let sets = [(SERVERS, 3), (WORKERS, 2), (EDGE, 1), (ADMIN, 1)]
            .map(|(name, size)| (name.to_owned(), Set { version: "1".to_owned(), size }));
        let engine =
            Memory(Mutex::new(Machines { sets: sets.into(), levels: (1, 1), ..Machines::default() }));
        engine.update(SERVERS, "1", 0).unwrap();
        engine
    }

    fn with<T>(&self, change: impl FnOnce(&mut Machines) -> T) -> T {
        change(&mut self.0.lock().unwrap())
    }

    /// Makes the first changes of a rollout.
    fn ship<'a>(&'a self, version: &'a str, count: usize) -> Production<'a> {
        let mut production = Production::new(self, version, Duration::ZERO).unwrap();
        for step in production.steps().unwrap().into_iter().take(count) {
            production.change(step.change).unwrap();
        }
        self.with(|machines| machines.changes.clear());
        production
    }

    fn roll_back(&self) -> Result<Duration, String> {
        Production::to_take_back(self, &last_version(self, false)?, Duration::ZERO)?.roll_back(None)
    }

    fn versions(&self) -> [String; 3] {
        [SERVERS, WORKERS, EDGE].map(|set| self.set(set).unwrap().unwrap().version)
    }

    fn take_changes(&self) -> String {
        self.with(|machines| std::mem::take(&mut machines.changes)).concat()
    }
}

impl Operator for Memory {
    fn operate(&self, script: &str) -> Result<String, String> {
        if self.nodes_of(SERVERS)?.iter().filter(|server| server.is_ready).count() < 2 {
            return Err("no majority".to_owned());
        }
        if script.contains("node list") {
            let (removed, mistagged) = self.with(|machines| (machines.removed.clone(), machines.mistagged));
            let member = |node: Node| {
                let version = mistagged.filter(|_| node.is_server()).unwrap_or(&node.version);
                format!("{}\n", json!({ "name": node.name, "presence": "present", "version": version }))
            };
            let ending = self.ending()?.into_iter().map(|name| Node { name, ..Node::default() });
            let nodes = self.nodes()?.into_iter().chain(ending);
            return Ok(nodes.filter(|node| Some(&node.name) != removed.as_ref()).map(member).collect());
        }
        self.with(|machines| {
            if let Some((_, rest)) = script.split_once("node remove ") {
                machines.removed = rest.split(' ').next().map(str::to_owned);
            }
            machines.changes.extend((!script.contains("cluster status")).then(|| script.to_owned()));
            Ok(json!({ "feature_level": machines.levels.0, "understood_by_all": machines.levels.1 })
                .to_string())
        })
    }
}

impl Engine for Memory {
    fn nodes(&self) -> Result<Vec<Node>, String> {
        let machines = self.0.lock().unwrap();
        let mut nodes = Vec::new();
        for (set, wanted) in &machines.sets {
            for name in (0..wanted.size).map(|number| format!("{set}-{number}")) {
                let version = machines.servers.get(&name).unwrap_or(&wanted.version).clone();
                let crashes = version == "2" && machines.crashing.contains(&name.as_str());
                let last_exit = (machines.diverged == Some(name.as_str())).then_some(DIVERGED_STATUS);
                let is_ready = set != machines.unready_set && !crashes && last_exit.is_none();
                let (set, restarts) = (set.clone(), machines.restarts);
                nodes.push(Node { name, set, version, is_ready, restarts, last_exit, missing_image: None });
            }
        }
        Ok(nodes)
    }

    fn ending(&self) -> Result<Vec<String>, String> {
        Ok(self.with(|machines| machines.ending.clone()))
    }

    fn set(&self, set: &str) -> Result<Option<Set>, String> {
        Ok(self.with(|machines| machines.sets.get(set).cloned()))
    }

    fn copy(&self, _: &str, to: &str, version: &str, size: u32, _: &str) -> Result<(), String> {
        self.with(|machines| machines.sets.insert(to.to_owned(), Set { version: version.to_owned(), size }));
        Ok(())
    }

    fn join_as_voters(&self, set: &str) -> Result<(), String> {
        Err(format!("{set} has no spares in production"))
    }

    fn resize(&self, set: &str, size: u32) -> Result<(), String> {
        self.with(|machines| machines.sets.get_mut(set).unwrap().size = size);
        Ok(())
    }

    fn update(&self, set: &str, version: &str, from: u32) -> Result<(), String> {
        self.with(|machines| {
            machines.sets.get_mut(set).unwrap().version = version.to_owned();
            if set == SERVERS {
                machines
                    .servers
                    .extend((from..3).map(|number| (format!("{set}-{number}"), version.to_owned())));
                machines.is_held = from > 0;
            }
        });
        Ok(())
    }

    fn prepare(&self, set: &str, version: &str) -> Result<(), String> {
        self.update(set, version, 3)
    }

    fn restart(&self, server: &str, disk: Disk) -> Result<(), String> {
        self.with(|machines| {
            machines.servers.insert(server.to_owned(), machines.sets[SERVERS].version.clone());
            machines.restarted.push((server.to_owned(), disk));
            if disk == Disk::Empty {
                assert_eq!(machines.removed.take().as_deref(), Some(server), "a member has lost its disk");
                machines.diverged = None;
            }
        });
        Ok(())
    }

    fn delete(&self, set: &str) -> Result<(), String> {
        self.with(|machines| machines.sets.remove(set)).map(drop).ok_or_else(|| format!("there is no {set}"))
    }

    fn note(&self, set: &str, key: &str, value: &str) -> Result<(), String> {
        self.with(|machines| machines.notes.insert((set.to_owned(), key.to_owned()), value.to_owned()));
        Ok(())
    }

    fn noted(&self, set: &str, key: &str) -> Result<Option<String>, String> {
        let note = self.with(|machines| machines.notes.get(&(set.to_owned(), key.to_owned())).cloned());
        Ok(note.filter(|note| !note.is_empty()))
    }

    fn metrics(&self, _: &str) -> Result<String, String> {
        Ok(String::new())
    }
}

#[test]
fn share_of_the_workers_is_at_least_one() {
    let shares = [(10, 10), (10, 50), (3, 10), (3, 50), (1, 10), (25, 10)]
        .map(|(workers, percent)| share(workers, percent));
    assert_eq!(shares, [1, 5, 1, 2, 1, 3]);
}

#[test]
fn repeated_rollback_cordons_no_worker_that_stays() {
    let engine = Memory::new();
    engine.ship("2", usize::MAX);
    engine.with(|machines| machines.levels = (2, 2));
    for cordons in [true, false] {
        assert!(engine.roll_back().unwrap_err().contains("the servers stay"));
        assert_eq!(engine.versions(), ["2", "1", "1"]);
        assert_eq!(engine.take_changes().contains("node cordon grey-edge-0 grey-worker-0"), cordons);
    }
}

#[test]
fn rollback_after_an_automatic_one_does_not_use_notes_of_an_earlier_rollout() {
    let engine = Memory::new();
    engine.ship("2", usize::MAX);
    engine.ship("3", 3).roll_back(None).unwrap();
    assert!(engine.roll_back().unwrap_err().contains("no earlier version"));
    assert_eq!(engine.versions(), ["2"; 3]);
}

#[test]
fn rollback_of_a_canary_does_not_wait_for_the_edge() {
    let engine = Memory::new();
    engine.ship("2", 2);
    engine.with(|machines| machines.unready_set = EDGE);
    engine.roll_back().unwrap();
    assert_eq!((engine.set(CANARY), engine.set(WORKERS).unwrap().unwrap().size), (Ok(None), 2));
}

#[test]
fn stuck_rollback_of_a_canary_goes_no_further_when_it_is_repeated() {
    let engine = Memory::new();
    engine.ship("2", usize::MAX);
    engine.ship("3", 1);
    engine.with(|machines| machines.unready_set = WORKERS);
    engine.roll_back().unwrap_err();
    engine.with(|machines| machines.unready_set = "");
    engine.roll_back().unwrap();
    assert_eq!(engine.versions(), ["2"; 3]);
}

#[test]
fn interrupted_rollback_of_the_servers_goes_on() {
    let engine = Memory::new();
    engine.ship("2", usize::MAX);
    [EDGE, WORKERS].iter().try_for_each(|set| engine.update(set, "1", 0)).unwrap();
    engine.prepare(SERVERS, "1").unwrap();
    engine.roll_back().unwrap();
    assert!(engine.nodes().unwrap().iter().all(|node| node.version == "1"));
}

#[test]
fn diverged_server_is_removed_once() {
    let engine = Memory::new();
    engine.ship("2", 4).roll_back(Some("grey-server-2")).unwrap();
    assert_eq!(engine.take_changes().matches("grey-operate --quiet node remove").count(), 1);
    assert_eq!(engine.versions(), ["1"; 3]);
}

#[test]
fn interrupted_rollout_goes_on_and_a_complete_one_has_no_steps() {
    for (done, next) in [(3, Change::Workers(100)), (4, Change::Servers(1)), (5, Change::Servers(2))] {
        let engine = Memory::new();
        assert_eq!(engine.ship("2", done).steps().unwrap()[0].change, next);
        engine.with(|machines| machines.levels.1 += u64::from(done > 3));
        let production = engine.ship("2", usize::MAX);
        assert_eq!(engine.noted(SERVERS, PREVIOUS_LEVEL).unwrap().as_deref(), Some("1"));
        engine.with(|machines| machines.levels = (2, 2));
        assert_eq!((production.steps(), engine.versions()), (Ok(Vec::new()), ["2"; 3].map(str::to_owned)));
    }
}

#[test]
fn restarts_before_a_rollout_do_not_count() {
    let engine = Memory::new();
    engine.with(|machines| machines.restarts = 4);
    let sampler = Sampler::new(&engine, "1").unwrap();
    engine.with(|machines| machines.restarts = 5);
    assert_eq!(sampler.restarts(&engine.nodes().unwrap()[0]), 1);
}

/// The number of changes after which all servers have the new version.
const ALL_SERVERS: usize = 6;

#[test]
fn crashing_servers_go_back_first_also_when_nobody_answers() {
    for crashing in [vec!["grey-server-0"], vec!["grey-server-0", "grey-server-1", "grey-server-2"]] {
        let engine = Memory::new();
        let mut production = engine.ship("2", ALL_SERVERS);
        engine.with(|machines| machines.crashing = crashing);
        let mut sampler = Sampler::new(&engine, "2").unwrap();
        engine.with(|machines| machines.restarts = 2);
        if engine.operate("").is_err() {
            assert!(sampler.sample(STABLE, None).unwrap().has_fatal_exits());
        }
        production.roll_back(None).unwrap();
        engine.with(|machines| {
            assert_eq!(machines.restarted[0], ("grey-server-0".to_owned(), Disk::Kept));
            assert_eq!((machines.restarted.len(), machines.is_held), (3, false));
        });
    }
}

#[test]
fn failed_rollback_does_not_hold_the_servers() {
    let engine = Memory::new();
    engine.ship("2", ALL_SERVERS);
    engine.with(|machines| machines.unready_set = SERVERS);
    assert!(engine.roll_back().unwrap_err().contains("0 of 3 servers work"));
    assert!(!engine.with(|machines| machines.is_held));
}

#[test]
fn silent_servers_stay_once_the_level_was_raised() {
    let engine = Memory::new();
    engine.ship("2", ALL_SERVERS);
    engine.with(|machines| machines.levels.1 = 2);
    engine.ship("2", usize::MAX);
    engine.with(|machines| machines.unready_set = SERVERS);
    engine.roll_back().unwrap_err();
    assert_eq!(engine.versions(), ["2", "1", "1"]);
}

#[test]
fn disk_is_emptied_only_where_the_new_version_has_written() {
    for (diverged, is_new) in [("grey-server-1", true), ("grey-server-0", false)] {
        let engine = Memory::new();
        engine.ship("2", ALL_SERVERS - 1);
        engine.with(|machines| machines.diverged = Some(diverged));
        assert_eq!(engine.roll_back().is_ok(), is_new);
        assert_eq!(
            engine.with(|machines| machines.restarted.contains(&(diverged.to_owned(), Disk::Empty))),
            is_new
        );
    }
}

#[test]
fn no_server_stops_while_another_is_down() {
    let engine = Memory::new();
    let mut production = engine.ship("2", 4);
    engine.with(|machines| machines.crashing = vec!["grey-server-2"]);
    production.change(Change::Servers(2)).unwrap_err();
    assert_eq!(engine.nodes_of(SERVERS).unwrap()[1].version, "1");
}

#[test]
fn unfinished_rollout_is_watched_again_and_keeps_other_versions_out() {
    for done in 1..=ALL_SERVERS + 1 {
        let engine = Memory::new();
        assert!(!engine.ship("2", done).steps().unwrap()[0].watch.is_zero());
        assert!(
            Production::new(&engine, "3", Duration::ZERO).is_err_and(|error| error.contains("rollout of 2"))
        );
        engine.ship("2", usize::MAX);
        let nodes = engine.nodes().unwrap();
        assert!(nodes.len() == 7 && nodes.iter().all(|node| node.version == "2"), "{done}: {nodes:?}");
    }
}

#[test]
fn version_that_does_not_run_is_no_success() {
    let engine = Memory::new();
    let mut production = engine.ship("2", ALL_SERVERS + 1);
    engine.update(WORKERS, "1", 0).unwrap();
    assert!(production.change(Change::Confirm).unwrap_err().contains("grey-worker the version 1"));
    engine.update(WORKERS, "2", 0).unwrap();
    engine.with(|machines| machines.mistagged = Some("1"));
    assert!(production.change(Change::Confirm).unwrap_err().contains("hold Grey 1 and 2"));
    engine.with(|machines| machines.mistagged = None);
    production.change(Change::Confirm).unwrap();
    engine.with(|machines| machines.unready_set = WORKERS);
    assert!(production.steps().unwrap_err().contains("grey-worker-0 is not ready"));
}

#[test]
fn edge_without_nodes_gets_the_version_for_its_first_one() {
    let engine = Memory::new();
    engine.resize(EDGE, 0).unwrap();
    assert!(engine.ship("2", usize::MAX).on_edge().steps().unwrap_err().contains("no edge nodes"));
    assert_eq!(engine.versions(), ["2"; 3]);
}

#[test]
fn worker_that_misses_its_signal_gets_no_tasks_after_a_rollback() {
    let engine = Memory::new();
    engine.ship("2", 1);
    engine.with(|machines| machines.ending.push("deaf".to_owned()));
    engine.roll_back().unwrap();
    assert!(engine.take_changes().contains("node cordon deaf"));
}
