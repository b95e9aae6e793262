//! The shares that decide who may preempt whom. Unlike service, they count only what a tenant holds now.

use std::collections::BTreeMap;

use crate::fair_share::{Pool, pools_of};
use crate::model::{DEVICE_MILLI, TaskSpec, TenantId};
use crate::quotas::QuotaResource;
use crate::state::State;

/// The share of a tenant that holds a whole account, at a weight of 0.001.
const WHOLE: u128 = 1 << 60;

/// A part of the cluster in which tenants are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Account<'a> {
    /// All processors and memory.
    Cluster,
    /// The devices of a kind.
    Devices(&'a str),
    /// The processors and the memory of the workers with a label or a tier.
    Workers(Pool),
}

impl<'a> Account<'a> {
    /// The accounts in which an attempt counts.
    pub(super) fn all_of(spec: &'a TaskSpec) -> impl Iterator<Item = Account<'a>> {
        let pools = pools_of(spec).into_iter().map(|used| used.pool).filter(|pool| !pool.has_devices);
        let devices = spec.devices.iter().map(|kind| Account::Devices(&kind.name));
        devices.chain(pools.map(Account::Workers)).chain([Account::Cluster])
    }

    /// Whether the account decides on a task with such devices. A task with devices is judged by these alone.
    pub(super) fn judges(self, spec: &TaskSpec) -> bool {
        matches!(self, Account::Devices(_)) != spec.devices.is_empty()
    }

    fn amounts(self, spec: &TaskSpec, times: i64) -> [i128; 2] {
        let amounts = match self {
            Account::Devices(name) => [spec.device_milli(name), 0],
            Account::Cluster | Account::Workers(_) => {
                [spec.resources.cpu_millicores, spec.resources.memory_bytes]
            }
        };
        amounts.map(|amount| i128::from(amount) * i128::from(times))
    }
}

/// A tenant in an account.
struct Standing {
    /// Its holdings beyond its guarantee. They are negative below it.
    excess: [i128; 2],
    /// The account's totals, times the tenant's weight.
    divisors: [u128; 2],
}

impl Standing {
    fn size(&self, amounts: [i128; 2]) -> u128 {
        let part = |(amount, divisor): (i128, u128)| {
            u128::try_from(amount).unwrap_or(0).saturating_mul(WHOLE).div_ceil(divisor)
        };
        amounts.into_iter().zip(self.divisors).map(part).fold(0, u128::max)
    }

    fn with(&self, [first, second]: [i128; 2]) -> [i128; 2] {
        let [own_first, own_second] = self.excess;
        [own_first + first, own_second + second]
    }
}

/// The holdings of tenants, with the changes of a search.
pub(super) struct Holdings<'a> {
    state: &'a State,
    known: BTreeMap<(TenantId, Account<'a>), Standing>,
}

impl<'a> Holdings<'a> {
    pub(super) fn new(state: &'a State) -> Holdings<'a> {
        Holdings { state, known: BTreeMap::new() }
    }

    fn standing(&mut self, tenant: TenantId, account: Account<'a>) -> &mut Standing {
        let state = self.state;
        self.known.entry((tenant, account)).or_insert_with(|| {
            let (row, [cpu, memory, _]) = (state.tenants.get(&tenant), state.totals.divisors());
            let (held, guaranteed, totals) = match account {
                Account::Cluster => {
                    let usage = row.map(|row| row.usage).unwrap_or_default();
                    ([usage.cpu_millicores, usage.memory_bytes], state.guaranteed_room(tenant), [cpu, memory])
                }
                Account::Workers(pool) => {
                    let used = state.running.in_pool(tenant, pool);
                    ([used.cpu_millicores, used.memory_bytes], [0; 2], [cpu, memory])
                }
                // Shares of devices are compared only with each other, so any total serves.
                Account::Devices(name) => {
                    let held = state.held.of(tenant, &QuotaResource::Devices(name.to_owned()));
                    let guaranteed =
                        state.limit_of(tenant, &QuotaResource::GuaranteedDevices(name.to_owned()));
                    ([held, 0], [guaranteed.unwrap_or(0).saturating_mul(DEVICE_MILLI), 0], [DEVICE_MILLI; 2])
                }
            };
            let excess = core::array::from_fn(|at| {
                let of = |amounts: [u64; 2]| amounts.get(at).copied().map_or(0, i128::from);
                of(held) - of(guaranteed)
            });
            let weight_milli = u128::from(row.map_or(1, |row| row.weight_milli.max(1)));
            Standing { excess, divisors: totals.map(|total| u128::from(total) * weight_milli) }
        })
    }

    /// Adds attempts to a tenant's holdings, or removes them if `times` is negative.
    pub(super) fn change(&mut self, tenant: TenantId, spec: &'a TaskSpec, times: i64) {
        for account in Account::all_of(spec) {
            let standing = self.standing(tenant, account);
            standing.excess = standing.with(account.amounts(spec, times));
        }
    }

    /// The largest part of an account's resources that a tenant holds beyond its guarantee, over its weight.
    pub(super) fn share(&mut self, tenant: TenantId, account: Account<'a>) -> u128 {
        let standing = self.standing(tenant, account);
        standing.size(standing.excess)
    }

    /// The share without `members` attempts of a task. It counts as 0 if it is smaller than these, so that a tenant is not
    /// left with crumbs for another one's crumbs.
    pub(super) fn rest(
        &mut self,
        tenant: TenantId,
        account: Account<'a>,
        spec: &TaskSpec,
        members: i64,
    ) -> u128 {
        let standing = self.standing(tenant, account);
        let rest = standing.size(standing.with(account.amounts(spec, -members)));
        if rest >= standing.size(account.amounts(spec, members)) { rest } else { 0 }
    }

    /// Whether the holdings of a tenant lie within its guarantee, in the accounts that decide on a task.
    pub(super) fn is_guaranteed(&mut self, tenant: TenantId, spec: &'a TaskSpec) -> bool {
        let mut accounts = Account::all_of(spec).filter(|account| account.judges(spec));
        accounts.all(|account| matches!(account, Account::Workers(_)) || self.share(tenant, account) == 0)
    }
}
