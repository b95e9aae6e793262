//! Requeues by users and by tasks.

use grey_core::{Command, Outcome, Requeue, TaskId, TenantId};

use super::{Cluster, task, with};

#[test]
fn requeue_of_a_member_restarts_its_gang_at_the_tenants_cost() {
    let mut cluster = Cluster::new(&[(2, 0)]);
    let first =
        cluster.submit(1, with(task(1), |options| (options.gang, options.requeue) = (Some(2), Some(()))), 2);
    let second = TaskId(first.0 + 1);
    cluster.settle();
    cluster.end(second, Outcome::Interrupted);
    assert!(!cluster.state.interruption(first).unwrap().is_free);
    cluster.obey();
    assert!(cluster.apply(Command::Requeue(Requeue { tenant: TenantId(2), task: first })).is_err());
    cluster.apply(Command::Requeue(Requeue { tenant: TenantId(1), task: first })).unwrap();
    cluster.obey();
    assert!(cluster.runs(first) && cluster.runs(second));
    assert_eq!(cluster.assignment(second).spec.options.restarts, Some(2));
}
