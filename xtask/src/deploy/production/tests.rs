//! Rollouts and rollbacks on an engine in memory. `cargo xtask deploy rehearse` runs them on containers.

use std::collections::BTreeMap;
use std::sync::Mutex;

use serde_json::json;

use super::*;
use crate::deploy::engine::{Operator, PREVIOUS_VERSION, Set};
use crate::deploy::sample::Sampler;

#[derive(Default)]
struct Machines {
    /// Each set, and the number of its first node with the set's version.
    sets: BTreeMap<String, (Set, u32)>,
    /// The version of the other nodes of a set.
    replaced: BTreeMap<String, String>,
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
        let sets = [(SERVERS, 3), (WORKERS, 2), (EDGE, 1)]
            .map(|(name, size)| (name.to_owned(), (Set { version: "1".to_owned(), size }, 0)));
        Memory(Mutex::new(Machines { sets: sets.into(), levels: (1, 1), ..Machines::default() }))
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
        if script.contains("node list") {
            let member = |node: Node| format!("{}\n", json!({ "name": node.name, "presence": "present" }));
            return Ok(self.nodes()?.into_iter().map(member).collect());
        }
        self.with(|machines| {
            machines.changes.extend((!script.contains("cluster status")).then(|| script.to_owned()));
            Ok(json!({ "feature_level": machines.levels.0, "understood_by_all": machines.levels.1 })
                .to_string())
        })
    }
}

impl Engine for Memory {
    fn nodes(&self) -> Result<Vec<Node>, String> {
        let (sets, unready_set) = self.with(|machines| (machines.sets.clone(), machines.unready_set));
        let mut nodes = Vec::new();
        for (name, (set, from)) in sets {
            let before = self.with(|machines| machines.replaced.get(&name).cloned()).unwrap_or_default();
            nodes.extend((0..set.size).map(|number| Node {
                name: format!("{name}-{number}"),
                set: name.clone(),
                version: if number < from { before.clone() } else { set.version.clone() },
                is_ready: name != unready_set,
                restarts: self.with(|machines| machines.restarts),
                last_exit: None,
            }));
        }
        Ok(nodes)
    }

    fn set(&self, set: &str) -> Result<Option<Set>, String> {
        Ok(self.with(|machines| machines.sets.get(set).map(|(set, _)| set.clone())))
    }

    fn copy(&self, _: &str, to: &str, version: &str, size: u32, _: &str) -> Result<(), String> {
        self.with(|machines| {
            machines.sets.insert(to.to_owned(), (Set { version: version.to_owned(), size }, 0))
        });
        Ok(())
    }

    fn resize(&self, set: &str, size: u32) -> Result<(), String> {
        self.with(|machines| machines.sets.get_mut(set).unwrap().0.size = size);
        Ok(())
    }

    fn update(&self, set: &str, version: &str, from: u32) -> Result<(), String> {
        let Set { size, version: before } = self.set(set)?.unwrap();
        if before != version {
            self.with(|machines| machines.replaced.insert(set.to_owned(), before));
        }
        self.with(|machines| {
            machines.sets.insert(set.to_owned(), (Set { version: version.to_owned(), size }, from))
        });
        Ok(())
    }

    fn undo(&self, set: &str, _: Option<&str>) -> Result<(), String> {
        self.update(set, &self.noted(set, PREVIOUS_VERSION)?.unwrap(), 0)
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
        assert_eq!(engine.take_changes().contains("node cordon grey-worker-0"), cordons);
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
    [EDGE, WORKERS].iter().try_for_each(|set| take_back(&engine, set, None)).unwrap();
    engine.update(SERVERS, "1", 3).unwrap();
    engine.roll_back().unwrap();
    assert!(engine.nodes().unwrap().iter().all(|node| node.version == "1"));
}

#[test]
fn diverged_server_is_removed_once() {
    let engine = Memory::new();
    engine.ship("2", 4).roll_back(Some("grey-server-2")).unwrap();
    assert_eq!(engine.take_changes().matches("node remove").count(), 1);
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
