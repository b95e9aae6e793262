//! Deployments and rollbacks on an engine in memory, interrupted after each of their changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use serde_json::json;

use super::*;
use crate::deploy::engine::{Node, Operator, Set};

#[derive(Default)]
struct Machines {
    sets: BTreeMap<String, Set>,
    roles: BTreeMap<String, String>,
    /// The servers of the cluster, and whether they vote.
    servers: BTreeMap<String, bool>,
    leader: String,
    cordoned: BTreeSet<String>,
    changes_left: usize,
}

struct Memory(Mutex<Machines>);

impl Memory {
    /// A blue cluster that has got these versions.
    fn after(versions: &[&str]) -> Memory {
        let leader = format!("{SERVERS}-0");
        let engine = Memory(Mutex::new(Machines { leader, changes_left: usize::MAX, ..Machines::default() }));
        engine.copy("", SERVERS, "first", 3, "").unwrap();
        engine.copy("", WORKERS, "first", 2, "").unwrap();
        engine.machines().servers.values_mut().for_each(|votes| *votes = true);
        versions.iter().for_each(|version| engine.deploy(version).unwrap());
        engine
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
        staging.change(Change::Switch)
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
            match call.split(' ').take(3).collect::<Vec<_>>()[..] {
                ["node", "promote", name] => self.change(|all| _ = all.servers.insert(name.into(), true)),
                ["node", "remove", name] => self.change(|all| _ = all.servers.remove(name)),
                ["node", "cordon", name] => self.change(|all| _ = all.cordoned.insert(name.into())),
                ["node", "uncordon", name] => self.change(|all| _ = all.cordoned.remove(name)),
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
            restarts: 0,
            last_exit: None,
        };
        let sets = &self.machines().sets;
        Ok(sets.iter().flat_map(|(name, set)| (0..set.size).map(|number| node(name, set, number))).collect())
    }

    fn set(&self, set: &str) -> Result<Option<Set>, String> {
        Ok(self.machines().sets.get(set).cloned())
    }

    fn copy(&self, _: &str, to: &str, version: &str, size: u32, _: &str) -> Result<(), String> {
        self.change(|machines| {
            assert_eq!(machines.sets.insert(to.into(), Set { version: version.into(), size }), None, "{to}");
            for name in (0..size).map(|number| format!("{to}-{number}")) {
                machines.cordoned.remove(&name);
                machines.servers.extend(to.contains("server").then_some((name, false)));
            }
        })
    }

    fn resize(&self, set: &str, _: u32) -> Result<(), String> {
        Err(format!("staging does not resize {set}"))
    }

    fn update(&self, set: &str, _: &str, _: u32) -> Result<(), String> {
        Err(format!("staging does not update {set}"))
    }

    fn undo(&self, set: &str, _: Option<&str>) -> Result<(), String> {
        Err(format!("staging does not undo {set}"))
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
    for (history, deployed, rolled_back) in HISTORIES
        .iter()
        .flat_map(|history| (1..25).flat_map(move |one| (0..20).map(move |two| (history, one, two))))
    {
        let engine = Memory::after(history);
        engine.ends_within(deployed, || engine.deploy("bad"));
        if !engine.ends_within(rolled_back, || engine.roll_back()) && engine.machines().sets.len() > 2 {
            engine.roll_back().unwrap();
        }
        let found = (engine.working(), engine.machines().sets.len());
        assert_eq!(
            found,
            (vec!["good".to_owned(); 3], 2),
            "{history:?}, {deployed} and {rolled_back} changes"
        );
    }
}

#[test]
fn deployment_after_an_interrupted_one_leads_back_to_the_last_whole_one() {
    for (history, changes) in
        HISTORIES.iter().flat_map(|history| (0..25).map(move |changes| (history, changes)))
    {
        let engine = Memory::after(history);
        let last = if engine.ends_within(changes, || engine.deploy("next")) { "next" } else { "good" };
        engine.deploy("newest").unwrap();
        assert_eq!(engine.working(), ["newest"; 3], "{history:?}, {changes} changes");
        engine.roll_back().unwrap();
        assert_eq!(engine.working(), [last; 3], "{history:?}, {changes} changes");
    }
}
