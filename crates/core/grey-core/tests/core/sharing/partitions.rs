//! Named sets of workers, and their time limits.

use grey_core::{
    ChangeTimeout, DeletePartition, JobId, Partition, PlacementRules, SetPartition, Shape, Target, WorkerSet,
    demand,
};

use super::placement::{churn_until_it_runs, join, labels};
use super::*;
use crate::support::machines_for;

fn of_rack(name: &str, rack: &str) -> Partition {
    let workers = Some(WorkerSet { any_labels: vec![labels(&[("rack", rack)])], ..WorkerSet::default() });
    Partition { name: name.to_owned(), workers, ..Partition::default() }
}

fn set(cluster: &mut Cluster, partition: Partition) {
    cluster.apply(Command::SetPartition(SetPartition { partition: partition.into() })).unwrap();
    cluster.settle();
}

fn within(partition: &str, mut spec: TaskSpec) -> TaskSpec {
    spec.constraints.labels = labels(&[("partition", partition)]);
    spec
}

#[test]
fn partitions_overlap_and_waiting_tasks_follow_their_workers() {
    let mut cluster = Cluster::new(&[]);
    join(&mut cluster, 1, "n1", 1, &[("partition", "own"), ("rack", "x")]);
    set(&mut cluster, of_rack("A_1", "x"));
    set(&mut cluster, of_rack("b", "y"));
    let first = cluster.submit(1, within("b", task(1)), 1);
    assert_eq!(cluster.held(), []);
    let pool = |rack| {
        (
            Shape {
                cpu_millicores: 1_000,
                memory_bytes: 1 << 30,
                labels: labels(&[("rack", rack)]),
                ..Shape::default()
            },
            9,
        )
    };
    assert_eq!(machines_for(&demand(&cluster.state), &[pool("x"), pool("y")]), [0, 1]);
    set(&mut cluster, of_rack("b", "x"));
    let row = &cluster.state.workers()[&WorkerId(1)];
    assert!(cluster.runs(first) && row.partitions().eq(["A_1", "b", "own"]));
    assert_eq!((row.owner(), row.listed_labels().count()), (None, 2));

    let delete = Command::DeletePartition(DeletePartition { name: "b".to_owned() });
    assert!(cluster.apply(delete.clone()).unwrap_err().to_string().starts_with("job j1 uses"));
    cluster.end(first, Outcome::Exited(0));
    cluster.apply(delete).unwrap();
    for (rack, expected) in [("y", None), ("x", Some("A_1"))] {
        join(&mut cluster, 1, "n1", 1, &[("rack", rack)]);
        assert!(cluster.state.workers()[&WorkerId(1)].partitions().eq(expected));
    }
}

#[test]
fn time_limit_holds_for_tasks_that_name_no_partition_and_for_later_changes() {
    let mut cluster = Cluster::new(&[]);
    join(&mut cluster, 1, "n1", 2, &[("rack", "x")]);
    set(&mut cluster, Partition { is_default: true, ..of_rack("long", "x") });
    set(&mut cluster, Partition { is_default: true, max_timeout_ms: Some(HOUR_MS), ..of_rack("short", "x") });
    let lasting = |timeout_ms| TaskSpec { timeout_ms, ..task(1) };
    for spec in [lasting(HOUR_MS + 1), within("short", lasting(HOUR_MS + 1))] {
        assert!(matches!(cluster.try_submit(1, spec, 1), Err(Rejection::OutOfBounds { limit: HOUR_MS, .. })));
    }
    let first = cluster.submit(1, lasting(HOUR_MS), 2);
    assert_eq!(cluster.state.spec(first).unwrap().partition(), Some("short"));
    cluster.submit(1, within("long", task(1)), 1);
    for (target, timeout_ms, is_allowed) in [
        (Target::Job(JobId(1)), HOUR_MS + 1, false),
        (Target::Task(TaskId(2)), HOUR_MS + 1, false),
        (Target::Task(TaskId(2)), HOUR_MS, true),
        (Target::Job(JobId(2)), HOUR_MS + 1, true),
    ] {
        let changed =
            cluster.apply(Command::ChangeTimeout(ChangeTimeout { tenant: TenantId(1), target, timeout_ms }));
        assert_eq!(changed.is_ok(), is_allowed, "{target:?}: {changed:?}");
    }
}

#[test]
fn large_task_reserves_a_worker_of_its_partition_beside_many_idle_ones() {
    let mut cluster = Cluster::new(&[]);
    set(&mut cluster, of_rack("busy", "x"));
    for node in 1..=48 {
        join(&mut cluster, node, &format!("n{node}"), 2, &[("rack", if node <= 12 { "x" } else { "y" })]);
    }
    cluster.submit(1, within("busy", task(1)), 1_000);
    let large = cluster.submit(2, within("busy", task(2)), 1);
    churn_until_it_runs(&mut cluster, large, 100);
    assert!(cluster.runs(large));
}

#[test]
fn partitions_and_rules_keep_their_bytes() {
    let partition = Partition { max_timeout_ms: Some(9), is_default: true, ..of_rack("p", "x") };
    let bytes = postcard::to_vec(&SetPartition { partition: partition.into() }).unwrap();
    assert_eq!(bytes, b"\x01p\x01\0\0\x01\x01\x04rack\x01x\x01\x09\0\x01\0");
    let rules =
        PlacementRules { distinct: true, included: vec!["n".to_owned()], ..PlacementRules::default() };
    let options = TaskOptions { placement: Some(rules.into()), ..TaskOptions::default() };
    assert_eq!(postcard::to_vec(&options).unwrap(), [1, 81, 9, 0, 0, 0, 0, 1, 0, 1, 1, b'n']);
}
