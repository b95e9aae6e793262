//! The rules of a gang for its workers. Plans, reservations, claims and their checks all fill a [`Roster`].

use std::collections::{BTreeMap, BTreeSet};

use super::rows::Worker;
use crate::model::{PlacementRules, SITE_LABEL, TaskSpec, WorkerId, label_value};
use crate::state::State;

/// The values that all workers of a gang share: of [`SITE_LABEL`], and of the label that the gang names. The workers
/// without a site are one, too.
pub(crate) type Site<'a> = (Option<&'a str>, Option<&'a str>);

impl Worker {
    /// Its site, as far as that matters to a task.
    pub(crate) fn site_for(&self, spec: &TaskSpec) -> Site<'_> {
        if spec.options.gang.is_none() {
            return (None, None);
        }
        let same = spec.options.placement.as_ref().and_then(|rules| rules.same_label.as_deref());
        (label_value(&self.labels, SITE_LABEL), same.and_then(|key| label_value(&self.labels, key)))
    }
}

/// The members of a gang that have no worker yet, at 1 site. It keeps a member for each included worker, so the order in
/// which workers are offered does not decide whether it becomes complete.
pub(crate) struct Roster<'a> {
    rules: Option<&'a PlacementRules>,
    /// The members that any worker may get.
    open: u32,
    /// The members that wait for an included worker.
    kept: u32,
    /// The names of the workers with a member, if there are rules.
    used: BTreeSet<&'a str>,
}

impl<'a> Roster<'a> {
    pub(crate) fn of(spec: &'a TaskSpec) -> Roster<'a> {
        let rules = spec.options.placement.as_deref();
        let kept = rules.map_or(0, |rules| u32::try_from(rules.included.len()).unwrap_or(u32::MAX));
        Roster { rules, open: spec.members().saturating_sub(kept), kept, used: BTreeSet::new() }
    }

    pub(crate) fn missing(&self) -> u32 {
        self.open + self.kept
    }

    fn keeps_member_for(&self, name: &str) -> bool {
        self.rules.is_some_and(|rules| rules.includes(name)) && !self.used.contains(name)
    }

    /// The most further members that a suitable worker may get.
    pub(crate) fn allowed(&self, name: &str) -> u32 {
        let most = self.open + u32::from(self.keeps_member_for(name));
        match self.rules {
            Some(rules) if rules.distinct => most.min((!self.used.contains(name)).into()),
            _ => most,
        }
    }

    /// Gives members to a suitable worker with room for so many, and returns their number.
    pub(crate) fn seat(&mut self, name: &'a str, room: u32) -> u32 {
        let count = room.min(self.allowed(name));
        if count > 0 {
            let kept = u32::from(self.keeps_member_for(name));
            self.kept -= kept;
            self.open -= count - kept;
            self.used.extend(self.rules.map(|_| name));
        }
        count
    }
}

/// Orders `n2` before `n10`.
fn natural_order(name: &str) -> Vec<(usize, &[u8])> {
    let parts = name.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
    parts.map(|part| (part.iter().filter(|byte| byte.is_ascii_digit()).count(), part)).collect()
}

impl State {
    pub(crate) fn name_of_worker(&self, worker: WorkerId) -> &str {
        self.workers.get(&worker).map_or("", |row| &row.name)
    }

    /// The most members of a gang that fit at 1 site of these suitable workers, when they are empty.
    pub fn most_members_together(&self, spec: &TaskSpec, workers: impl Iterator<Item = WorkerId>) -> u32 {
        let (mut sites, mut missing) = (BTreeMap::new(), spec.members());
        for row in workers.filter_map(|worker| self.workers.get(&worker)) {
            let roster = sites.entry(row.site_for(spec)).or_insert_with(|| Roster::of(spec));
            roster.seat(&row.name, row.most_members(spec));
            missing = missing.min(roster.missing());
            if missing == 0 {
                break;
            }
        }
        spec.members().saturating_sub(missing)
    }

    /// Whether the [`PlacementRules`] of a gang, if it has any, allow these suitable workers, 1 for each member.
    pub(crate) fn keeps_gang_rules(
        &self,
        spec: &TaskSpec,
        mut workers: impl Iterator<Item = WorkerId>,
    ) -> bool {
        let (mut roster, mut site) = (Roster::of(spec), None);
        spec.options.placement.is_none()
            || workers.all(|worker| {
                self.workers.get(&worker).is_some_and(|row| {
                    let own = row.site_for(spec);
                    *site.get_or_insert(own) == own && roster.seat(&row.name, 1) == 1
                })
            })
    }

    /// Orders the distinct workers of a gang by their names, as lists of hosts are. Their ranks follow that order.
    pub(crate) fn rank_workers<T>(&self, spec: &TaskSpec, seats: &mut [T], worker: impl Fn(&T) -> WorkerId) {
        if spec.options.placement.as_ref().is_some_and(|rules| rules.distinct) {
            seats.sort_by_cached_key(|seat| natural_order(self.name_of_worker(worker(seat))));
        }
    }

    /// Each generation has the workers that its gang demands. Labels can change while it runs, so only names count.
    pub(crate) fn check_gang_names(&self) -> Result<(), String> {
        for (group, names) in &self.gang_names {
            let spec = self.spec(*group).filter(|_| self.gangs.contains_key(group));
            let is_sound = spec.is_some_and(|spec| {
                let mut roster = Roster::of(spec);
                names.iter().all(|name| roster.seat(name, 1) == 1) && roster.missing() == 0
            });
            if !is_sound {
                return Err(format!(
                    "the gang at {group} does not run, or has workers that its rules forbid"
                ));
            }
        }
        Ok(())
    }
}
