//! The end of a worker whose machine goes away.

use grey_core::Outcome;

use super::{TestCluster, USAGE, process, result};

#[test]
fn draining_worker_returns_tasks_that_it_cannot_finish_and_uses_up_no_retry() {
    let mut cluster = TestCluster::new();
    let mut spec = process(500);
    spec.retries.infrastructure = 0;
    let job = cluster.submit_spec(spec, 10);
    cluster.run(false);
    assert_eq!(cluster.running.len(), 4);
    // When: the worker drains, and 1 of its tasks ends in time.
    cluster.agent.drain();
    cluster.run(false);
    assert_eq!((cluster.running.len(), cluster.agent.held()), (4, 4), "running tasks continue");
    let ended = cluster.running.pop_front().unwrap();
    cluster.agent.finished(ended, result(Outcome::Exited(0)), USAGE);
    cluster.run(false);
    assert!(cluster.running.len() == 3 && !cluster.agent.is_drained(), "it takes no more tasks");
    cluster.agent.give_back();
    cluster.run(false);
    assert!(cluster.agent.is_drained() && cluster.executed.len() == 4);
    // Then: the other 9 succeed on the next worker.
    cluster.restart(2);
    cluster.run(true);
    assert_eq!(cluster.counts[&job].completed, 10);
    cluster.check_reports();
}
