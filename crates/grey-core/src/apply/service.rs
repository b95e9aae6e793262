//! Service of tenants. Placing a task charges it, and the end of the attempt settles it.

use super::{Application, Stop};
use crate::effect::Answer;
use crate::identity::{IdentityKey, IdentityRow};
use crate::ids::{JobId, TenantId};
use crate::level::{CONTENTION_LEVEL, FAIR_RETURN_LEVEL, LOST_TIME_LEVEL, SERVICE_LEVEL, UNUSED_SHARE_LEVEL};
use crate::limits;
use crate::rejection::Rejection;
use crate::rows::LiveTask;
use crate::service::{JobService, SetServiceHalfLife, TenantService, expected_us};
use crate::spec::TaskSpec;

/// The run time of an attempt that leaves its worker, for which its tenant is charged.
#[derive(Clone, Copy)]
pub(super) enum Ran {
    /// The attempt never started, or its tenant lost it through no fault of its own.
    Not,
    /// The attempt ended by itself after this many microseconds, as its worker reported.
    Ended(u64),
    /// The attempt was stopped after this many microseconds.
    Stopped(u64),
}

impl Application<'_> {
    fn counts_service(&self) -> bool {
        self.rows.meta.feature_level >= SERVICE_LEVEL
    }

    /// The run time of an attempt that the cluster takes from its tenant, with its worker or without. Otherwise a tenant
    /// would wait, after it has lost its work, until all others have got as much service as the lost attempt.
    pub(super) fn ran_in_vain(&self, live: &LiveTask) -> Ran {
        match live.clock {
            Some(clock) if self.rows.meta.feature_level < LOST_TIME_LEVEL => {
                let run_ms = self.rows.meta.time_ms.saturating_sub(clock.started_ms);
                Ran::Stopped(run_ms.saturating_mul(1_000))
            }
            _ => Ran::Not,
        }
    }

    pub(super) fn set_service_half_life(&mut self, body: &SetServiceHalfLife) -> Result<Answer, Stop> {
        let Some(half_life_ms) = body.half_life_ms else {
            self.rows.identity.remove(&IdentityKey::ServiceHalfLife);
            return Ok(Answer::Identity);
        };
        let (problem, limit) = match half_life_ms {
            ..limits::MIN_HALF_LIFE_MS => ("is too short", limits::MIN_HALF_LIFE_MS),
            limits::MIN_HALF_LIFE_MS..=limits::HALF_LIFE_MS => {
                let row = IdentityRow::ServiceHalfLife(half_life_ms);
                self.rows.identity.insert(IdentityKey::ServiceHalfLife, row);
                return Ok(Answer::Identity);
            }
            _ => ("is too long", limits::HALF_LIFE_MS),
        };
        Err(Rejection::OutOfBounds { field: "half_life_ms".to_owned(), problem: problem.to_owned(), limit }
            .into())
    }

    /// Halves the settled service of every tenant for each half-life that has ended since `last_ms`. The same entry halves
    /// all of them, so their order stays. Half-lives start at cluster time 0, so the state stores no time for them.
    pub(super) fn fade_service(&mut self, last_ms: u64) {
        let Some(half_life_ms) = self.rows.base.service_half_life_ms() else { return };
        let half_lives = |time_ms: u64| time_ms.checked_div(half_life_ms).unwrap_or(0);
        let ended = half_lives(self.rows.meta.time_ms).saturating_sub(half_lives(last_ms));
        if ended == 0 {
            return;
        }
        let halvings = u32::try_from(ended).unwrap_or(u32::MAX);
        for (tenant, service) in &self.rows.base.tenant_services {
            let settled = service.settled.checked_shr(halvings).unwrap_or(0);
            self.rows.tenant_services.insert(*tenant, TenantService { settled, ..*service });
        }
    }

    /// Charges a tenant for tasks that are being placed.
    pub(super) fn charge_service(&mut self, job: JobId, tenant: TenantId, spec: &TaskSpec, count: u32) {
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
    }

    fn service_of(&mut self, tenant: TenantId, spec: &TaskSpec, duration_us: u64) -> u128 {
        let weight_milli = self.rows.tenants.get(&tenant).map_or(1, |tenant| tenant.weight_milli);
        let totals = self.rows.base.totals.divisors();
        self.charges.of(&spec.resources, duration_us, &totals, weight_milli)
    }

    /// Refunds the charge of an attempt and settles its run time. The job's count of held attempts still includes it.
    pub(super) fn settle_service(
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
        Ok(())
    }

    /// Raises the settled service of a tenant that returns after a pause to that of its competitors, so that the pause
    /// earns no credit.
    pub(super) fn return_to_service(&mut self, tenant: TenantId, needs_devices: bool) {
        let lowest = match self.rows.meta.feature_level {
            ..SERVICE_LEVEL => None,
            SERVICE_LEVEL..CONTENTION_LEVEL => self.lowest_of_active(tenant),
            _ if self.contends(tenant) => None,
            CONTENTION_LEVEL..FAIR_RETURN_LEVEL => self.lowest_of_contending(true, None),
            // Its attempts may use devices. Above the tenants that wait for them, it would get none again.
            _ if self.holds_tasks(tenant) => self.lowest_of_contending(true, Some(tenant)),
            _ => self.lowest_of_contending(needs_devices, None),
        };
        self.raise_service(tenant, lowest);
    }

    /// Lets the waiting tasks that a changed quota may release return without credit: those of `tenant`, or of all.
    pub(super) fn return_after_quota(&mut self, tenant: Option<TenantId>) {
        if self.rows.meta.feature_level < FAIR_RETURN_LEVEL {
            return;
        }
        let (state, lowest) = (self.rows.base, self.lowest_of_contending(true, None));
        for waiting in state.ready.keys().filter(|waiting| tenant.is_none_or(|tenant| tenant == **waiting)) {
            if !self.contends(*waiting) {
                self.raise_service(*waiting, lowest);
            }
        }
    }

    /// Converts a tenant's lead over its competitors to a higher weight. Otherwise the correction of a tiny weight would
    /// leave it without a processor for many times as long as it has run.
    pub(super) fn reweigh_service(&mut self, tenant: TenantId, before_milli: u32, weight_milli: u32) {
        if self.rows.meta.feature_level < FAIR_RETURN_LEVEL || weight_milli <= before_milli {
            return;
        }
        let Some(own) = self.rows.tenant_services.get(&tenant).copied() else { return };
        let others = self.rows.base.tenants.keys().filter(|other| **other != tenant);
        let highest = || others.map(|other| self.settled_service(*other)).max();
        let Some(base) = self.lowest_of_contending(false, Some(tenant)).or_else(highest) else { return };
        if let Some(lead) = own.settled.checked_sub(base) {
            let settled = base + lead / u128::from(weight_milli) * u128::from(before_milli);
            self.rows.tenant_services.insert(tenant, TenantService { settled, ..own });
        }
    }

    fn raise_service(&mut self, tenant: TenantId, lowest: Option<u128>) {
        let own = self.rows.tenant_services.get(&tenant).copied().unwrap_or_default();
        let lowest = lowest.map(|lowest| lowest.saturating_sub(self.unsettled_service(tenant)));
        if let Some(lowest) = lowest.filter(|lowest| *lowest > own.settled) {
            self.rows.tenant_services.insert(tenant, TenantService { settled: lowest, ..own });
        }
    }

    /// This entry may have halved the service, so it is not that of `rows.base`.
    fn settled_service(&self, tenant: TenantId) -> u128 {
        self.rows.tenant_services.get(&tenant).map_or(0, |row| row.settled)
    }

    /// The service of a tenant's present attempts. Their ends settle it, so a return must not count it as well.
    fn unsettled_service(&self, tenant: TenantId) -> u128 {
        if self.rows.meta.feature_level < UNUSED_SHARE_LEVEL {
            return 0;
        }
        let state = self.rows.base;
        state.service_so_far(tenant).saturating_sub(state.tenant_service(tenant).settled)
    }

    fn holds_tasks(&self, tenant: TenantId) -> bool {
        self.rows.tenants.get(&tenant).is_some_and(|row| row.held_tasks > 0)
    }

    /// Whether a tenant waits for room, or holds tasks below [`UNUSED_SHARE_LEVEL`]. An unknown one gets no service
    /// either.
    fn contends(&self, tenant: TenantId) -> bool {
        self.rows.tenants.get(&tenant).is_none()
            || (self.rows.meta.feature_level < UNUSED_SHARE_LEVEL && self.holds_tasks(tenant))
            || self.rows.base.waits_for_room(tenant, true)
    }

    /// The lowest settled service of tenants with live tasks. `None` if `tenant` has some itself.
    fn lowest_of_active(&self, tenant: TenantId) -> Option<u128> {
        let is_active = |row: &crate::rows::Tenant| row.queued_tasks > 0 || row.held_tasks > 0;
        if self.rows.tenants.get(&tenant).is_none_or(is_active) {
            return None;
        }
        let others = self.rows.base.tenants.iter().filter(|(other, row)| **other != tenant && is_active(row));
        others.map(|(other, _)| self.rows.base.tenant_service(*other).settled).min()
    }

    /// The lowest settled service of tenants that wait for room, or else of those that hold tasks. The service of a
    /// tenant that waits for anything else stands still, and a newcomer that started there would get the whole cluster.
    fn lowest_of_contending(&self, with_devices: bool, except: Option<TenantId>) -> Option<u128> {
        let state = self.rows.base;
        let counts = |other: &&TenantId| Some(**other) != except;
        let waiting = state.ready.keys().filter(counts).fold(None, |lowest: Option<u128>, other| {
            let service = self.settled_service(*other);
            let is_lower = lowest.is_none_or(|lowest| service < lowest);
            if is_lower && state.waits_for_room(*other, with_devices) { Some(service) } else { lowest }
        });
        let holding = state.tenants.iter().filter(|(other, row)| row.held_tasks > 0 && counts(other));
        waiting.or_else(|| holding.map(|(other, _)| self.settled_service(*other)).min())
    }
}
