//! Members of a gang start, stop and end together.

use grey_core::{
    Cancel, Command, Effect, EventKind, LoseWorker, Outcome, Retries, Target, TaskId, TaskSpec, TenantId,
    WorkerId,
};

use super::{Cluster, MINUTE_MS, SECOND_MS, task, with};

fn gang(members: u32, cores: u64) -> TaskSpec {
    with(task(cores), |options| options.gang = Some(members))
}

/// The completed, failed and cancelled tasks of the job that has ended last.
fn end(cluster: &Cluster) -> Option<[u64; 3]> {
    cluster.effects.iter().rev().find_map(|effect| match effect {
        Effect::Event(grey_core::Event { kind: EventKind::Ended(counts), .. }) => {
            Some([counts.completed, counts.failed, counts.cancelled])
        }
        _ => None,
    })
}

#[test]
fn gangs_that_cannot_both_fit_run_one_after_the_other() {
    let mut cluster = Cluster::new(&[(2, 0); 4]);
    let [first, second] = [1, 2].map(|tenant| cluster.submit(tenant, gang(3, 2), 3));
    assert_eq!((cluster.running(), cluster.held().len()), ([3, 0, 0, 0, 0], 3));
    let rendezvous = cluster.assignment(first).spec.options.rendezvous.clone().unwrap();
    assert_eq!(std::collections::BTreeSet::from_iter(&rendezvous.hosts).len(), 3);
    assert_eq!(cluster.assignment(TaskId(3)).spec.options.rendezvous, Some(rendezvous));
    (1..=3).for_each(|task| cluster.end(TaskId(task), Outcome::Exited(0)));
    assert_eq!((end(&cluster), cluster.runs(second), cluster.running()[1]), (Some([3, 0, 0]), true, 3));
}

#[test]
fn failure_of_a_member_stops_the_others_and_uses_1_retry_of_all() {
    let mut cluster = Cluster::new(&[(1, 0); 3]);
    cluster.submit(1, TaskSpec { retries: Retries { failure: 1, infrastructure: 0 }, ..gang(3, 1) }, 3);
    cluster.end(TaskId(1), Outcome::Exited(0));
    cluster.end(TaskId(2), Outcome::Exited(1));
    cluster.wait(MINUTE_MS);
    assert_eq!((cluster.interrupted(), cluster.held().len()), (vec![TaskId(3)], 1));
    cluster.obey();
    cluster.wait(MINUTE_MS);
    assert_eq!(cluster.running()[0], 3);
    cluster.end(TaskId(3), Outcome::Exited(1));
    cluster.obey();
    assert_eq!(end(&cluster), Some([0, 3, 0]));
}

#[test]
fn loss_of_a_worker_restarts_the_gang_elsewhere() {
    let mut cluster = Cluster::new(&[(1, 0); 3]);
    cluster.submit(1, TaskSpec { retries: Retries { failure: 0, infrastructure: 1 }, ..gang(2, 1) }, 2);
    let worker = cluster.held()[0].0;
    cluster.apply(Command::LoseWorker(LoseWorker { worker, incarnation: 1, session: 1 })).unwrap();
    cluster.obey();
    cluster.wait(MINUTE_MS);
    assert!(
        cluster.running()[0] == 2
            && cluster.held().iter().all(|(other, one)| *other != worker && one.epoch.0 == 2)
    );
}

#[test]
fn cancel_of_a_member_cancels_its_gang() {
    let mut cluster = Cluster::new(&[(2, 0)]);
    cluster.submit(1, gang(2, 1), 2);
    cluster
        .apply(Command::Cancel(Cancel { tenant: TenantId(1), target: Target::Task(TaskId(2)), wall_ms: 1 }))
        .unwrap();
    (1..=2).for_each(|task| cluster.end(TaskId(task), Outcome::Cancelled));
    assert_eq!(end(&cluster), Some([0, 0, 2]));
}

#[test]
fn endless_small_tasks_do_not_starve_a_gang() {
    let mut cluster = Cluster::new(&[(4, 0); 6]);
    cluster.submit(1, task(1), 100_000);
    let first = cluster.submit(2, gang(4, 4), 4);
    // The oldest attempt ends every 10 s, so 24 ends replace all.
    for _ in 0..60 {
        cluster.wait(10 * SECOND_MS);
        let oldest =
            cluster.held().into_iter().map(|(_, attempt)| attempt.task).find(|task| cluster.runs(*task));
        cluster.end(oldest.unwrap(), Outcome::Exited(0));
        if cluster.runs(first) {
            return;
        }
    }
    panic!("the gang still waits");
}

#[test]
fn gang_preempts_for_all_members_and_is_preempted_as_a_whole() {
    let mut cluster = Cluster::new(&[(1, 0); 4]).preempting();
    cluster.submit(1, gang(2, 1), 2);
    cluster.submit(1, gang(2, 1), 2);
    let newcomer = cluster.submit(2, gang(2, 1), 2);
    cluster.wait(2 * MINUTE_MS);
    let stopped = cluster.interrupted();
    assert!([[1, 2], [3, 4]].iter().any(|gang| stopped == gang.map(TaskId)), "{stopped:?}");
    cluster.obey();
    assert_eq!(cluster.running(), [2, 2, 0, 0, 0]);
    [newcomer, TaskId(newcomer.0 + 1)].into_iter().for_each(|task| cluster.end(task, Outcome::Exited(0)));
    assert_eq!(cluster.running()[0], 4);
}

/// The workers that hold the tasks from `first` on.
fn workers_from(cluster: &Cluster, first: TaskId) -> Vec<WorkerId> {
    let held = cluster.held().into_iter().filter(|(_, attempt)| attempt.task >= first);
    let mut workers: Vec<WorkerId> = held.map(|(worker, _)| worker).collect();
    workers.sort();
    workers
}

#[test]
fn gang_stays_at_1_site_and_workers_without_the_label_are_one() {
    let mut cluster = Cluster::at_sites(&[(1, 0); 5], &["a", "b", "a"]);
    cluster.submit(1, gang(3, 1), 3);
    assert_eq!(cluster.held(), []);
    assert_eq!(cluster.state.most_members_together(&gang(3, 1), (1..=5).map(WorkerId)), 2);
    for workers in [[1, 3], [4, 5]] {
        let first = cluster.submit(1, gang(2, 1), 2);
        assert_eq!(workers_from(&cluster, first), workers.map(WorkerId));
    }
}

#[test]
fn gang_reserves_workers_at_a_site_that_fits_it() {
    let mut cluster = Cluster::at_sites(&[(2, 0); 4], &["a", "b", "c", "c"]);
    cluster.submit(1, task(1), 100_000);
    let first = cluster.submit(2, gang(2, 2), 2);
    for _ in 0..30 {
        cluster.wait(10 * SECOND_MS);
        let mut held = cluster.held().into_iter().map(|(_, attempt)| attempt.task);
        cluster.end(held.find(|task| cluster.runs(*task)).unwrap(), Outcome::Exited(0));
    }
    assert_eq!(workers_from(&cluster, first), [3, 4].map(WorkerId));
}

#[test]
fn gang_preempts_only_at_a_site_that_fits_it() {
    let mut cluster = Cluster::at_sites(&[(1, 0); 5], &["a", "b", "d", "c", "d"]).preempting();
    cluster.submit(1, task(1), 5);
    let first = cluster.submit(2, gang(2, 1), 2);
    cluster.wait(2 * MINUTE_MS);
    cluster.obey();
    assert_eq!(
        (cluster.interrupted().len(), workers_from(&cluster, first)),
        (2, [3, 5].map(WorkerId).into())
    );
}
