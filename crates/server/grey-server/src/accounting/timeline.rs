//! Amounts over time, and their fair division.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::TenantId;

use super::Period;

/// The most steps with changes, times tenants. It bounds the memory of a timeline and the time of its division.
const MAX_CELLS: usize = 250_000;
/// Bounds of the number of steps with changes, for very many tenants and for very few.
const MIN_STEPS: usize = 480;
const MAX_STEPS: usize = 65_536;

/// The changes of a tenant's demand within a step. Those of 2 steps add up without a loss.
#[derive(Debug, Clone, Copy, Default)]
struct Changes {
    sum: i128,
    /// The sum of each change times its time since the begin of the period, in milliseconds.
    moment: i128,
}

impl Changes {
    fn add(&mut self, other: Changes) {
        self.sum = self.sum.saturating_add(other.sum);
        self.moment = self.moment.saturating_add(other.moment);
    }
}

/// The demand of tenants for a resource over time. It is exact to the millisecond until too many steps have changes.
/// Then the steps double in length, and the demand is averaged within each. Time without changes costs nothing.
#[derive(Debug)]
pub(super) struct Timeline {
    period: Period,
    step_ms: u64,
    /// Changes by the number of their step.
    changes: BTreeMap<(u64, TenantId), Changes>,
    steps: BTreeSet<u64>,
    tenants: BTreeSet<TenantId>,
}

impl Timeline {
    pub(super) fn new(period: Period) -> Timeline {
        let (changes, steps, tenants) = Default::default();
        Timeline { period, step_ms: 1, changes, steps, tenants }
    }

    /// Adds an amount from one time to another, in milliseconds since 1970.
    pub(super) fn add(&mut self, tenant: TenantId, from_ms: u64, until_ms: u64, amount: u128) {
        let length_ms = self.period.overlap_ms(from_ms, until_ms);
        if length_ms == 0 {
            return;
        }
        let from_ms = from_ms.saturating_sub(self.period.from_ms);
        let amount = i128::try_from(amount).unwrap_or(i128::MAX);
        for (at_ms, sum) in [(from_ms, amount), (from_ms + length_ms, -amount)] {
            let (step, moment) = (at_ms / self.step_ms, sum.saturating_mul(at_ms.into()));
            self.changes.entry((step, tenant)).or_default().add(Changes { sum, moment });
            self.steps.insert(step);
        }
        self.tenants.insert(tenant);
        while self.steps.len() > (MAX_CELLS / self.tenants.len()).clamp(MIN_STEPS, MAX_STEPS) {
            self.double_steps();
        }
    }

    fn double_steps(&mut self) {
        self.step_ms = self.step_ms.saturating_mul(2);
        self.steps = self.steps.iter().map(|step| step / 2).collect();
        for ((step, tenant), changes) in core::mem::take(&mut self.changes) {
            self.changes.entry((step / 2, tenant)).or_default().add(changes);
        }
    }

    /// The part of a capacity that each tenant was owed, times milliseconds.
    pub(super) fn owed(
        &self,
        capacity: u64,
        weight_of: impl Fn(TenantId) -> u32,
    ) -> BTreeMap<TenantId, u128> {
        let mut owed = BTreeMap::new();
        let mut divide = |demands: BTreeMap<TenantId, i128>, length_ms: u64| {
            let claim =
                |(tenant, demand): (&TenantId, &i128)| (demand.max(&0).unsigned_abs(), weight_of(*tenant));
            let claims: Vec<(u128, u32)> = demands.iter().map(claim).collect();
            let parts = divided(u128::from(capacity) * u128::from(length_ms), &claims);
            demands.keys().zip(parts).for_each(|(tenant, part)| *owed.entry(*tenant).or_default() += part);
        };
        let over = |levels: &BTreeMap<TenantId, i128>, length_ms: u64| -> BTreeMap<TenantId, i128> {
            levels.iter().map(|(tenant, level)| (*tenant, level.saturating_mul(length_ms.into()))).collect()
        };
        let period_ms = self.period.overlap_ms(0, u64::MAX);
        // `levels` has the demand of each tenant with one, from `reached_ms` until the next change.
        let (mut levels, mut reached_ms) = (BTreeMap::new(), 0);
        for step in self.steps.iter().copied() {
            let begin_ms = step * self.step_ms;
            let end_ms = begin_ms.saturating_add(self.step_ms).min(period_ms);
            divide(over(&levels, begin_ms - reached_ms), begin_ms - reached_ms);
            let mut demands = over(&levels, end_ms - begin_ms);
            for ((_, tenant), changes) in self.changes.range((step, TenantId(0))..=(step, TenantId(u32::MAX)))
            {
                let added = changes.sum.saturating_mul(end_ms.into()).saturating_sub(changes.moment);
                let demand = demands.entry(*tenant).or_default();
                *demand = demand.saturating_add(added);
                let level = levels.entry(*tenant).or_default();
                *level = level.saturating_add(changes.sum);
            }
            levels.retain(|_, level| *level != 0);
            divide(demands, end_ms - begin_ms);
            reached_ms = end_ms;
        }
        owed
    }
}

/// Divides a capacity by weight. Nobody is owed more than its demand, and the others are owed the rest.
pub(super) fn divided(capacity: u128, claims: &[(u128, u32)]) -> Vec<u128> {
    let mut owed = vec![0; claims.len()];
    let (mut rest, mut open): (u128, Vec<usize>) = (capacity, (0..claims.len()).collect());
    loop {
        let weight_of = |place: &usize| claims.get(*place).map_or(0, |(_, weight)| u128::from(*weight));
        let weights: u128 = open.iter().map(weight_of).sum();
        if weights == 0 {
            return owed;
        }
        let share = |place: &usize| rest.saturating_mul(weight_of(place)) / weights;
        let (met, unmet): (Vec<usize>, Vec<usize>) = open
            .iter()
            .partition(|place| claims.get(**place).is_some_and(|(demand, _)| *demand <= share(place)));
        let of_demand = |place: &usize| claims.get(*place).map_or(0, |(demand, _)| *demand);
        let amounts: Vec<(usize, u128)> = if met.is_empty() {
            unmet.iter().map(|place| (*place, share(place))).collect()
        } else {
            met.iter().map(|place| (*place, of_demand(place))).collect()
        };
        for (place, amount) in &amounts {
            if let Some(owed) = owed.get_mut(*place) {
                *owed = *amount;
            }
        }
        if met.is_empty() {
            return owed;
        }
        rest = rest.saturating_sub(amounts.iter().map(|(_, amount)| amount).sum());
        open = unmet;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TENANT: TenantId = TenantId(1);
    const DAY: Period = Period { from_ms: 1_000_000, until_ms: 87_400_000 };

    fn owed(line: &Timeline, capacity: u64) -> u128 {
        line.owed(capacity, |_| 1_000).values().sum()
    }

    #[test]
    fn short_queue_in_a_long_period_is_owed_the_capacity_while_it_lasts() {
        // 24 tasks of 1 s wait for 4 CPUs.
        let mut line = Timeline::new(DAY);
        (0..24).for_each(|task| line.add(TENANT, 5_000_000, 5_001_000 + task / 4 * 1_000, 1));
        assert_eq!(owed(&line, 4), 24_000);
    }

    #[test]
    fn timeline_keeps_the_exact_amount_in_bounded_steps() {
        let mut line = Timeline::new(DAY);
        for span in 0..80_000 {
            let from_ms = DAY.from_ms + span * 1_003;
            line.add(TenantId((span % 7) as u32), from_ms, from_ms + 1_501, 3);
        }
        assert!(line.step_ms > 1 && line.steps.len() <= MAX_CELLS / 7);
        assert_eq!(owed(&line, 1_000), 80_000 * 1_501 * 3);
    }

    #[test]
    fn timeline_ignores_time_outside_of_the_period() {
        let mut line = Timeline::new(DAY);
        line.add(TENANT, 0, u64::MAX, 2);
        line.add(TENANT, 0, 1_000_000, 5);
        line.add(TENANT, u64::MAX - 1, u64::MAX, 5);
        assert_eq!(owed(&line, 1_000), 2 * 86_400_000);
    }

    #[test]
    fn capacity_is_divided_by_weight_up_to_the_demand() {
        assert_eq!(divided(90, &[(100, 1_000), (100, 2_000)]), [30, 60]);
        // The first asks for little, so that the others share the rest.
        assert_eq!(divided(90, &[(10, 1_000), (100, 1_000), (100, 1_000)]), [10, 40, 40]);
        assert_eq!(divided(90, &[(10, 1_000), (20, 1_000)]), [10, 20]);
        assert_eq!(divided(90, &[(0, 1_000)]), [0]);
        assert_eq!(divided(90, &[]), Vec::<u128>::new());
    }
}
