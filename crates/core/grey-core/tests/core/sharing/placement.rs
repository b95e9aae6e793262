//! The rules of gangs for their workers, compared with a search of all assignments.

use std::collections::BTreeSet;

use grey_core::{Epoch, Placement, PlacementRules, Plan, Shape, WorkerSet, demand};
use proptest::prelude::*;

use super::*;
use crate::support::machines_for;

pub(super) fn labels(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Registers a worker, or registers it again.
pub(super) fn join(cluster: &mut Cluster, node: u8, name: &str, cores: u64, own: &[(&str, &str)]) {
    let Command::RegisterWorker(mut body) = register(node, 1, 64, Vec::new()) else { panic!() };
    (body.name, body.labels, body.session) = (name.to_owned(), labels(own), cluster.state.applied_index());
    body.capacity.cpu_millicores = 1_000 * cores;
    body.abilities = Abilities::for_all_options().with([Ability::Interruption]);
    cluster.apply(Command::RegisterWorker(body)).unwrap();
}

fn gang(members: u32, cores: u64, rules: PlacementRules) -> TaskSpec {
    with(task(cores), |options| (options.gang, options.placement) = (Some(members), Some(rules.into())))
}

fn distinct() -> PlacementRules {
    PlacementRules { distinct: true, ..PlacementRules::default() }
}

fn only_on(name: &str) -> TaskSpec {
    let workers = WorkerSet { names: vec![name.to_owned()], ..WorkerSet::default() };
    with(task(1), |options| {
        options.placement = Some(PlacementRules { workers, ..PlacementRules::default() }.into())
    })
}

/// Ends the oldest attempt of a backlog, again and again, until a later task runs.
pub(super) fn churn_until_it_runs(cluster: &mut Cluster, later: TaskId, rounds: u32) {
    for _ in 0..rounds {
        cluster.wait(10 * SECOND_MS);
        if cluster.runs(later) {
            return;
        }
        let oldest =
            cluster.held().into_iter().map(|(_, attempt)| attempt.task).find(|task| cluster.runs(*task));
        cluster.end(oldest.unwrap(), Outcome::Exited(0));
    }
}

#[derive(Debug, Clone)]
struct Host {
    name: String,
    cores: u64,
    site: &'static str,
    rack: Option<&'static str>,
}

#[derive(Debug, Clone)]
struct Case {
    hosts: Vec<Host>,
    members: u32,
    cores: u64,
    rules: PlacementRules,
}

impl Case {
    /// The rules as the manual states them. `chosen` has the host of each member, and `free` the cores of each host.
    fn allows(&self, chosen: &[usize], free: &[u64]) -> bool {
        let (rules, hosts) = (&self.rules, Vec::from_iter(chosen.iter().map(|host| &self.hosts[*host])));
        let names = BTreeSet::from_iter(hosts.iter().map(|host| &host.name));
        let has_labels =
            |host: &&Host| rules.workers.any_labels.iter().any(|all| Some(&*all[0].1) == host.rack);
        chosen.len() == self.members as usize
            && chosen.iter().all(|host| {
                chosen.iter().filter(|other| *other == host).count() as u64 * self.cores <= free[*host]
            })
            && hosts.iter().all(|host| host.site == hosts[0].site)
            && (rules.same_label.is_none()
                || hosts.iter().all(|host| host.rack.is_some() && host.rack == hosts[0].rack))
            && (!rules.distinct || names.len() == chosen.len())
            && (rules.max_cpu_millicores.is_none() || hosts.iter().all(|host| host.cores == self.cores))
            && (rules.workers.any_labels.is_empty() || hosts.iter().all(has_labels))
            && rules.included.iter().all(|name| names.contains(name))
            && rules.workers.avoided_names.iter().all(|name| !names.contains(name))
    }

    fn assignment(&self, number: usize) -> Vec<usize> {
        (0..self.members).map(|rank| number / self.hosts.len().pow(rank) % self.hosts.len()).collect()
    }

    fn is_possible(&self, free: &[u64]) -> bool {
        (0..self.hosts.len().pow(self.members)).any(|number| self.allows(&self.assignment(number), free))
    }

    fn sizes(&self) -> Vec<u64> {
        self.hosts.iter().map(|host| host.cores).collect()
    }

    fn cluster(&self) -> Cluster {
        let mut cluster = Cluster::new(&[]);
        for (node, host) in (1..).zip(&self.hosts) {
            let own =
                [(grey_core::SITE_LABEL, host.site)].into_iter().chain(host.rack.map(|rack| ("rack", rack)));
            join(&mut cluster, node, &host.name, host.cores, &Vec::from_iter(own));
        }
        cluster
    }

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            retries: Retries { failure: 1, infrastructure: 0 },
            ..gang(self.members, self.cores, self.rules.clone())
        }
    }

    /// The gang runs exactly if it can, on workers that its rules allow, and its members know their names.
    fn assert_outcome(&self, cluster: &Cluster, first: TaskId, free: &[u64]) {
        let held = cluster.held().into_iter().filter(|(_, attempt)| attempt.task >= first);
        let chosen = Vec::from_iter(held.map(|(worker, _)| worker.0 as usize - 1));
        assert_eq!(!chosen.is_empty(), self.is_possible(free), "{chosen:?}");
        if !chosen.is_empty() {
            assert!(self.allows(&chosen, free), "{chosen:?}");
            let names = cluster.assignment(first).spec.options.gang_names.clone().unwrap();
            assert!(names.iter().map(|name| &**name).eq(chosen.iter().map(|host| &*self.hosts[*host].name)));
            assert!(!self.rules.distinct || names.is_sorted());
        }
        cluster.state.check().unwrap();
    }
}

fn cases() -> impl Strategy<Value = Case> {
    use prop::bool::weighted;
    use prop::collection::vec;
    use prop::sample::select;
    let racks = select(vec![None, Some("x"), Some("x"), Some("y"), Some("z")]);
    let host = (0..8u8, 1..4u64, select(vec!["a", "a", "a", "a", "b"]), racks)
        .prop_map(|(name, cores, site, rack)| Host { name: format!("n{name}"), cores, site, rack });
    let flags = [0.6, 0.3, 0.1, 0.2, 0.3].map(weighted);
    (vec(host, 4..7), 2..4u32, 1..3u64, vec(0..4usize, 0..3), flags).prop_map(
        |(hosts, members, cores, included, flags)| {
            let [distinct, shares_rack, is_whole, has_alternatives, avoids] = flags;
            let included = BTreeSet::from_iter(included.into_iter().map(|host| hosts[host].name.clone()));
            let avoided = Some(hosts[0].name.clone()).filter(|name| avoids && !included.contains(name));
            let any_labels =
                ["x", "y"].into_iter().filter(|_| has_alternatives).map(|rack| labels(&[("rack", rack)]));
            let rules = PlacementRules {
                workers: WorkerSet {
                    names: Vec::new(),
                    avoided_names: Vec::from_iter(avoided),
                    any_labels: any_labels.collect(),
                },
                max_cpu_millicores: is_whole.then_some(1_000 * cores),
                distinct,
                same_label: shares_rack.then(|| "rack".to_owned()),
                included: Vec::from_iter(included),
            };
            Case { hosts, members, cores, rules }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(if std::env::var_os("GREY_TEST_THOROUGH").is_some() { 1_000 } else { 24 }))]

    #[test]
    fn gang_starts_and_restarts_exactly_if_the_free_room_allows_it(case in cases(), busy in 1..4u32) {
        let (mut cluster, spec) = (case.cluster(), case.spec());
        let suited = cluster.state.workers().iter().filter(|(_, row)| row.suits(&spec)).map(|(id, _)| *id);
        assert_eq!(cluster.state.most_members_together(&spec, suited) == case.members, case.is_possible(&case.sizes()));
        cluster.submit(1, task(1), busy);
        let mut free = case.sizes();
        cluster.held().iter().for_each(|(worker, _)| free[worker.0 as usize - 1] -= 1);
        let first = cluster.submit(2, spec, case.members);
        case.assert_outcome(&cluster, first, &free);
        if cluster.runs(first) {
            cluster.end(first, Outcome::Exited(1));
            cluster.obey();
            cluster.wait(HOUR_MS);
            assert_eq!(cluster.assignment(first).placement.epoch, Epoch(2));
            case.assert_outcome(&cluster, first, &free);
        }
    }

    #[test]
    fn gang_preempts_exactly_if_its_rules_can_be_met(case in cases(), idle in 0..4u64) {
        let mut cluster = case.cluster().preempting();
        cluster.limit(2, QuotaResource::GuaranteedCpu, 1_000 * case.cores * u64::from(case.members));
        cluster.submit(1, task(1), u32::try_from(case.sizes().iter().sum::<u64>() - idle).unwrap());
        let first = cluster.submit(2, case.spec(), case.members);
        cluster.wait(2 * MINUTE_MS);
        cluster.obey();
        case.assert_outcome(&cluster, first, &case.sizes());
        assert!(cluster.runs(first) || cluster.interrupted().is_empty());
    }

    #[test]
    fn gang_reserves_workers_exactly_if_its_rules_can_be_met(case in cases()) {
        let (mut cluster, sizes) = (case.cluster(), case.sizes());
        cluster.submit(1, task(1), 1_000);
        let first = cluster.submit(2, case.spec(), case.members);
        churn_until_it_runs(&mut cluster, first, if case.is_possible(&sizes) { 100 } else { 3 });
        case.assert_outcome(&cluster, first, &sizes);
        assert!(cluster.runs(first) || grey_core::reserved_service(&cluster.state).is_empty());
    }

    #[test]
    fn plan_is_applied_exactly_if_it_keeps_the_rules(case in cases(), number in 0..216usize) {
        let (mut cluster, chosen) = (case.cluster(), case.assignment(number));
        cluster.apply(Command::Submit(submit(vec![(case.spec(), case.members)]))).unwrap();
        let placements = (1..).zip(&chosen).map(|(task, host)| {
            let worker = WorkerId(u32::try_from(*host).unwrap() + 1);
            Placement { worker, tasks: TaskRange::single(TaskId(task)), epoch: Epoch(1) }
        });
        let plan = Plan { version: grey_core::PLAN_VERSION, placements: placements.collect() };
        cluster.apply(Command::Plan(plan)).unwrap();
        // A worker may hold more than it can run at once.
        let room = Vec::from_iter(case.hosts.iter().map(|host| if host.cores < case.cores { 0 } else { u64::MAX }));
        assert_eq!(!cluster.held().is_empty(), case.allows(&chosen, &room));
    }
}

#[test]
fn gang_reserves_an_included_worker_behind_many_idle_ones_and_ranks_follow_the_names() {
    let mut cluster = Cluster::new(&[]);
    (2..42).for_each(|node| join(&mut cluster, node, &format!("n{node}"), 2, &[]));
    cluster.submit(1, only_on("n10"), 1_000);
    let first =
        cluster.submit(2, gang(2, 2, PlacementRules { included: vec!["n10".to_owned()], ..distinct() }), 2);
    churn_until_it_runs(&mut cluster, first, 20);
    let options = &cluster.assignment(first).spec.options;
    assert_eq!(options.gang_names.as_ref().unwrap().join(","), "n2,n10");
    assert_eq!(options.worker_name.as_deref(), Some("n2"));
}

#[test]
fn task_that_waits_for_its_worker_holds_back_none_with_another() {
    let mut cluster = Cluster::new(&[(1, 0); 2]);
    cluster.submit(1, only_on("host-1"), 100);
    let other = cluster.submit(1, only_on("host-2"), 1);
    assert!(cluster.runs(other) && cluster.running()[0] == 2);
}

#[test]
fn demand_has_a_machine_for_each_distinct_member_and_none_for_named_workers() {
    let mut cluster = Cluster::new(&[]);
    cluster.submit(1, only_on("n1"), 100);
    let shape = Shape { cpu_millicores: 2_000, memory_bytes: 1 << 30, ..Shape::default() };
    for machines in [3, 3, 5] {
        cluster.submit(1, gang(3, 1, distinct()), 3);
        assert_eq!(
            machines_for(&demand(&cluster.state), &[(shape.clone(), 2), (shape.clone(), 9)]),
            [0, machines]
        );
    }
}

#[test]
fn rules_that_no_cluster_could_meet_are_refused() {
    let list = |names: &str| Vec::from_iter(names.split_whitespace().map(str::to_owned));
    for (names, avoided, included, said) in [
        ("a b", "b", "", "leave 1 worker(s) to use, and the task needs 2"),
        ("", "a", "a", "rules out"),
        ("", "", "a b c", "a member for each"),
        ("", "n[1-2]", "", "a pattern"),
    ] {
        let workers = WorkerSet { names: list(names), avoided_names: list(avoided), any_labels: Vec::new() };
        let spec = gang(2, 1, PlacementRules { workers, included: list(included), ..distinct() });
        let refusal = Cluster::new(&[]).try_submit(1, spec, 2).unwrap_err().to_string();
        assert!(refusal.contains(said), "{refusal}");
    }
}
