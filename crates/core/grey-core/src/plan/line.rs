//! The waiting tasks of each tenant, without those that the plan has placed.

use std::collections::BTreeMap;

use super::room::Run;
use crate::fair_share::{InOrder, PoolUse, ReadyKey, Waiting};
use crate::model::TenantId;
use crate::quotas::QuotaRoom;
use crate::state::State;
use crate::tenants::Tenant;

/// The most kinds of unplaceable tasks that a plan skips before it gives up on a tenant. Real tenants have far fewer
/// kinds.
pub(super) const KINDS_PASSED_OVER: usize = 16_384;

/// Kinds of a tenant's tasks that can borrow turns in their pools. Later ones wait for the tenant's own turns.
pub(super) const POOL_QUEUES: usize = 32;

/// Waiting tasks of a tenant, in the order of their placement.
pub(super) struct Queue<'a> {
    pub(super) waiting: InOrder<'a>,
    /// The rest of the run that was taken from `waiting` last, with its key.
    pub(super) current: Option<(&'a ReadyKey, Run<'a>)>,
    /// No task of `current` has a shorter timeout.
    pub(super) timeout_ms: u64,
}

impl<'a> Queue<'a> {
    fn of(waiting: InOrder<'a>) -> Queue<'a> {
        Queue { waiting, current: None, timeout_ms: 0 }
    }

    pub(super) fn first(&mut self) -> Option<&'a ReadyKey> {
        self.current.as_ref().map(|(key, _)| *key).or_else(|| self.waiting.peek())
    }
}

/// A queue of a [`Line`]: one of `pool_queues`, or else the main one.
pub(super) type QueueId = Option<usize>;

/// A tenant's waiting tasks.
pub(super) struct Line<'a> {
    pub(super) tenant: TenantId,
    pub(super) weight_milli: u32,
    main: Queue<'a>,
    /// A separate queue for each kind of task that needs pools, so that a borrowed turn can place such a task ahead
    /// of earlier ones in `main`.
    pub(super) pool_queues: Vec<(&'a [PoolUse], Queue<'a>)>,
    pub(super) passed_over: usize,
    /// The quota that the tenant has left after the placements of this plan so far.
    pub(super) quota: QuotaRoom<'a>,
    /// Service charged for borrowed turns. It is added to the tenant's position in the order when its own turn comes
    /// up.
    pub(super) borrowed: u128,
}

impl<'a> Line<'a> {
    /// Whether the plan may still place tasks of the tenant.
    pub(super) fn is_open(&self) -> bool {
        self.passed_over <= KINDS_PASSED_OVER && !self.quota.is_full()
    }

    /// The queue with the tenant's next task. It is the main one if no task is left.
    pub(super) fn first_queue(&mut self) -> QueueId {
        let queues = self.pool_queues.iter_mut().enumerate();
        let (key, queue) = queues.filter_map(|(id, (_, queue))| Some((queue.first()?, id))).min()?;
        self.main.first().is_none_or(|main| key < main).then_some(queue)
    }

    pub(super) fn queue(&mut self, id: QueueId) -> &mut Queue<'a> {
        id.and_then(|id| self.pool_queues.get_mut(id)).map_or(&mut self.main, |(_, queue)| queue)
    }
}

/// A tenant with waiting tasks.
struct Place<'a> {
    tenant: TenantId,
    row: &'a Tenant,
    waiting: &'a Waiting,
    /// The position of its line, which is made when the plan first needs it.
    line: Option<usize>,
}

/// The tenants with waiting tasks. A tenant's *place* is its position among them, in the order of their ids.
pub(super) struct Lines<'a> {
    state: &'a State,
    places: Vec<Place<'a>>,
    lines: Vec<Line<'a>>,
    /// The quota that tenants with claims have left once those claims are counted.
    pub(super) after_claims: BTreeMap<TenantId, QuotaRoom<'a>>,
}

impl<'a> Lines<'a> {
    pub(super) fn new(state: &'a State) -> Lines<'a> {
        let places = state.ready.iter().filter_map(|(tenant, waiting)| {
            Some(Place { tenant: *tenant, row: state.tenants.get(tenant)?, waiting, line: None })
        });
        Lines { state, places: places.collect(), lines: Vec::new(), after_claims: BTreeMap::new() }
    }

    /// The tenant of each place.
    pub(super) fn tenants(&self) -> impl Iterator<Item = (TenantId, &'a Tenant, &'a Waiting)> {
        self.places.iter().map(|place| (place.tenant, place.row, place.waiting))
    }

    pub(super) fn line(&mut self, place: usize) -> Option<&mut Line<'a>> {
        let place = self.places.get_mut(place)?;
        let Place { tenant, row, waiting, .. } = *place;
        let line = *place.line.get_or_insert_with(|| {
            let (pool_queues, main) =
                waiting.by_pool_kinds(if self.state.counts_pools() { POOL_QUEUES } else { 0 });
            self.lines.push(Line {
                tenant,
                weight_milli: row.weight_milli,
                main: Queue::of(main),
                pool_queues: pool_queues.into_iter().map(|(pools, kind)| (pools, Queue::of(kind))).collect(),
                passed_over: 0,
                quota: self
                    .after_claims
                    .remove(&tenant)
                    .unwrap_or_else(|| self.state.quota_room(tenant, row)),
                borrowed: 0,
            });
            self.lines.len() - 1
        });
        self.lines.get_mut(line)
    }
}
