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
    /// All CPUs and memory.
    Cluster,
    /// The devices of a kind.
    Devices(&'a str),
    /// The CPUs and memory of the workers with a label or a tier.
    Workers(Pool),
}

impl<'a> Account<'a> {
    /// The accounts in which an attempt counts.
    pub(super) fn all_of(spec: &'a TaskSpec) -> impl Iterator<Item = Account<'a>> {
        let pools = pools_of(spec).into_iter().map(|used| used.pool).filter(|pool| !pool.has_devices);
        let devices = spec.devices.iter().map(|kind| Account::Devices(&kind.name));
        devices.chain(pools.map(Account::Workers)).chain([Account::Cluster])
    }

    /// Whether this account decides about preemption for a task. Only device accounts do for a task with devices, and
    /// only the other accounts do for a task without.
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

/// How much a tenant holds in one account.
struct Standing {
    /// The amounts that it holds beyond its guarantee. They are negative while it is below the guarantee.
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

/// The holdings of all tenants, including the preemptions that the current search has chosen.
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
                // Shares of one kind of device are compared only with each other, so the total cancels out and any
                // value will do.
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

    /// A tenant's dominant share of an account: the largest fraction of any resource that it holds beyond its
    /// guarantee, divided by its weight.
    pub(super) fn share(&mut self, tenant: TenantId, account: Account<'a>) -> u128 {
        let standing = self.standing(tenant, account);
        standing.size(standing.excess)
    }

    /// The share that a tenant keeps if it loses `members` attempts of a task. It is 0 if the tenant would keep less
    /// than it loses. This stops a tiny task from preempting an attempt that is most of what another tenant has.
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

    /// Whether a tenant is within its guarantee in the accounts that matter for this task (see [`Account::judges`]).
    pub(super) fn is_guaranteed(&mut self, tenant: TenantId, spec: &'a TaskSpec) -> bool {
        let mut accounts = Account::all_of(spec).filter(|account| account.judges(spec));
        accounts.all(|account| matches!(account, Account::Workers(_)) || self.share(tenant, account) == 0)
    }
}
