//! A gang is assigned as a whole, and its generations never run at the same time.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{AttemptId, TaskId, TaskRange};
use grey_proof::Digest;

use super::Checker;
use crate::fact::Fact;

#[derive(Default)]
pub struct Gangs {
    /// The gang of each member that was assigned.
    gangs: BTreeMap<TaskId, TaskRange>,
    /// Members whose processes run, each with its worker.
    running: BTreeSet<(AttemptId, Digest)>,
}

impl Checker for Gangs {
    fn promise(&self) -> &'static str {
        "gangs-run-whole"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Applied { first: true, state, placed, .. } => {
                for one in *placed {
                    let Some(count) = state.spec(one.group).and_then(|spec| spec.options.gang) else {
                        continue;
                    };
                    self.gangs.insert(one.attempt.task, TaskRange { first: one.group, count });
                    let together = placed.iter().filter(|other| other.group == one.group).count();
                    if together != count as usize {
                        return Err(format!("{together} of {count} members of {} were assigned", one.group));
                    }
                }
            }
            Fact::Started { worker, attempt, .. } => {
                let Some(gang) = self.gangs.get(&attempt.task) else { return Ok(()) };
                let is_of_other =
                    |other: &&AttemptId| gang.contains(other.task) && other.epoch != attempt.epoch;
                if let Some(other) = self.running.iter().map(|(other, _)| other).find(is_of_other) {
                    return Err(format!("{attempt:?} has started while {other:?} of its gang runs"));
                }
                self.running.insert((*attempt, *worker));
            }
            Fact::Stopped { worker, attempt, .. } => drop(self.running.remove(&(*attempt, *worker))),
            Fact::WorkerDied { worker } => self.running.retain(|(_, other)| other != worker),
            _ => {}
        }
        Ok(())
    }
}
