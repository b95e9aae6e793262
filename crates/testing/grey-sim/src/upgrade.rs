//! Upgrades in a storm. Servers start with an earlier version and are upgraded one after the other. Then the feature
//! level is raised. Tenants' quotas change during the run.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{
    Command, NEWEST_FEATURE_LEVEL, NodeStanding, NodeVersion, OLDEST_SERVED_LEVEL, Quota, QuotaResource,
    RaiseFeatureLevel, RateLimit, ResourceQuota, SetNodeStanding, SetResourceQuota, SetTenantQuota, TenantId,
};
use grey_proof::Digest;

use crate::faults::Fault;
use crate::network::NodeIndex;
use crate::random::Stream;
use crate::server::Ended;
use crate::workload::{DEFAULTS, TENANTS};
use crate::world::{Event, Node, Process, World};

/// Interval between two cycles, in microseconds.
const CYCLE_US: u64 = 100_000;
/// Downtime of a server during its upgrade, in microseconds.
const AWAY_US: u64 = 200_000;

/// The state of the upgrade, and the desired quotas.
#[derive(Debug, Default)]
pub struct Upgrade {
    /// Whether the upgrade has begun.
    begun: bool,
    /// Servers that run the new version, or will from their next start on.
    upgraded: BTreeSet<NodeIndex>,
    /// Whether the newest feature level is in force.
    in_force: bool,
    /// Temporary quotas.
    quotas: BTreeMap<TenantId, Wanted>,
    looked_us: u64,
}

/// A temporary quota of a tenant.
#[derive(Debug)]
struct Wanted {
    quota: Quota,
    /// Limits of what the tenant's tasks hold.
    held: BTreeMap<QuotaResource, u64>,
    until_us: u64,
    has_come_about: bool,
}

/// The change from the present limits to the wanted ones, if they differ.
fn held_change(
    tenant: TenantId,
    present: Option<&ResourceQuota>,
    wanted: &BTreeMap<QuotaResource, u64>,
) -> Option<Command> {
    let present: BTreeMap<QuotaResource, u64> = present
        .into_iter()
        .flat_map(ResourceQuota::iter)
        .map(|(limited, most)| (limited.clone(), most))
        .collect();
    if present == *wanted {
        return None;
    }
    let removed = present.into_keys().map(|limited| (limited, None));
    let set = wanted.iter().map(|(limited, most)| (limited.clone(), Some(*most)));
    let limits = removed.chain(set).collect();
    Some(Command::SetResourceQuota(SetResourceQuota { tenant: Some(tenant), limits }))
}

impl World {
    /// The version of a server.
    pub fn version(&self, index: NodeIndex) -> NodeVersion {
        let newest = NodeVersion::newest("simulated");
        let earlier = self.plan.has(Fault::Upgrade) && !self.upgrade.upgraded.contains(&index);
        let understands = if earlier { OLDEST_SERVED_LEVEL } else { newest.understands };
        NodeVersion { understands, ..newest }
    }

    /// Whether a fault of this run needs changes of the feature level.
    pub fn has_levels(&self) -> bool {
        [Fault::Upgrade, Fault::QuotaChange, Fault::BrokenExecutor, Fault::MixedTenants, Fault::ClockJump]
            .into_iter()
            .any(|fault| self.plan.has(fault))
    }

    /// Gives a joining server the new version, if the upgrade has begun.
    pub fn enters(&mut self, index: NodeIndex) {
        if self.upgrade.begun {
            self.upgrade.upgraded.insert(index);
        }
    }

    /// Begins the upgrade, or adds a temporary quota.
    pub fn change(&mut self, fault: Fault, chance: &mut Stream) {
        if fault == Fault::Upgrade {
            self.upgrade.begun = true;
            return;
        }
        let tenant = TenantId(u32::try_from(1 + chance.below(u64::from(TENANTS))).unwrap_or(1));
        let queued_tasks = chance.chance(500_000).then(|| chance.below(40));
        let rate = chance
            .chance(700_000)
            .then(|| RateLimit { tasks_per_second: chance.between(1, 50), burst: chance.between(1, 100) });
        let until_us = self.now_us + chance.between(1_000_000, 8_000_000);
        let quota = Quota { queued_tasks, rate };
        // A stream of its own leaves the other faults of a seed as they are without these limits.
        let mut chance = Stream::new(self.seed ^ until_us, 3_030);
        let mut held = BTreeMap::new();
        for (limited, most) in [
            (QuotaResource::ConcurrentTasks, 12),
            (QuotaResource::Cpu, 4_000),
            (QuotaResource::Memory, 64 << 20),
            (QuotaResource::Devices("gpu".to_owned()), 2),
            (QuotaResource::Storage, 16 << 20),
        ] {
            if chance.chance(300_000) {
                held.insert(limited, chance.below(most));
            }
        }
        if quota != Quota::default() || !held.is_empty() {
            let wanted = Wanted { quota, held, until_us, has_come_about: false };
            self.upgrade.quotas.entry(tenant).or_insert(wanted);
        }
    }

    /// Proposes the next steps to the leader.
    pub fn carry_out_upgrade(&mut self, index: NodeIndex) -> Result<(), Ended> {
        let (now_us, calm) = (self.now_us, self.calm);
        let due = now_us >= self.upgrade.looked_us + CYCLE_US;
        if !due || !self.has_levels() || self.leader() != Some(index) {
            return Ok(());
        }
        self.upgrade.looked_us = now_us;
        let upgrades = self.plan.has(Fault::Upgrade);
        let given_up = self.given_up();
        let has_mixed = self.plan.has(Fault::MixedTenants);
        let mut of_tenants = if has_mixed { self.storage_commands(index) } else { Vec::new() };
        if has_mixed {
            of_tenants.extend(self.schedule_commands(index));
        } else if self.plan.has(Fault::ClockJump) {
            // The operator of mixed tenants releases data ahead of time, which confirmed time would prevent.
            of_tenants.extend(self.retention_commands(index).unwrap_or_default());
        }
        let Some(Process::Server(server)) = self.nodes.get_mut(index).map(|node| &mut node.process) else {
            return Ok(());
        };
        let state = server.replica().state();
        let in_force = state.feature_level();
        if upgrades && in_force == NEWEST_FEATURE_LEVEL && !self.upgrade.in_force {
            self.upgrade.in_force = true;
            self.counters.count(Fault::Upgrade);
        }
        let mut commands = Vec::new();
        if (OLDEST_SERVED_LEVEL..NEWEST_FEATURE_LEVEL).contains(&in_force) {
            // The command is usually too early. Then the leader must refuse it before it is in any log.
            commands.push(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(in_force + 1)));
        }
        if has_mixed {
            commands.extend(self.plan.mixed.missing(state, DEFAULTS, calm));
        }
        commands.extend(of_tenants);
        self.upgrade.quotas.retain(|_, wanted| !calm && now_us < wanted.until_us);
        for tenant in (1..=TENANTS).map(TenantId) {
            let present = state.quota(tenant).map(|row| row.quota).unwrap_or_default();
            let wanted = self.upgrade.quotas.get_mut(&tenant);
            let quota = wanted.as_ref().map(|wanted| wanted.quota).unwrap_or_default();
            let held = wanted.as_ref().map(|wanted| wanted.held.clone()).unwrap_or_default();
            let held = held_change(tenant, state.resource_quota(Some(tenant)), &held);
            let is_held = held.is_none();
            commands.extend(held);
            if quota != present {
                commands.push(Command::SetTenantQuota(SetTenantQuota {
                    tenant,
                    weight_milli: None,
                    queued_tasks: Some(quota.queued_tasks),
                    rate: Some(quota.rate),
                }));
            } else if let Some(wanted) = wanted.filter(|_| is_held)
                && !std::mem::replace(&mut wanted.has_come_about, true)
            {
                self.counters.count(Fault::QuotaChange);
            }
        }
        let admitted =
            |node: &Digest| state.node(node).is_some_and(|row| row.standing == NodeStanding::Admitted);
        let blocks = given_up.into_iter().filter(|block| admitted(&block.node));
        commands.extend(blocks.map(Command::SetNodeStanding));
        if !commands.is_empty() && state.meta().cluster.is_some() {
            server.propose(commands)?;
        }
        self.upgrade_next();
        Ok(())
    }

    /// Commands that block lost servers in runs without replacements. Otherwise their last reported version would hold
    /// back the feature level.
    fn given_up(&self) -> Vec<SetNodeStanding> {
        if self.plan.has(Fault::Replace) {
            return Vec::new();
        }
        let lost = |index: &NodeIndex| self.nodes.get(*index).is_some_and(|node| node.lost);
        let members = self.members().into_iter().filter(lost);
        let blocks = members.map(|index| self.standing(index, NodeStanding::Blocked));
        blocks
            .filter_map(|block| match block {
                Command::SetNodeStanding(block) => Some(block),
                _ => None,
            })
            .collect()
    }

    /// Upgrades the next server, once all upgraded ones are running.
    fn upgrade_next(&mut self) {
        if !self.upgrade.begun {
            return;
        }
        let is_down = |node: &Node| matches!(node.process, Process::Down) && !node.lost && !node.stays_down;
        let members = self.members();
        let away = members.iter().any(|index| self.nodes.get(*index).is_some_and(is_down));
        let next = members.into_iter().find(|index| {
            let sound = |node: &Node| !node.lost && !node.at_risk && !node.stays_down;
            !self.upgrade.upgraded.contains(index) && self.nodes.get(*index).is_some_and(sound)
        });
        let (Some(next), false) = (next, away) else { return };
        let name = self.name(next);
        self.trace.fold(&[self.now_us, 22, next as u64]);
        self.trace.say(self.now_us, || format!("{name} is upgraded"));
        self.upgrade.upgraded.insert(next);
        self.kill(next);
        self.queue.push(self.now_us + AWAY_US, Event::Start { node: next });
    }

    /// A temporary quota that is still in effect.
    pub fn open_quota(&self, leader: NodeIndex) -> Option<String> {
        let state = self.nodes.get(leader).and_then(Node::server)?.replica().state();
        let has_quota = |tenant: &TenantId| {
            state.quota(*tenant).is_some() || state.resource_quota(Some(*tenant)).is_some()
        };
        let tenant = (1..=TENANTS).map(TenantId).find(has_quota)?;
        Some(format!("tenant {tenant} has a quota"))
    }
}
