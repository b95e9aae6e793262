//! Service of tenants. Placing a task charges it, and the end of the attempt settles it.

use super::pool::{PoolServices, pools_of};
use super::pool_floor::Placed;
use super::service::{JobService, SetServiceHalfLife, TenantService, expected_us};
use crate::jobs::{LiveTask, Ran};
use crate::model::{Answer, JobId, Rejection, TaskSpec, TenantId, WorkerId, limits};
use crate::state::{ClusterKey, ClusterRow, Stop, Transaction};

impl Transaction<'_> {
    fn counts_service(&self) -> bool {
        !self.old_rules().lacks_service()
    }

    /// The run time of an attempt that the cluster takes from its tenant, with its worker or without. Otherwise a tenant
    /// would wait, after it has lost its work, until all others have got as much service as the lost attempt.
    pub(crate) fn ran_in_vain(&self, live: &LiveTask) -> Ran {
        match live.clock {
            Some(clock) if self.old_rules().charges_lost_time() => {
                let run_ms = self.rows.meta.time_ms.saturating_sub(clock.started_ms);
                Ran::Stopped(run_ms.saturating_mul(1_000))
            }
            _ => Ran::Not,
        }
    }

    pub(crate) fn set_service_half_life(&mut self, body: SetServiceHalfLife) -> Result<Answer, Stop> {
        let Some(half_life_ms) = body.half_life_ms else {
            self.rows.cluster.remove(&ClusterKey::ServiceHalfLife);
            return Ok(Answer::Identity);
        };
        let (problem, limit) = match half_life_ms {
            ..limits::MIN_HALF_LIFE_MS => ("is too short", limits::MIN_HALF_LIFE_MS),
            limits::MIN_HALF_LIFE_MS..=limits::HALF_LIFE_MS => {
                let row = ClusterRow::ServiceHalfLife(half_life_ms);
                self.rows.cluster.insert(ClusterKey::ServiceHalfLife, row);
                return Ok(Answer::Identity);
            }
            _ => ("is too long", limits::HALF_LIFE_MS),
        };
        Err(Rejection::OutOfBounds { field: "half_life_ms".to_owned(), problem: problem.to_owned(), limit }
            .into())
    }

    /// Halves the settled service of every tenant for each half-life that has ended since `last_ms`. The same entry halves
    /// all of them, so their order stays. Half-lives start at cluster time 0, so the state stores no time for them.
    pub(crate) fn fade_service(&mut self, last_ms: u64) {
        let Some(half_life_ms) = self.rows.base.service_half_life_ms() else { return };
        let half_lives = |time_ms: u64| time_ms.checked_div(half_life_ms).unwrap_or(0);
        let ended = half_lives(self.rows.meta.time_ms).saturating_sub(half_lives(last_ms));
        if ended == 0 {
            return;
        }
        let halvings = u32::try_from(ended).unwrap_or(u32::MAX);
        self.halvings = halvings;
        let halve = |service: &mut u128| *service = service.checked_shr(halvings).unwrap_or(0);
        for tenant in self.rows.base.tenants.keys() {
            if let Some(service) = self.rows.tenant_services.get_mut(tenant) {
                halve(&mut service.settled);
            }
            for of in self.rows.pool_services.get_mut(tenant).into_iter().flat_map(|row| &mut row.0) {
                halve(&mut of.service.settled);
                halve(&mut of.at_placement);
            }
        }
    }

    /// Charges a tenant for tasks that are being placed.
    pub(crate) fn charge_service(
        &mut self,
        (job, tenant): (JobId, TenantId),
        spec: &TaskSpec,
        count: u32,
        worker: WorkerId,
    ) {
        if !self.counts_service() {
            return;
        }
        let mut of_job = self.rows.job_services.get(&job).copied().unwrap_or_default();
        let expected_us = expected_us(&of_job).min(spec.timeout_ms.saturating_mul(1_000));
        let one = self.service_of(tenant, spec, expected_us);
        let charge = one.saturating_mul(count.into());
        of_job.charged = of_job.charged.saturating_add(charge);
        self.rows.job_services.insert(job, of_job);
        let mut of_tenant = self.rows.tenant_services.get(&tenant).copied().unwrap_or_default();
        of_tenant.charged = of_tenant.charged.saturating_add(charge);
        self.rows.tenant_services.insert(tenant, of_tenant);
        if !self.rows.base.counts_pools() {
            return;
        }
        for used in pools_of(spec) {
            let one = used.service(expected_us, self.rows.base.totals.divisors(), self.weight_milli(tenant));
            // The ends of the tenant's present attempts settle their service, so the floor must not count it as well.
            let least =
                self.pool_floor(used.pool).saturating_sub(self.rows.base.unsettled_in(tenant, used.pool));
            if !self.rows.pool_services.contains(&tenant) {
                self.rows.pool_services.insert(tenant, PoolServices::default());
            }
            let own = self.rows.pool_services.get(&tenant).and_then(|row| row.get(used.pool));
            let settled = own.map_or(0, |of| of.service.settled).max(least);
            // `raise_free_pools` may have counted attempts that still run.
            let raised =
                own.filter(|_| !self.old_rules().owes_for_idle_use()).map_or(0, |of| of.at_placement);
            let floor =
                self.floor_after_backfill(&Placed { tenant, settled, spec, used, expected_us, worker });
            if let Some(row) = self.rows.pool_services.get_mut(&tenant) {
                row.charge(used.pool, (settled, floor.unwrap_or(settled).max(raised)), one, count);
            }
        }
    }

    pub(crate) fn weight_milli(&self, tenant: TenantId) -> u32 {
        self.rows.tenants.get(&tenant).map_or(1, |tenant| tenant.weight_milli)
    }

    fn service_of(&mut self, tenant: TenantId, spec: &TaskSpec, duration_us: u64) -> u128 {
        let (totals, weight_milli) = (self.rows.base.totals.divisors(), self.weight_milli(tenant));
        self.charges.of(&spec.resources, duration_us, &totals, weight_milli)
    }

    /// Refunds the charge of an attempt and settles its run time. The job's count of held attempts still includes it.
    pub(crate) fn settle_service(
        &mut self,
        job: JobId,
        tenant: TenantId,
        spec: &TaskSpec,
        ran: Ran,
    ) -> Result<(), Stop> {
        if !self.counts_service() {
            return Ok(());
        }
        let held = self.rows.jobs.get(&job).map_or(0, |job| job.held());
        let mut of_job: JobService = self.rows.job_services.get(&job).copied().unwrap_or_default();
        let refund = of_job.refund(held);
        let settled = match ran {
            Ran::Not => 0,
            Ran::Ended(duration_us) => {
                of_job.note_duration(duration_us);
                self.service_of(tenant, spec, duration_us)
            }
            Ran::Stopped(duration_us) => self.service_of(tenant, spec, duration_us),
        };
        self.rows.job_services.insert(job, of_job);
        let of_tenant = self.rows.tenant_services.get(&tenant).copied().unwrap_or_default();
        let charged = of_tenant.charged.checked_sub(refund);
        let charged = charged.ok_or(Stop::Bug("a tenant was charged less service than its jobs"))?;
        let settled = of_tenant.settled.saturating_add(settled);
        self.rows.tenant_services.insert(tenant, TenantService { settled, charged });
        for used in pools_of(spec) {
            let settled = match ran {
                Ran::Not => 0,
                Ran::Ended(duration_us) | Ran::Stopped(duration_us) => {
                    used.service(duration_us, self.rows.base.totals.divisors(), self.weight_milli(tenant))
                }
            };
            if let Some(row) = self.rows.pool_services.get_mut(&tenant) {
                row.settle(used.pool, settled);
            }
        }
        Ok(())
    }
}
