//! Tenants that come and go beside the usual ones. They have equal or unequal weights. Their tasks are short or last an
//! hour, and need a core or a whole machine. Some have quotas. Each tenant submits a few jobs and then pauses.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{
    Command, CreateTenant, GroupSubmission, Quota, QuotaResource, RateLimit, Resources, Retries,
    SetResourceQuota, SetTenantQuota, State, TaskDefaults, TaskSpec, TenantId,
};

use crate::random::Stream;
use crate::workload::TENANTS;

/// One of this many seeds has `MANY` tenants. The others have at most `MAX_FEW`, so that they stay cheap.
const MANY_ONE_OF: u64 = 50;
const MANY: u32 = 1_000;
const MAX_FEW: u64 = 8;
/// Number of clients that submit for many tenants, and for few.
const CLIENTS_OF_MANY: u32 = 8;
const CLIENTS_OF_FEW: u32 = 1;
/// Number of operations after which one of few tenants pauses.
const VISIT: u64 = 3;
/// The mean pause between two operations for few tenants, in microseconds.
const PAUSE_US: u64 = 1_200_000;
/// The mean pause between two operations for many tenants, in microseconds.
const SHORT_PAUSE_US: u64 = 2_000;
/// Maximum number of tenants that the operator creates per cycle.
const CREATED: usize = 64;
/// Weights in thousandths, if they are unequal.
const WEIGHTS_MILLI: [u32; 5] = [250, 500, 1_000, 2_000, 8_000];
/// The largest job of these tenants. Their quotas allow at least this many tasks at once.
const MAX_TASKS: u32 = 40;
/// Duration of a long task, in microseconds.
const HOUR_US: u64 = 3_600_000_000;

/// The tasks of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    /// Many tasks of a few milliseconds on a part of a core.
    Short,
    /// Tasks of a core.
    Core,
    /// Tasks of a core that last an hour. Their client cancels them after the storm.
    Hour,
    /// Tasks that take a whole machine.
    Machine,
}

/// The additional tenants of a seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MixedTenants {
    seed: u64,
    count: u32,
    /// Whether all weights are equal.
    equal: bool,
}

impl MixedTenants {
    pub fn new(seed: u64) -> MixedTenants {
        let mut chance = Stream::new(seed, 3_040);
        let (is_many, few) = (chance.below(MANY_ONE_OF) == 0, chance.between(4, MAX_FEW));
        let count = if is_many { MANY } else { u32::try_from(few).unwrap_or(1) };
        MixedTenants { seed, count, equal: chance.chance(500_000) }
    }

    fn is_many(self) -> bool {
        self.count == MANY
    }

    /// Number of clients that submit for these tenants.
    pub fn clients(self) -> u32 {
        if self.is_many() { CLIENTS_OF_MANY } else { CLIENTS_OF_FEW }
    }

    /// The mean pause of a client between two operations, in microseconds.
    pub fn pause_us(self) -> u64 {
        if self.is_many() { SHORT_PAUSE_US } else { PAUSE_US }
    }

    /// The number of the tenant for which a client submits an operation. No two clients submit for the same one.
    pub fn number(self, client: u32, operation: u64) -> u32 {
        let visit = if self.is_many() { operation } else { operation / VISIT };
        let place = visit * u64::from(self.clients()) + u64::from(client);
        u32::try_from(place % u64::from(self.count)).unwrap_or(0)
    }

    /// The tenant with a number. The operator creates them in this order, after the usual ones.
    pub fn tenant(number: u32) -> TenantId {
        TenantId(TENANTS + 1 + number)
    }

    fn weight_milli(self, number: u32) -> u32 {
        let mut chance = Stream::new(self.seed, 6_000 + u64::from(number));
        let drawn = chance.pick(&WEIGHTS_MILLI).copied().unwrap_or(1_000);
        if self.equal { 1_000 } else { drawn }
    }

    fn work(self, number: u32) -> Work {
        // Few tenants have all kinds. Most of many tenants have short tasks.
        match number {
            0 => Work::Hour,
            1 => Work::Machine,
            2 => Work::Short,
            3 => Work::Core,
            _ if self.is_many() || number.is_multiple_of(2) => Work::Short,
            _ => Work::Core,
        }
    }

    /// A job of a tenant, and whether it ends by itself. A whole machine is the largest worker with this capacity.
    pub fn job(self, number: u32, chance: &mut Stream, largest_millicores: u64) -> (GroupSubmission, bool) {
        let work = self.work(number);
        let (count, duration_us, cpu_millicores) = match work {
            Work::Short if self.is_many() => (1, chance.between(1_000, 20_000), 250),
            Work::Short => (chance.between(5, u64::from(MAX_TASKS)), chance.between(1_000, 20_000), 250),
            Work::Core => (chance.between(1, 6), chance.between(50_000, 800_000), 1_000),
            Work::Hour => (chance.between(1, 3), HOUR_US, 1_000),
            Work::Machine => (1, chance.between(50_000, 500_000), largest_millicores),
        };
        let spec = TaskSpec {
            command: vec!["simulated".to_owned(), duration_us.to_string(), "0".to_owned()],
            resources: Resources { cpu_millicores, memory_bytes: 1 << 20, disk_bytes: 0 },
            retries: Retries { failure: 0, infrastructure: 5 },
            timeout_ms: 2 * HOUR_US / 1_000,
            ..grey_fixtures::task_spec()
        };
        let count = u32::try_from(count).unwrap_or(1);
        // The largest worker may restart with less capacity.
        (GroupSubmission { spec, count }, !matches!(work, Work::Hour | Work::Machine))
    }

    /// The next commands that create missing tenants and set their quotas. After the storm, when it is calm, no quota
    /// limits storage.
    pub fn missing(self, state: &State, defaults: TaskDefaults, calm: bool) -> Vec<Command> {
        let mut commands = Vec::new();
        let present = u32::try_from(state.tenants().len()).unwrap_or(u32::MAX).saturating_sub(TENANTS);
        if present < self.count {
            // A proposal can be lost and later ones applied, so the number of tenants does not say which are missing.
            let names: BTreeSet<&str> = state.tenants().values().map(|row| row.name.as_ref()).collect();
            let missing =
                (0..self.count).map(|number| (format!("mixed-{number}"), self.weight_milli(number)));
            let missing = missing.filter(|(name, _)| !names.contains(name.as_str())).take(CREATED);
            commands.extend(missing.map(|(name, weight_milli)| {
                Command::CreateTenant(CreateTenant { name, defaults, weight_milli })
            }));
        }
        // More quotas would make the runs of many tenants slow.
        for number in 0..present.min(MAX_FEW as u32) {
            let tenant = MixedTenants::tenant(number);
            let (quota, held) = self.quota(number);
            if quota != Quota::default() && state.quota(tenant).is_none_or(|row| row.quota != quota) {
                commands.push(Command::SetTenantQuota(SetTenantQuota {
                    tenant,
                    weight_milli: None,
                    queued_tasks: Some(quota.queued_tasks),
                    rate: Some(quota.rate),
                }));
            }
            let present =
                |limited: &QuotaResource| state.resource_quota(Some(tenant)).and_then(|row| row.get(limited));
            let limits: BTreeMap<QuotaResource, Option<u64>> = held
                .into_iter()
                // The stored content of a live job stays charged, so a job can fill its tenant's quota and wait for itself.
                .map(|(limited, most)| {
                    (limited.clone(), (!calm || limited != QuotaResource::Storage).then_some(most))
                })
                .filter(|(limited, most)| present(limited) != *most)
                .collect();
            if !limits.is_empty() {
                commands.push(Command::SetResourceQuota(SetResourceQuota { tenant: Some(tenant), limits }));
            }
        }
        commands
    }

    /// The quota of a tenant, and the limits of what its tasks hold. One task of the tenant always fits.
    fn quota(self, number: u32) -> (Quota, BTreeMap<QuotaResource, u64>) {
        let mut chance = Stream::new(self.seed, 8_000 + u64::from(number));
        let (mut quota, mut held) = (Quota::default(), BTreeMap::new());
        if chance.chance(300_000) {
            quota.queued_tasks = Some(chance.between(u64::from(MAX_TASKS), 100));
            let burst = chance.between(u64::from(MAX_TASKS), 100);
            quota.rate = Some(RateLimit { tasks_per_second: chance.between(20, 200), burst });
        }
        if chance.chance(400_000) {
            match self.work(number) {
                Work::Short => {
                    held.insert(QuotaResource::ConcurrentTasks, chance.between(2, 16));
                    held.insert(QuotaResource::Storage, chance.between(4, 24) << 20);
                }
                Work::Core => {
                    held.insert(QuotaResource::Cpu, chance.between(1_000, 4_000));
                    held.insert(QuotaResource::Storage, chance.between(2, 8) << 20);
                }
                Work::Hour => drop(held.insert(QuotaResource::ConcurrentTasks, 1)),
                Work::Machine => drop(held.insert(QuotaResource::Memory, 1 << 20)),
            }
        }
        (quota, held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_seeds_have_many_tenants() {
        let all: Vec<MixedTenants> = (0..1_000).map(MixedTenants::new).collect();
        let many = all.iter().filter(|mixed| mixed.is_many()).count();
        assert!((10..40).contains(&many), "{many} of 1,000");
        assert!(all.iter().any(|mixed| mixed.equal) && all.iter().any(|mixed| !mixed.equal));
    }

    #[test]
    fn clients_submit_for_different_tenants() {
        let many = MixedTenants { seed: 1, count: MANY, equal: true };
        let mut seen = BTreeMap::new();
        for client in 0..many.clients() {
            for operation in 0..1_000 {
                let other = seen.insert(many.number(client, operation), client);
                assert!(other.is_none_or(|other| other == client));
            }
        }
        assert_eq!(seen.len(), MANY as usize);
    }
}
