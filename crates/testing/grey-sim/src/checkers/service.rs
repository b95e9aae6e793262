//! The service that is charged to a tenant is what its attempts really used, over its weight. Fair shares compare
//! service, so plans in its order (`fair-and-nobody-starves`) give each tenant its share only if this holds.
//!
//! The checker measures attempts from their start to the end of their processes. It compares the change of service by
//! each report whose attempts all ran and were accepted. Service can rise by more in an entry that releases tasks of the
//! tenant, or that closes gaps in service.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{
    AttemptId, Effect, HistoryRecord, Outcome, Presence, ReportRecord, Resources, State, TaskId, TenantId,
    limits,
};
use grey_proof::Digest;

use super::Checker;
use crate::fact::Fact;

/// Units of service in a microsecond of the whole cluster.
const PARTS: u128 = 1 << 20;
/// The shortest run time that is charged, in microseconds.
const MIN_DURATION_US: u64 = 1_000;
/// A worker notices the end of an attempt late by up to this much, in microseconds, and its clock drifts.
const LATE_US: u64 = 50_000;

/// An attempt on a worker.
#[derive(Clone, Copy)]
struct Run {
    needs: Resources,
    started_us: u64,
    ended_us: Option<u64>,
}

#[derive(Default)]
pub struct Service {
    index: u64,
    settled: BTreeMap<TenantId, u128>,
    /// The number of the interval of [`limits::SERVICE_GAP_INTERVAL_MS`] before the entry.
    interval: u64,
    held_back: BTreeSet<(TenantId, TaskId)>,
    /// All CPU time, memory and slots before the entry. A report can change the slots of its worker.
    totals: [u64; 3],
    runs: BTreeMap<(Digest, AttemptId), Run>,
    /// The time until which each worker was last paused. It notices ends only after that.
    frozen_until_us: BTreeMap<Digest, u64>,
}

/// The groups that wait for other tasks or jobs, with their tenants.
fn held_back(state: &State) -> BTreeSet<(TenantId, TaskId)> {
    let groups = state.groups().iter().filter(|(first, group)| state.waits_for_others(**first, group.job));
    groups.filter_map(|(first, group)| Some((state.jobs().get(&group.job)?.info.tenant, *first))).collect()
}

fn totals(state: &State) -> [u64; 3] {
    let present = state.workers().values().filter(|worker| worker.presence != Presence::Lost);
    present.fold([0; 3], |[cpu, memory, slots], worker| {
        let capacity = &worker.capacity;
        [cpu + capacity.cpu_millicores, memory + capacity.memory_bytes, slots + u64::from(worker.slots)]
    })
}

/// The least and the most service of an attempt over a tenant's weight, by the duration that the checker measured.
fn service(run: &Run, totals: &[u64; 3], weight_milli: u32) -> Option<(u128, u128)> {
    let amounts = [run.needs.cpu_millicores, run.needs.memory_bytes, 1];
    let of_duration = |duration_us: u64| {
        let shares = amounts.iter().zip(totals).map(|(amount, total)| {
            let used = u128::from(*amount) * u128::from(duration_us.max(MIN_DURATION_US)) * PARTS * 1_000;
            used / (u128::from((*total).max(1)) * u128::from(weight_milli.max(1)))
        });
        shares.max().unwrap_or(0)
    };
    let duration_us = run.ended_us?.saturating_sub(run.started_us);
    let slack_us = LATE_US + duration_us / 50;
    Some((of_duration(duration_us.saturating_sub(slack_us)), of_duration(duration_us + slack_us)))
}

impl Service {
    /// Adds the service for the attempts of a report. Returns `None` if the checker cannot tell it.
    fn expected(&mut self, record: &ReportRecord, state: &State) -> Option<BTreeMap<TenantId, (u128, u128)>> {
        let mut expected: BTreeMap<TenantId, (u128, u128)> = BTreeMap::new();
        let mut is_known = record.refused.is_empty();
        for run in &record.runs {
            let name = run.context.as_ref().map(|context| context.tenant.as_ref());
            let tenant = name.and_then(|name| state.tenant_named(name));
            let has_run = !matches!(
                run.finished.result.outcome,
                Outcome::Cancelled | Outcome::Infrastructure | Outcome::Interrupted
            );
            for task in run.finished.tasks.tasks() {
                let attempt = AttemptId { task, epoch: run.finished.epoch };
                let ran = self.runs.remove(&(record.node, attempt));
                let frozen_us = self.frozen_until_us.get(&record.node).copied().unwrap_or(0);
                let ran = ran.filter(|ran| has_run && ran.started_us > frozen_us);
                let charged = ran.zip(tenant).and_then(|(ran, (tenant, row))| {
                    Some((tenant, service(&ran, &self.totals, row.weight_milli)?))
                });
                let Some((tenant, (least, most))) = charged else {
                    is_known = false;
                    continue;
                };
                let sum = expected.entry(tenant).or_default();
                *sum = (sum.0 + least, sum.1 + most);
            }
        }
        is_known.then_some(expected)
    }
}

impl Checker for Service {
    fn promise(&self) -> &'static str {
        "service-follows-use"
    }

    fn observe(&mut self, at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Started { worker, attempt, needs, .. } => {
                let run = Run { needs: *needs, started_us: at_us, ended_us: None };
                self.runs.insert((*worker, *attempt), run);
            }
            Fact::Stopped { worker, attempt, .. } => {
                if let Some(run) = self.runs.get_mut(&(*worker, *attempt)) {
                    run.ended_us = Some(at_us);
                }
            }
            Fact::Frozen { worker, until_us } => drop(self.frozen_until_us.insert(*worker, *until_us)),
            Fact::Applied { first: true, index, state, applied, .. } => {
                let reports = applied.effects.iter().filter_map(|effect| match effect {
                    Effect::History(HistoryRecord::Report(record)) => Some(record),
                    _ => None,
                });
                let expected: Vec<_> = reports.map(|record| self.expected(record, state)).collect();
                if state.applied_index() != *index {
                    return Ok(());
                }
                let follows = self.index + 1 == *index;
                let before = std::mem::take(&mut self.settled);
                (self.index, self.totals) = (*index, totals(state));
                self.settled =
                    state.tenants().keys().map(|id| (*id, state.tenant_service(*id).settled)).collect();
                let interval = state.meta().time_ms / limits::SERVICE_GAP_INTERVAL_MS;
                let closes_gaps = std::mem::replace(&mut self.interval, interval) != interval;
                let was_held_back = std::mem::replace(&mut self.held_back, held_back(state));
                let [Some(expected)] = expected.as_slice() else { return Ok(()) };
                for (tenant, (least, most)) in expected.iter().filter(|_| follows) {
                    let of = |services: &BTreeMap<TenantId, u128>| services.get(tenant).copied().unwrap_or(0);
                    let charged = of(&self.settled).saturating_sub(of(&before));
                    let returns = was_held_back.difference(&self.held_back).any(|(of, _)| of == tenant);
                    if charged < *least || (charged > *most && !closes_gaps && !returns) {
                        return Err(format!(
                            "entry {index} charges tenant {tenant} {charged} for service of {least} to {most}"
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
