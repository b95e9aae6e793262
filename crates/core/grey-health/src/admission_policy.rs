//! Admission control: refuses work before anything is proposed.

use core::fmt;
use std::collections::BTreeMap;

use grey_core::{Gcra, RateLimit, RateRefusal, TenantId};

use crate::backpressure::fill_permille;
use crate::capacity::{Capacity, CapacityOptions, Class, Short};
use crate::error::HealthError;
use crate::limits;
use crate::options::Checks;
use crate::shed::{DelayShedder, ShedOptions};

/// Options of a [`AdmissionPolicy`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmissionPolicyOptions {
    /// Capacity for proposals in flight. Heartbeats, and completions and cancels, have reserved capacity.
    pub capacity: CapacityOptions,
    /// The queueing delay at which new work is refused.
    pub shed: ShedOptions,
    /// The retry-after time when a tenant's queue or the capacity for proposals is full, in milliseconds; 1 to a day.
    pub retry_after_ms: u64,
    /// Maximum number of tenants that are tracked at once; 1 to [`limits::PEERS`].
    pub tenants: usize,
}

impl Default for AdmissionPolicyOptions {
    fn default() -> AdmissionPolicyOptions {
        const MIB: u64 = 1024 * 1024;
        let amount = |count: u64, bytes: u64| crate::capacity::Amount { count, bytes };
        AdmissionPolicyOptions {
            // The sum is below the limits of the consensus engine, so that admission control refuses first.
            capacity: CapacityOptions {
                heartbeats: amount(256, MIB),
                endings: amount(16_384, 24 * MIB),
                shared: amount(4_096, 32 * MIB),
            },
            // A slow disk alone causes a delay of some tens of milliseconds, which is no queue.
            shed: ShedOptions { target_ms: 500, interval_ms: 2_000, ..ShedOptions::default() },
            retry_after_ms: 1_000,
            tenants: 10_000,
        }
    }
}

impl AdmissionPolicyOptions {
    /// Checks every bound.
    ///
    /// # Errors
    /// [`HealthError::Options`], which lists every option outside its bounds. It lists those of `shed` only when all
    /// others are valid.
    pub fn validate(&self) -> Result<(), HealthError> {
        let mut checks = Checks::default();
        let names = [
            ("capacity.heartbeats.count", "capacity.heartbeats.bytes"),
            ("capacity.endings.count", "capacity.endings.bytes"),
            ("capacity.shared.count", "capacity.shared.bytes"),
        ];
        self.capacity.check(&mut checks, names);
        checks.within("retry_after_ms", self.retry_after_ms, 1..=limits::OPTION_MS);
        checks.within("tenants", self.tenants as u64, 1..=limits::PEERS as u64);
        checks.finish("gate")?;
        self.shed.validate()
    }
}

/// New work that asks for admission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Work {
    pub tenant: TenantId,
    pub tasks: u64,
    /// Size of the proposal.
    pub bytes: u64,
    /// The tenant's rate limit, if any.
    pub rate: Option<RateLimit>,
    /// Tasks of the tenant in its queue, as of the applied state.
    pub queued_tasks: u64,
    /// Maximum number of tasks in that queue.
    pub queue_limit: u64,
}

/// The rule that refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RefusalCode {
    /// The batch exceeds the tenant's burst, so it never fits.
    Burst,
    /// The tenant submits too fast.
    Rate,
    /// The tenant's queue is full, including tasks in flight.
    Queue,
    /// Too many proposals are in flight.
    Proposals,
    /// The proposals in flight have too many bytes.
    ProposalBytes,
    /// Accepted work waits too long.
    Delay,
    /// Too many tenants submit at once.
    Tenants,
    /// Too many reads are in flight.
    Reads,
}

impl RefusalCode {
    /// The stable name for clients, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            RefusalCode::Burst => "burst_exceeded",
            RefusalCode::Rate => "rate_exceeded",
            RefusalCode::Queue => "queue_full",
            RefusalCode::Proposals => "proposals_full",
            RefusalCode::ProposalBytes => "proposal_bytes_full",
            RefusalCode::Delay => "queueing_delay",
            RefusalCode::Tenants => "tenants_full",
            RefusalCode::Reads => "reads_full",
        }
    }
}

impl fmt::Display for RefusalCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A refusal by admission control. The refused request uses no quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("refused ({code}): usage {usage}, limit {limit}{}", again(*retry_after_ms))]
pub struct LimitRefusal {
    pub code: RefusalCode,
    /// The limit of that rule. Its unit depends on the code: tasks, proposals, bytes, milliseconds of delay or tenants.
    pub limit: u64,
    /// The present usage without the refused request, in the same unit. For [`RefusalCode::Burst`] it is the requested
    /// number.
    pub usage: u64,
    /// The retry-after time, in milliseconds and at least 1; `None` when the request never fits.
    pub retry_after_ms: Option<u64>,
}

fn again(retry_after_ms: Option<u64>) -> String {
    match retry_after_ms {
        Some(retry_after_ms) => format!("; try again in {retry_after_ms} ms"),
        None => "; the request can never fit: make it smaller".to_owned(),
    }
}

/// An admitted request. It uses capacity until [`AdmissionPolicy::settle`] takes it, so it must not be copied.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "settle it when it was applied or dropped"]
pub struct Admission {
    class: Class,
    bytes: u64,
    work: Option<(TenantId, u64)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct TenantAdmission {
    rate: Gcra,
    limit: Option<RateLimit>,
    /// Admitted tasks that are not in the applied state yet.
    tasks_under_way: u64,
}

impl TenantAdmission {
    /// The used part of `limit`. The time at which a limit changed is unknown here, so the new one starts unused.
    fn used(&self, limit: RateLimit) -> Gcra {
        if self.limit == Some(limit) { self.rate } else { Gcra::default() }
    }

    fn is_idle(&self, now_ms: u64) -> bool {
        self.tasks_under_way == 0 && self.limit.is_none_or(|limit| self.rate.is_drained(limit, now_ms))
    }
}

/// Admission control. New work must pass these rules, in this order: the tenant's rate, the tenant's queue, the
/// capacity for proposals and their bytes, and the queueing delay. The first rule that fails refuses the request, and a
/// refused request uses no quota. Heartbeats, completions and cancels only need capacity, of which some is reserved for
/// them.
///
/// Rates are local to this node, so a new leader and a changed rate start with full bursts. Limits that must hold
/// across such changes belong in the replicated state.
///
/// ```
/// use grey_core::{RateLimit, TenantId};
/// use grey_health::{AdmissionPolicy, AdmissionPolicyOptions, RefusalCode, Work};
///
/// let mut policy = AdmissionPolicy::new(AdmissionPolicyOptions::default())?;
/// let rate = Some(RateLimit { tasks_per_second: 10, burst: 10 });
/// let work = Work { tenant: TenantId(1), tasks: 8, bytes: 900, rate, queued_tasks: 0, queue_limit: 100 };
/// let admission = policy.admit(&work, 0).unwrap();
/// let refusal = policy.admit(&work, 0).unwrap_err();
/// assert_eq!((refusal.code, refusal.retry_after_ms), (RefusalCode::Rate, Some(600)));
/// policy.settle(admission);
/// # Ok::<(), grey_health::HealthError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmissionPolicy {
    options: AdmissionPolicyOptions,
    capacity: Capacity,
    shedder: DelayShedder,
    tenants: BTreeMap<TenantId, TenantAdmission>,
    swept_ms: u64,
}

impl AdmissionPolicy {
    /// Admission control without any request in flight.
    ///
    /// # Errors
    /// [`HealthError::Options`].
    pub fn new(options: AdmissionPolicyOptions) -> Result<AdmissionPolicy, HealthError> {
        options.validate()?;
        Ok(AdmissionPolicy::of(options))
    }

    fn of(options: AdmissionPolicyOptions) -> AdmissionPolicy {
        let shedder = DelayShedder::of(options.shed.clone());
        let capacity = Capacity::new(&options.capacity);
        AdmissionPolicy { options, capacity, shedder, tenants: BTreeMap::new(), swept_ms: 0 }
    }

    /// Checks all rules that do not need the size of the work, so that a refused request need not be encoded.
    ///
    /// # Errors
    /// [`LimitRefusal`] of the first rule that refuses.
    pub fn ask(&self, work: &Work, now_ms: u64) -> Result<(), LimitRefusal> {
        let known = self.tenants.get(&work.tenant);
        if let Some(limit) = work.rate {
            charge(&known.map(|known| known.used(limit)).unwrap_or_default(), limit, work.tasks, now_ms)?;
        }
        self.ask_queue(work, known.map_or(0, |known| known.tasks_under_way))?;
        self.ask_room(Class::Other, 0)?;
        self.ask_delay(now_ms)
    }

    /// Admits new work.
    ///
    /// # Errors
    /// [`LimitRefusal`] of the first rule that refuses.
    pub fn admit(&mut self, work: &Work, now_ms: u64) -> Result<Admission, LimitRefusal> {
        let known = self.tenants.get(&work.tenant).cloned().unwrap_or_default();
        let rate = match work.rate {
            Some(limit) => charge(&known.used(limit), limit, work.tasks, now_ms)?,
            None => Gcra::default(),
        };
        self.ask_queue(work, known.tasks_under_way)?;
        self.ask_room(Class::Other, work.bytes)?;
        self.ask_delay(now_ms)?;
        self.ask_tenants(work.tenant, now_ms)?;
        let tasks_under_way = known.tasks_under_way.saturating_add(work.tasks);
        self.tenants.insert(work.tenant, TenantAdmission { rate, limit: work.rate, tasks_under_way });
        self.capacity.take(Class::Other, work.bytes);
        Ok(Admission { class: Class::Other, bytes: work.bytes, work: Some((work.tenant, work.tasks)) })
    }

    /// Admits a heartbeat.
    ///
    /// # Errors
    /// [`LimitRefusal`] when the reserved and the shared capacity are full.
    pub fn admit_heartbeat(&mut self, bytes: u64) -> Result<Admission, LimitRefusal> {
        self.admit_class(Class::Heartbeat, bytes)
    }

    /// Admits a completion or a cancel.
    ///
    /// # Errors
    /// [`LimitRefusal`] when the reserved and the shared capacity are full.
    pub fn admit_ending(&mut self, bytes: u64) -> Result<Admission, LimitRefusal> {
        self.admit_class(Class::Ending, bytes)
    }

    fn admit_class(&mut self, class: Class, bytes: u64) -> Result<Admission, LimitRefusal> {
        self.ask_room(class, bytes)?;
        self.capacity.take(class, bytes);
        Ok(Admission { class, bytes, work: None })
    }

    /// Releases the capacity of a request that was applied, refused or dropped.
    pub fn settle(&mut self, admission: Admission) {
        self.capacity.give_back(admission.class, admission.bytes);
        if let Some((tenant, tasks)) = admission.work
            && let Some(known) = self.tenants.get_mut(&tenant)
        {
            known.tasks_under_way = known.tasks_under_way.saturating_sub(tasks);
        }
    }

    /// The load in thousandths, by the highest of three values: the count and the bytes in the shared capacity, and the
    /// progress of a standing queue towards refusing new work.
    pub fn fill_permille(&self, now_ms: u64) -> u64 {
        let (used, limit) = (self.capacity.shared_used(), self.capacity.shared);
        let room = fill_permille((used.count, limit.count), (used.bytes, limit.bytes));
        room.max(self.shedder.standing_permille(now_ms))
    }

    /// Records the queueing delay of admitted work; see [`DelayShedder::observe`].
    pub fn observe_delay(&mut self, delay_ms: u64, now_ms: u64) {
        self.shedder.observe(delay_ms, now_ms);
    }

    fn ask_queue(&self, work: &Work, tasks_under_way: u64) -> Result<(), LimitRefusal> {
        let usage = work.queued_tasks.saturating_add(tasks_under_way);
        if usage.saturating_add(work.tasks) <= work.queue_limit {
            return Ok(());
        }
        let retry_after_ms = (work.tasks <= work.queue_limit).then_some(self.options.retry_after_ms);
        Err(LimitRefusal { code: RefusalCode::Queue, limit: work.queue_limit, usage, retry_after_ms })
    }

    fn ask_room(&self, class: Class, bytes: u64) -> Result<(), LimitRefusal> {
        let Err(short) = self.capacity.fits(class, bytes) else { return Ok(()) };
        let (used, limit) = (self.capacity.shared_used(), self.capacity.shared);
        let (code, limit, usage) = match short {
            Short::Count => (RefusalCode::Proposals, limit.count, used.count),
            Short::Bytes => (RefusalCode::ProposalBytes, limit.bytes, used.bytes),
        };
        let fits_alone =
            short == Short::Count || Capacity::new(&self.options.capacity).fits(class, bytes).is_ok();
        let retry_after_ms = fits_alone.then_some(self.options.retry_after_ms);
        Err(LimitRefusal { code, limit, usage, retry_after_ms })
    }

    fn ask_delay(&self, now_ms: u64) -> Result<(), LimitRefusal> {
        let Some(retry_after_ms) = self.shedder.retry_after_ms(now_ms) else { return Ok(()) };
        Err(LimitRefusal {
            code: RefusalCode::Delay,
            limit: self.shedder.target_ms(),
            usage: self.shedder.delay_ms(now_ms).unwrap_or(0),
            retry_after_ms: Some(retry_after_ms),
        })
    }

    /// Makes room for another tenant by forgetting idle ones. It scans all tenants, so it does so at most once a
    /// millisecond.
    fn ask_tenants(&mut self, tenant: TenantId, now_ms: u64) -> Result<(), LimitRefusal> {
        let full = |policy: &AdmissionPolicy| policy.tenants.len() >= policy.options.tenants;
        if self.tenants.contains_key(&tenant) || !full(self) {
            return Ok(());
        }
        if now_ms > self.swept_ms {
            self.swept_ms = now_ms;
            self.tenants.retain(|_, known| !known.is_idle(now_ms));
        }
        if !full(self) {
            return Ok(());
        }
        Err(LimitRefusal {
            code: RefusalCode::Tenants,
            limit: self.options.tenants as u64,
            usage: self.tenants.len() as u64,
            retry_after_ms: Some(self.options.retry_after_ms),
        })
    }
}

impl Default for AdmissionPolicy {
    fn default() -> AdmissionPolicy {
        AdmissionPolicy::of(AdmissionPolicyOptions::default())
    }
}

fn charge(rate: &Gcra, limit: RateLimit, tasks: u64, now_ms: u64) -> Result<Gcra, LimitRefusal> {
    rate.charged(limit, tasks, now_ms).map_err(|refusal| match refusal {
        RateRefusal::NeverFits { burst } => {
            LimitRefusal { code: RefusalCode::Burst, limit: burst, usage: tasks, retry_after_ms: None }
        }
        RateRefusal::TooSoon { retry_after_ms } => LimitRefusal {
            code: RefusalCode::Rate,
            limit: limit.burst,
            usage: rate.used(limit, now_ms),
            retry_after_ms: Some(retry_after_ms),
        },
    })
}
