//! Deployments and rollbacks on an engine in memory, interrupted after each of their changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use serde_json::json;

use super::*;
use crate::deploy::engine::{Disk, Node, Operator, Set};

#[derive(Default, Clone)]
struct Machines {
    sets: BTreeMap<String, Set>,
    roles: BTreeMap<String, String>,
    /// The servers of the cluster, and whether they vote.
    servers: BTreeMap<String, bool>,
    leader: String,
    cordoned: BTreeSet<String>,
    changes_left: usize,
    admin: String,
    /// Sets whose next server joins as a spare.
    of_spares: BTreeSet<String>,
}

struct Memory(Mutex<Machines>);

impl Memory {
    /// A blue cluster that has got these versions.
    fn after(versions: &[&str]) -> Memory {
        let leader = format!("{SERVERS}-0");
        let engine = Memory(Mutex::new(Machines {
            leader,
            admin: "first".into(),
            changes_left: usize::MAX,
            ..Machines::default()
        }));
        engine.copy("", SERVERS, "first", 3, "").unwrap();
        engine.copy("", WORKERS, "first", 2, "").unwrap();
        engine.machines().servers.values_mut().for_each(|votes| *votes = true);
        versions.iter().for_each(|version| engine.deploy(version).unwrap());
        engine
    }

    fn fork(&self) -> Memory {
        Memory(Mutex::new(self.machines().clone()))
    }

    fn machines(&self) -> MutexGuard<'_, Machines> {
        self.0.lock().unwrap()
    }

    fn change(&self, change: impl FnOnce(&mut Machines)) -> Result<(), String> {
        let mut machines = self.machines();
        machines.changes_left = machines.changes_left.checked_sub(1).ok_or("interrupted")?;
        change(&mut machines);
        Ok(())
    }

    /// Whether a command ends within so many changes.
    fn ends_within(&self, changes: usize, command: impl FnOnce() -> Result<(), String>) -> bool {
        self.machines().changes_left = changes;
        let ended = command();
        self.machines().changes_left = usize::MAX;
        ended.is_ok()
    }

    fn deploy(&self, version: &str) -> Result<(), String> {
        let mut staging = Staging::new(self, version, Duration::ZERO)?;
        staging.change(Change::Green)?;
        staging.change(Change::Switch)?;
        staging.change(Change::Confirm)
    }

    fn roll_back(&self) -> Result<(), String> {
        Staging::to_take_back(self, Duration::ZERO)?.roll_back(None).map(drop)
    }

    /// The versions of the leader and of the workers that get tasks.
    fn working(&self) -> Vec<String> {
        let (nodes, machines) = (self.nodes().unwrap(), self.machines());
        let takes_tasks =
            |node: &Node| node.set.contains("worker") && !machines.cordoned.contains(&node.name);
        let working = nodes.into_iter().filter(|node| takes_tasks(node) || node.name == machines.leader);
        working.map(|node| node.version).collect()
    }
}

impl Operator for Memory {
    fn operate(&self, script: &str) -> Result<String, String> {
        if script.contains("node list") {
            let (nodes, machines) = (self.nodes()?, self.machines());
            let member = |Node { name, set, .. }: Node| {
                let votes = if set.contains("server") { *machines.servers.get(&name)? } else { false };
                let (leads, replication) = (name == machines.leader, json!({ "votes": votes }));
                let row = json!({ "name": name, "presence": "present", "leads": leads, "replication": replication });
                Some(format!("{row}\n"))
            };
            return Ok(nodes.into_iter().filter_map(member).collect());
        }
        for call in script.split("grey-operate --quiet ").skip(1) {
            match call.split(' ').take_while(|word| *word != "&&").collect::<Vec<_>>()[..] {
                ["node", "promote", name] => self.change(|all| _ = all.servers.insert(name.into(), true)),
                ["node", "remove", name] => self.change(|all| _ = all.servers.remove(name)),
                ["node", "cordon", ref names @ ..] => names
                    .iter()
                    .try_for_each(|name| self.change(|all| _ = all.cordoned.insert((*name).into()))),
                ["node", "uncordon", ref names @ ..] => {
                    names.iter().try_for_each(|name| self.change(|all| _ = all.cordoned.remove(*name)))
                }
                ["cluster", "transfer", name] => self.change(|all| all.leader = name.into()),
                _ => Ok(()),
            }?;
        }
        Ok(json!({ "feature_level": 1, "understood_by_all": 1 }).to_string())
    }
}

impl Engine for Memory {
    fn nodes(&self) -> Result<Vec<Node>, String> {
        let node = |name: &String, set: &Set, number| Node {
            name: format!("{name}-{number}"),
            set: name.clone(),
            version: set.version.clone(),
            is_ready: true,
            ..Node::default()
        };
        let sets = &self.machines().sets;
        Ok(sets.iter().flat_map(|(name, set)| (0..set.size).map(|number| node(name, set, number))).collect())
    }

    fn ending(&self) -> Result<Vec<String>, String> {
        Ok(Vec::new())
    }

    fn set(&self, set: &str) -> Result<Option<Set>, String> {
        let machines = self.machines();
        let admin = (set == ADMIN).then(|| Set { version: machines.admin.clone(), size: 0 });
        Ok(admin.or_else(|| machines.sets.get(set).cloned()))
    }

    fn copy(&self, _: &str, to: &str, version: &str, size: u32, _: &str) -> Result<(), String> {
        self.change(|machines| {
            assert_eq!(machines.sets.insert(to.into(), Set { version: version.into(), size }), None, "{to}");
            machines.of_spares.insert(to.into());
            for name in (0..size).map(|number| format!("{to}-{number}")) {
                machines.cordoned.remove(&name);
                machines.servers.extend(to.contains("server").then_some((name, false)));
            }
        })
    }

    fn resize(&self, set: &str, _: u32) -> Result<(), String> {
        Err(format!("staging does not resize {set}"))
    }

    fn join_as_voters(&self, set: &str) -> Result<(), String> {
        self.change(|machines| _ = machines.of_spares.remove(set))
    }

    fn update(&self, set: &str, version: &str, _: u32) -> Result<(), String> {
        assert_eq!(set, ADMIN);
        self.change(|machines| machines.admin = version.into())
    }

    fn prepare(&self, set: &str, _: &str) -> Result<(), String> {
        Err(format!("staging does not change the version of {set}"))
    }

    fn restart(&self, server: &str, _: Disk) -> Result<(), String> {
        Err(format!("staging does not restart {server}"))
    }

    fn delete(&self, set: &str) -> Result<(), String> {
        self.change(|machines| {
            assert!(machines.sets.remove(set).is_some(), "{set}");
            machines.roles.remove(set);
        })
    }

    fn note(&self, set: &str, _: &str, value: &str) -> Result<(), String> {
        self.change(|machines| drop(machines.roles.insert(set.into(), value.into())))
    }

    fn noted(&self, set: &str, _: &str) -> Result<Option<String>, String> {
        Ok(self.machines().roles.get(set).cloned())
    }

    fn metrics(&self, worker: &str) -> Result<String, String> {
        Err(format!("{worker} has no metrics"))
    }
}

const HISTORIES: [&[&str]; 2] = [&["good"], &["older", "good"]];

#[test]
fn old_servers_keep_the_majority_beside_new_ones() {
    for old in 2..=7 {
        assert!(2 * old as usize > old as usize + votes(old), "{old}");
    }
    assert_eq!(votes(1), 1);
}

#[test]
fn rollback_ends_a_deployment_wherever_both_were_interrupted() {
    for history in HISTORIES {
        let start = Memory::after(history);
        for deployed in 1.. {
            let interrupted = start.fork();
            let is_deployed = interrupted.ends_within(deployed, || interrupted.deploy("bad"));
            for rolled_back in 0.. {
                let engine = interrupted.fork();
                let is_back = engine.ends_within(rolled_back, || engine.roll_back())
                    || engine.machines().sets.len() == 2;
                if !is_back {
                    engine.roll_back().unwrap();
                }
                let case = format!("{history:?}, {deployed} and {rolled_back} changes");
                assert_eq!(engine.working(), ["good"; 3], "{case}");
                let machines = engine.machines();
                assert_eq!((machines.sets.len(), machines.admin.as_str()), (2, "good"), "{case}");
                if is_back {
                    break;
                }
            }
            if is_deployed {
                break;
            }
        }
    }
}

#[test]
fn replaced_server_of_the_active_colour_is_no_spare() {
    assert!(!Memory::after(&["good"]).machines().of_spares.contains(GREEN_SERVERS));
}

#[test]
fn version_that_was_not_watched_to_the_end_is_no_way_back() {
    let engine = Memory::after(&["good"]);
    let mut staging = Staging::new(&engine, "unproven", Duration::ZERO).unwrap();
    [Change::Green, Change::Switch].into_iter().for_each(|change| staging.change(change).unwrap());
    engine.deploy("newest").unwrap();
    engine.roll_back().unwrap();
    assert_eq!(engine.working(), ["good"; 3]);
}

#[test]
fn deployment_after_an_interrupted_one_leads_back_to_the_last_whole_one() {
    for (history, changes) in
        HISTORIES.iter().flat_map(|history| (0..32).map(move |changes| (history, changes)))
    {
        let engine = Memory::after(history);
        let last = if engine.ends_within(changes, || engine.deploy("next")) { "next" } else { "good" };
        engine.deploy("newest").unwrap();
        assert_eq!(engine.working(), ["newest"; 3], "{history:?}, {changes} changes");
        engine.roll_back().unwrap();
        assert_eq!(engine.working(), [last; 3], "{history:?}, {changes} changes");
    }
}
