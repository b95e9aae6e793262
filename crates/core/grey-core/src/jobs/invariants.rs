//! Invariants of tasks, groups and jobs.

use std::collections::BTreeMap;

use super::rows::Phase;
use crate::model::{Counts, JobId, Resources, TaskId, TenantId, WorkerId};
use crate::state::State;

/// Sums over the rows of tasks, which the rows of jobs, workers and tenants must match.
#[derive(Default)]
pub(crate) struct Sums {
    pub(crate) held: BTreeMap<WorkerId, (u32, Resources)>,
    pub(crate) devices: BTreeMap<(WorkerId, String), u64>,
    pub(crate) tenant_held: BTreeMap<TenantId, (u64, Resources)>,
    jobs: BTreeMap<JobId, (Counts, u64)>,
    tasks: BTreeMap<JobId, u64>,
}

fn add(sum: &mut Resources, more: &Resources) -> Result<(), String> {
    *sum = sum.checked_add(more).ok_or("resources overflow")?;
    Ok(())
}

impl State {
    pub(crate) fn check_live(&self, sums: &mut Sums) -> Result<(), String> {
        if let Some(task) =
            self.parked.keys().find(|task| self.live.get(task).and_then(|live| live.phase.worker()).is_none())
        {
            return Err(format!("{task} is parked without an attempt"));
        }
        for (task, live) in &self.live {
            let group =
                self.groups.get(&live.group).ok_or_else(|| format!("{task} lives without its group"))?;
            if !group.tasks.contains(*task) || group.pending.contains(*task) {
                return Err(format!("{task} is both live and waiting, or in a foreign group"));
            }
            if live.epoch.0 == 0 && (live.phase.worker().is_some() || self.old_rules().lacks_sharing()) {
                return Err(format!("{task} lives without ever having been assigned"));
            }
            let (counts, stopping) = sums.jobs.entry(group.job).or_default();
            match live.phase {
                Phase::Ready | Phase::Backoff { .. } | Phase::InGang => counts.pending += 1,
                Phase::Assigned { .. } => counts.assigned += 1,
                Phase::Running { .. } => counts.running += 1,
                Phase::Stopping { .. } => *stopping += 1,
            }
            if let Some(worker) = live.phase.worker() {
                let spec = self.specs.get(&live.group).ok_or("a group without its specification")?;
                let resources = spec.resources;
                let is_parked = self.is_parked(*task);
                for kind in spec.whole_devices().filter(|_| !is_parked) {
                    *sums.devices.entry((worker, kind.name.clone())).or_default() += u64::from(kind.count);
                }
                let tenant = self.jobs.get(&group.job).ok_or("a group without its job")?.info.tenant;
                let (held, charged) = sums.held.entry(worker).or_default();
                *held += 1;
                if !is_parked {
                    add(charged, &resources)?;
                }
                let (held, usage) = sums.tenant_held.entry(tenant).or_default();
                *held += 1;
                add(usage, &resources)?;
            }
        }
        Ok(())
    }

    pub(crate) fn check_groups(&self, sums: &mut Sums) -> Result<(), String> {
        let mut end = TaskId(0);
        for (first, group) in &self.groups {
            if *first != group.tasks.first || *first < end || group.tasks.count == 0 {
                return Err(format!("the group at {first} overlaps another or is empty"));
            }
            end = group.tasks.end();
            let ranges = group.pending.ranges();
            let inside =
                ranges.iter().all(|range| range.first >= *first && range.end() <= end && range.count > 0);
            let ascending = ranges.array_windows::<2>().all(|[one, next]| one.end() < next.first);
            let of_job = self
                .jobs
                .get(&group.job)
                .is_none_or(|job| job.info.tasks.contains(*first) && end <= job.info.tasks.end());
            if !of_job {
                return Err(format!("the group at {first} lies outside of its job"));
            }
            if !inside || !ascending || !self.specs.contains_key(first) {
                return Err(format!("the group at {first} waits for foreign tasks or has no specification"));
            }
            sums.jobs.entry(group.job).or_default().0.pending +=
                group.pending.count() + self.gated(group).map(|range| u64::from(range.count)).sum::<u64>();
            *sums.tasks.entry(group.job).or_default() += u64::from(group.tasks.count);
        }
        if self.specs.len() != self.groups.len() {
            return Err("a specification without its group".to_owned());
        }
        Ok(())
    }

    pub(crate) fn check_jobs(&self, sums: &Sums) -> Result<(), String> {
        if sums.jobs.len() != self.jobs.len() {
            return Err("a group without its job, or a job without a group".to_owned());
        }
        for (id, job) in &self.jobs {
            if !self.tenants.contains_key(&job.info.tenant) {
                return Err(format!("{id} is of no tenant"));
            }
            let (counts, stopping) = sums.jobs.get(id).ok_or_else(|| format!("{id} has no group"))?;
            let kept = (job.counts.pending, job.counts.assigned, job.counts.running, job.stopping);
            if kept != (counts.pending, counts.assigned, counts.running, *stopping) {
                return Err(format!(
                    "the counts of {id} are {kept:?}, its tasks say {counts:?} and {stopping}"
                ));
            }
            if Some(&job.counts.total()) != sums.tasks.get(id) {
                return Err(format!("the tasks of {id} are not conserved: {:?}", job.counts));
            }
            if job.counts.live() == 0 && job.stopping == 0 {
                return Err(format!("{id} has ended and is still here"));
            }
        }
        Ok(())
    }
}
