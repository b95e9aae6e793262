//! Invariants that a running server checks, with the names of the specifications in `specs/`. `Agreement` needs the
//! hashes of other servers, so `compare` checks it.
//!
//! Roles and positions of the log are compared at every step. The effects of an entry cost more, so a server checks them
//! for a sample of the entries, and the simulator for each.

use core::fmt;
use std::collections::BTreeSet;

use grey_core::{Answer, Applied, Assignment, Effect, EventKind, State, TaskId};

/// The number of violations that wait for the caller. Later ones are only counted.
const KEPT_VIOLATIONS: usize = 16;

/// An invariant of the specifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// A term has at most 1 leader, and terms never fall.
    ElectionSafety,
    /// Entries are applied in the order of the log, and their terms never fall.
    LogMatching,
    /// The log of a leader has every committed entry.
    LeaderCompleteness,
    /// No placement takes a tenant above its quota.
    NoQuotaViolation,
    /// A task ends at most once.
    OneCompletion,
}

impl fmt::Display for Invariant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    /// The violation, for the log.
    pub detail: String,
}

/// The last observed role and position of a server.
pub struct Invariants {
    /// Effects are checked for 1 of this many entries.
    sampled: u64,
    term: u64,
    leader: u64,
    applied_index: u64,
    applied_term: u64,
    found: Vec<Violation>,
    count: u64,
}

impl Invariants {
    /// Begins after the entry of a checkpoint.
    pub fn new(sampled: u64, (applied_index, applied_term): (u64, u64)) -> Invariants {
        let sampled = sampled.max(1);
        Invariants { sampled, term: 0, leader: 0, applied_index, applied_term, found: Vec::new(), count: 0 }
    }

    /// The violations since the last call, at most [`KEPT_VIOLATIONS`].
    pub(crate) fn take(&mut self) -> Vec<Violation> {
        core::mem::take(&mut self.found)
    }

    /// The number of violations since the start.
    pub fn count(&self) -> u64 {
        self.count
    }

    fn check(&mut self, invariant: Invariant, holds: bool, detail: impl FnOnce() -> String) {
        if holds {
            return;
        }
        self.count = self.count.saturating_add(1);
        if self.found.len() < KEPT_VIOLATIONS {
            self.found.push(Violation { invariant, detail: detail() });
        }
    }

    /// Notes the leader of a term; 0 for none.
    pub(crate) fn role(&mut self, term: u64, leader: u64) {
        let before = (self.term, self.leader);
        self.check(Invariant::ElectionSafety, term >= before.0, || {
            format!("the term fell from {} to {term}", before.0)
        });
        let is_other = term == before.0 && ![0, leader].contains(&before.1) && leader != 0;
        self.check(Invariant::ElectionSafety, !is_other, || {
            format!("servers {} and {leader} lead in term {term}", before.1)
        });
        let kept = if term == before.0 && leader == 0 { before.1 } else { leader };
        (self.term, self.leader) = (term, kept);
    }

    /// Checks the log of a server that leads.
    pub(crate) fn leads(&mut self, last_index: u64, commit_index: u64) {
        let needed = commit_index.max(self.applied_index);
        self.check(Invariant::LeaderCompleteness, last_index >= needed, || {
            format!("the leader's log ends at {last_index}, and entry {needed} is committed")
        });
    }

    /// Continues after the entry of an installed snapshot.
    pub(crate) fn restored(&mut self, index: u64, term: u64) {
        (self.applied_index, self.applied_term) = (index, term);
    }

    /// Checks an applied entry. `state` is the state after it.
    pub fn applied(&mut self, index: u64, term: u64, state: &State, applied: &Applied) {
        let (last, last_term) = (self.applied_index, self.applied_term);
        let follows = index == last.saturating_add(1) && term >= last_term;
        self.check(Invariant::LogMatching, follows, || {
            format!("entry {index} of term {term} was applied after {last} of term {last_term}")
        });
        (self.applied_index, self.applied_term) = (index, term);
        if !index.is_multiple_of(self.sampled) {
            return;
        }
        match applied.answer {
            Ok(Answer::Planned { .. }) => self.placed(index, state, &applied.effects),
            Ok(Answer::Reported { .. }) => self.ended(index, state, &applied.effects),
            _ => {}
        }
    }

    fn placed(&mut self, index: u64, state: &State, effects: &[Effect]) {
        for effect in effects {
            let Effect::Assign(assignment) = effect else { continue };
            let exceeded = exceeded_quota(state, assignment);
            self.check(Invariant::NoQuotaViolation, exceeded.is_none(), || {
                format!(
                    "entry {index} takes tenant {} to {}",
                    assignment.tenant,
                    exceeded.unwrap_or_default()
                )
            });
        }
    }

    fn ended(&mut self, index: u64, state: &State, effects: &[Effect]) {
        let mut ended: BTreeSet<TaskId> = BTreeSet::new();
        for effect in effects {
            let Effect::Event(event) = effect else { continue };
            let EventKind::AttemptEnded { task, retry: false, .. } = event.kind else { continue };
            let waits = state.is_unfinished(task);
            let is_first = ended.insert(task);
            let ends_once = is_first && !waits && !state.live().contains_key(&task);
            self.check(Invariant::OneCompletion, ends_once, || {
                format!("entry {index} ends {task}, which has ended before or can still run")
            });
        }
    }
}

/// The quota that is exceeded after a placement which uses it.
fn exceeded_quota(state: &State, assignment: &Assignment) -> Option<String> {
    let tenant = state.jobs().get(&assignment.job)?.info.tenant;
    let limits = state.limits_of(tenant);
    let exceeded = limits
        .iter()
        .find(|usage| usage.used > usage.limit && usage.limited.needed_by(&assignment.spec) > 0)?;
    Some(format!("{} of {} in {}", exceeded.used, exceeded.limit, exceeded.limited.name()))
}

#[cfg(test)]
mod tests {
    use grey_core::{Event, JobId};

    use super::*;

    fn found(steps: impl FnOnce(&mut Invariants)) -> Vec<Invariant> {
        let mut invariants = Invariants::new(1, (5, 2));
        steps(&mut invariants);
        assert_eq!(invariants.count() as usize, invariants.found.len());
        invariants.take().into_iter().map(|violation| violation.invariant).collect()
    }

    fn entry(effects: Vec<Effect>) -> Applied {
        Applied { answer: Ok(Answer::Reported { duplicate: false }), effects }
    }

    #[test]
    fn term_has_one_leader_and_never_falls() {
        let lawful = |invariants: &mut Invariants| {
            for (term, leader) in [(1, 0), (1, 2), (1, 0), (1, 2), (2, 3), (4, 0), (4, 2)] {
                invariants.role(term, leader);
            }
        };
        assert_eq!(found(lawful), []);
        let second = |invariants: &mut Invariants| {
            // The first leader counts also after this server has lost it.
            [(3, 1), (3, 0), (3, 2)].into_iter().for_each(|(term, leader)| invariants.role(term, leader));
        };
        assert_eq!(found(second), [Invariant::ElectionSafety]);
        let falls = |invariants: &mut Invariants| {
            [(3, 1), (2, 1)].into_iter().for_each(|(term, leader)| invariants.role(term, leader));
        };
        assert_eq!(found(falls), [Invariant::ElectionSafety]);
    }

    #[test]
    fn entries_follow_one_another_and_leader_has_them() {
        let state = State::new();
        let apply = |invariants: &mut Invariants, index, term| {
            invariants.applied(index, term, &state, &entry(Vec::new()));
        };
        let in_order = |invariants: &mut Invariants| {
            apply(invariants, 6, 2);
            apply(invariants, 7, 4);
        };
        assert_eq!(found(in_order), []);
        assert_eq!(found(|invariants| apply(invariants, 7, 2)), [Invariant::LogMatching], "a gap");
        assert_eq!(found(|invariants| apply(invariants, 6, 1)), [Invariant::LogMatching], "an older term");
        assert_eq!(found(|invariants| invariants.leads(5, 5)), []);
        assert_eq!(found(|invariants| invariants.leads(5, 6)), [Invariant::LeaderCompleteness]);
        let snapshot = |invariants: &mut Invariants| {
            invariants.restored(40, 3);
            apply(invariants, 41, 3);
        };
        assert_eq!(found(snapshot), []);
    }

    #[test]
    fn task_that_ends_twice_is_found() {
        let ended = |task| {
            let kind = EventKind::AttemptEnded {
                task: TaskId(task),
                outcome: "completed",
                exit_code: None,
                retry: false,
            };
            Effect::Event(Event { index: 6, job: JobId(1), kind })
        };
        let judge = |effects: Vec<Effect>| {
            found(|invariants| invariants.applied(6, 2, &State::new(), &entry(effects)))
        };
        assert_eq!(judge(vec![ended(1), ended(2)]), []);
        assert_eq!(judge(vec![ended(1), ended(1)]), [Invariant::OneCompletion]);
    }
}
