//! Metrics of a server, and of the cluster while the server leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use grey_core::{Demand, Presence, State, Tenant, TenantId, Worker, WorkerHealth, WorkerId, demand};
use grey_health::Level;
use grey_node::metrics::exposition::{Exposition, Labels, label};
use grey_node::metrics::worker::classes;
use grey_replica::Server;

use super::followers::FollowersSample;
use super::sampling;
use super::tally::{Tally, TenantTally};

/// The most tenants with a label of their own: those that were created first.
const MAX_TENANTS: usize = 200;
/// The label for all other tenants together. It is not a valid name of a tenant.
const OTHERS: &str = "_others";

/// The states of a worker, as the cluster has agreed on them.
const PRESENCES: [&str; 5] = ["present", "suspect", "probation", "quarantined", "lost"];

/// A sample of a server's state.
#[derive(Debug)]
pub struct ServerSample {
    term: u64,
    leads: bool,
    leader: u64,
    voters: u64,
    applied_index: u64,
    commit_index: u64,
    under_way: u64,
    violations: u64,
    pub(crate) level: Level,
    cluster: Option<ClusterSample>,
    followers: Option<FollowersSample>,
    tally: Tally,
    tenants: Vec<(TenantId, Arc<str>)>,
}

/// A sample of the cluster's state, taken by the leader.
#[derive(Debug)]
struct ClusterSample {
    tenants: Vec<TenantSample>,
    workers: BTreeMap<&'static str, u64>,
    capacity: Capacity,
    /// Tasks that wait only for a worker, their millicores and their memory, by the devices and labels that they need.
    demand: BTreeMap<(String, String), [u64; 3]>,
    jobs: u64,
    disconnected_attempts: u64,
    reports: u64,
    stale_placements: u64,
    refused_results: u64,
    quarantine_alerts: u64,
    shut_executors: u64,
    sampling: grey_api::SamplingStatus,
    internal_bugs: u64,
}

#[derive(Debug, Clone, PartialEq)]
struct TenantSample {
    name: Arc<str>,
    pending: u64,
    held: u64,
    share: f64,
    weight: f64,
}

/// The total capacity of all workers that can be reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Capacity {
    cpu_millicores: u128,
    memory_bytes: u128,
    slots: u128,
    held: u128,
}

impl Capacity {
    fn of<'a>(workers: impl Iterator<Item = &'a Worker>) -> Capacity {
        let mut all = Capacity::default();
        for worker in workers.filter(|worker| worker.presence == Presence::Present) {
            all.cpu_millicores += u128::from(worker.capacity.cpu_millicores);
            all.memory_bytes += u128::from(worker.capacity.memory_bytes);
            all.slots += u128::from(worker.slots);
            all.held += u128::from(worker.held);
        }
        all
    }

    /// The tenant's dominant share: its largest fraction of CPUs, memory or slots. The planner compares
    /// this share divided by the tenant's weight.
    fn share(&self, tenant: &Tenant) -> f64 {
        let part = |used: u64, all: u128| if all == 0 { 0.0 } else { used as f64 / all as f64 };
        part(tenant.usage.cpu_millicores, self.cpu_millicores)
            .max(part(tenant.usage.memory_bytes, self.memory_bytes))
            .max(part(tenant.held_tasks, self.slots))
    }
}

fn shut_executors(state: &State) -> u64 {
    let breakers = state.workers().keys().filter_map(|worker| state.breakers(*worker));
    breakers.flat_map(|row| &row.executors).filter(|breaker| breaker.is_shut()).count() as u64
}

/// The most combinations of devices and labels that the metrics of demand tell apart.
const MAX_NEEDS: usize = 64;

fn demand_by_need(state: &State) -> BTreeMap<(String, String), [u64; 3]> {
    // An autoscaler needs the series also while nothing waits.
    let mut needs = BTreeMap::from([((String::new(), String::new()), [0u64; 3])]);
    for Demand { spec, tasks, .. } in demand(state) {
        let devices: Vec<&str> = spec.devices.iter().map(|kind| kind.name.as_str()).collect();
        let labels: Vec<String> =
            spec.constraints.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let mut need = (devices.join(","), labels.join(","));
        if needs.len() >= MAX_NEEDS && !needs.contains_key(&need) {
            need = (OTHERS.to_owned(), OTHERS.to_owned());
        }
        let amounts = [1, spec.resources.cpu_millicores, spec.resources.memory_bytes];
        for (sum, amount) in needs.entry(need).or_default().iter_mut().zip(amounts) {
            *sum = sum.saturating_add(amount.saturating_mul(tasks));
        }
    }
    needs
}

/// The workers whose nodes are in the cluster. A restore or a recovery removes nodes, and the rows of their workers stay.
pub fn known_workers(state: &State) -> impl Iterator<Item = (&WorkerId, &Worker)> {
    // A local cluster has no nodes.
    let has_nodes = state.nodes().next().is_some();
    state.workers().iter().filter(move |(_, worker)| !has_nodes || state.node(&worker.node).is_some())
}

/// The state of a worker in a word.
pub fn presence(worker: &Worker) -> &'static str {
    if worker.presence == Presence::Lost {
        return "lost";
    }
    match worker.quarantine.standing {
        WorkerHealth::Active => "present",
        WorkerHealth::Suspect { .. } => "suspect",
        WorkerHealth::Quarantined { .. } => "quarantined",
        WorkerHealth::Probation { .. } => "probation",
    }
}

impl ClusterSample {
    fn of(state: &State) -> ClusterSample {
        let capacity = Capacity::of(state.workers().values());
        let mut workers: BTreeMap<&'static str, u64> = PRESENCES.map(|name| (name, 0)).into();
        for (_, worker) in known_workers(state) {
            *workers.entry(presence(worker)).or_default() += 1;
        }
        let tenants = state.tenants().values().map(|tenant| TenantSample {
            name: tenant.name.clone(),
            pending: tenant.queued_tasks,
            held: tenant.held_tasks,
            share: capacity.share(tenant),
            weight: f64::from(tenant.weight_milli) / 1_000.0,
        });
        let meta = state.meta();
        ClusterSample {
            tenants: told_apart(tenants),
            workers,
            capacity,
            demand: demand_by_need(state),
            jobs: state.jobs().len() as u64,
            disconnected_attempts: state.disconnections().values().map(|row| row.attempts.len() as u64).sum(),
            reports: meta.log.size(),
            stale_placements: meta.stale_placements,
            refused_results: meta.refused_results,
            quarantine_alerts: meta.quarantine_alerts,
            shut_executors: shut_executors(state),
            sampling: sampling::sampling_status(state),
            internal_bugs: meta.internal_bugs,
        }
    }

    fn expose(&self, exposition: &mut Exposition) {
        let tasks = self.tenants.iter().flat_map(|tenant| {
            [("pending", tenant.pending), ("held", tenant.held)].map(|(state, tasks)| {
                ([label("tenant", &*tenant.name), label("state", state)].concat(), tasks)
            })
        });
        exposition.gauges("tasks", "Tasks of unfinished jobs by tenant and state", tasks);
        let demand = |value: fn([u64; 3]) -> u64| {
            self.demand.iter().map(move |((devices, labels), sums)| {
                (
                    [label("devices", devices.as_str()), label("labels", labels.as_str())].concat(),
                    value(*sums),
                )
            })
        };
        exposition.gauges("demand_tasks", "Tasks that wait only for a worker", demand(|[tasks, ..]| tasks));
        exposition.gauges(
            "demand_cpu_cores",
            "Cores requested by tasks that wait only for a worker, rounded up",
            demand(|[_, millicores, _]| millicores.div_ceil(1_000)),
        );
        exposition.gauges(
            "demand_memory_bytes",
            "Memory requested by tasks that wait only for a worker",
            demand(|[.., bytes]| bytes),
        );
        let of_tenants = |value: fn(&TenantSample) -> f64| {
            self.tenants.iter().map(move |tenant| (label("tenant", &*tenant.name), value(tenant)))
        };
        exposition.ratios(
            "tenant_share",
            "Dominant share of a tenant: its largest fraction of CPUs, memory or slots",
            of_tenants(|tenant| tenant.share),
        );
        exposition.ratios(
            "tenant_weight",
            "Weight of a tenant relative to others",
            of_tenants(|tenant| tenant.weight),
        );
        let workers = self.workers.iter().map(|(presence, count)| (label("presence", *presence), *count));
        exposition.gauges("workers", "Workers of the cluster", workers);
        sampling::expose(&self.sampling, exposition);
        let bounded = |number: u128| u64::try_from(number).unwrap_or(u64::MAX);
        exposition.gauge(
            "capacity_cpu_cores",
            "CPU cores of the reachable workers",
            self.capacity.cpu_millicores as f64 / 1_000.0,
        );
        exposition.bytes(
            "capacity_memory",
            "Memory of the reachable workers",
            bounded(self.capacity.memory_bytes),
        );
        exposition.gauge(
            "capacity_slots",
            "Tasks that the reachable workers can hold at once, running or prefetched",
            bounded(self.capacity.slots),
        );
        exposition.gauge(
            "held_attempts",
            "Attempts that the reachable workers hold",
            bounded(self.capacity.held),
        );
        exposition.gauge(
            "disconnected_attempts",
            "Attempts that may still run on workers without contact, and that the cluster waits for",
            self.disconnected_attempts,
        );
        exposition.gauge("jobs", "Unfinished jobs", self.jobs);
        exposition.total(
            "reports",
            "Reports of results and audit records in the cluster's log",
            self.reports,
        );
        exposition.total(
            "stale_placements",
            "Placements that were outdated when they were applied",
            self.stale_placements,
        );
        exposition.total(
            "refused_results",
            "Refused results: another attempt or a cancel came first",
            self.refused_results,
        );
        exposition.gauge(
            "shut_executors",
            "Executors with an open or half-open circuit breaker",
            self.shut_executors,
        );
        exposition.total(
            "quarantine_alerts",
            "Quarantines and circuit breakers that did not apply, because too many were active",
            self.quarantine_alerts,
        );
        exposition.total(
            "internal_bugs",
            "Entries that were discarded because they would have broken an invariant",
            self.internal_bugs,
        );
    }
}

/// The first `MAX_TENANTS` tenants, and the sum of all others.
fn told_apart(tenants: impl Iterator<Item = TenantSample>) -> Vec<TenantSample> {
    let mut found: Vec<TenantSample> = Vec::new();
    let mut others: Option<TenantSample> = None;
    for tenant in tenants {
        if found.len() < MAX_TENANTS {
            found.push(tenant);
            continue;
        }
        match &mut others {
            None => others = Some(TenantSample { name: OTHERS.into(), ..tenant }),
            Some(others) => {
                others.pending = others.pending.saturating_add(tenant.pending);
                others.held = others.held.saturating_add(tenant.held);
                others.share += tenant.share;
                others.weight += tenant.weight;
            }
        }
    }
    found.extend(others);
    found
}

impl ServerSample {
    /// Samples a server. The cost depends on the number of tenants and workers, never on that of jobs or tasks.
    pub fn of(server: &Server, tally: &Tally) -> ServerSample {
        let (replica, state) = (server.replica(), server.state());
        ServerSample {
            term: replica.term(),
            leads: replica.leads(),
            leader: replica.leader(),
            voters: replica.membership().voters.len() as u64,
            applied_index: state.applied_index(),
            commit_index: replica.commit_index(),
            under_way: server.under_way() as u64,
            violations: replica.violations(),
            level: server.level(),
            cluster: replica.leads().then(|| ClusterSample::of(state)),
            followers: replica.leads().then(|| FollowersSample::of(replica)),
            tally: tally.clone(),
            tenants: state.tenants().iter().map(|(id, tenant)| (*id, tenant.name.clone())).collect(),
        }
    }

    /// The counters of the first `MAX_TENANTS` tenants, and the sum of all others.
    fn tenant_tallies(&self) -> Vec<(Labels, TenantTally)> {
        let mut found: Vec<(Labels, TenantTally)> = Vec::new();
        let mut others: Option<TenantTally> = None;
        for (id, name) in &self.tenants {
            let submitted = self.tally.of(*id);
            if found.len() < MAX_TENANTS {
                found.push((label("tenant", &**name), submitted));
                continue;
            }
            let others = others.get_or_insert_default();
            others.submissions += submitted.submissions;
            others.tasks += submitted.tasks;
            others.preempted += submitted.preempted;
            others.lost_ms += submitted.lost_ms;
            others.victims += submitted.victims;
        }
        found.extend(others.map(|others| (label("tenant", OTHERS), others)));
        found
    }

    pub fn expose(&self, exposition: &mut Exposition) {
        exposition.gauge("raft_term", "Raft term of this server", self.term);
        exposition.gauge("raft_leads", "Whether this server is the leader", u64::from(self.leads));
        exposition.gauge("raft_leader", "Number of the leader; 0 if it is unknown", self.leader);
        exposition.gauge("raft_voters", "Voting servers", self.voters);
        exposition.gauge("raft_applied_index", "Index of the last applied entry", self.applied_index);
        exposition.gauge(
            "raft_commit_index",
            "Index of the last committed entry that this server knows",
            self.commit_index,
        );
        exposition.gauge("proposals_under_way", "Proposals in flight", self.under_way);
        exposition.total(
            "invariant_violations",
            "Broken invariants of the protocol that this server has found",
            self.violations,
        );
        let level = match self.level {
            Level::Normal => 0u64,
            Level::Warning => 1,
            Level::Critical => 2,
            Level::Blocked => 3,
        };
        exposition.gauge(
            "pressure_level",
            "Pressure level of admission control: 0 normal, 1 warning, 2 critical, 3 blocked",
            level,
        );
        let submitted = self.tenant_tallies();
        let of_tenants = |value: fn(&TenantTally) -> u64| {
            submitted.iter().map(move |(labels, submitted)| (labels.clone(), value(submitted)))
        };
        exposition.totals(
            "submissions",
            "Accepted submissions while this server was the leader",
            of_tenants(|submitted| submitted.submissions),
        );
        exposition.totals(
            "submitted_tasks",
            "Tasks of the accepted submissions",
            of_tenants(|submitted| submitted.tasks),
        );
        exposition.totals(
            "preempted_attempts",
            "Preempted attempts of a tenant",
            of_tenants(|tally| tally.preempted),
        );
        exposition.totals(
            "preempted_lost_seconds",
            "Run time that preempted attempts lost since their last checkpoint",
            of_tenants(|tally| tally.lost_ms / 1_000),
        );
        exposition.totals(
            "preemption_victims",
            "Attempts that were preempted for the tasks of a tenant",
            of_tenants(|tally| tally.victims),
        );
        let times = &self.tally.times;
        exposition.times("task_wait", "Time from a submission to a task's first start", times.waits.clone());
        exposition.times("task_run", "Running time of an attempt", times.runs.clone());
        // An attempt that is lost with its worker has no outcome of its own.
        let attempts =
            classes().chain(["lost"]).map(|class| (label("outcome", class), self.tally.attempts(class)));
        exposition.totals(
            "attempts_ended",
            "Attempts that finished while this server was the leader",
            attempts,
        );
        let tasks = self.tally.tasks_ended().map(|(state, tasks)| (label("state", state), tasks));
        exposition.totals(
            "tasks_ended",
            "Tasks of jobs that finished while this server was the leader",
            tasks,
        );
        if let Some(cluster) = &self.cluster {
            cluster.expose(exposition);
        }
        if let Some(followers) = &self.followers {
            followers.expose(exposition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_beyond_limit_are_merged_into_one_sample() {
        let tenant = |number: usize| TenantSample {
            name: format!("t{number}").into(),
            pending: 1,
            held: 2,
            share: 0.5,
            weight: 1.0,
        };
        let within = told_apart((0..MAX_TENANTS).map(tenant));
        assert_eq!(within.len(), MAX_TENANTS);
        assert!(within.iter().all(|tenant| &*tenant.name != OTHERS));
        let beyond = told_apart((0..MAX_TENANTS + 3).map(tenant));
        assert_eq!(beyond.len(), MAX_TENANTS + 1);
        let others = TenantSample { name: OTHERS.into(), pending: 3, held: 6, share: 1.5, weight: 3.0 };
        assert_eq!(beyond.last(), Some(&others));
    }
}
