//! Reports of attempts that have started.

use super::*;

#[test]
fn start_in_a_lost_report_is_reported_again() {
    let mut cluster = TestCluster::new();
    let job = cluster.submit(1);
    while cluster.running.is_empty() {
        cluster.turn();
        cluster.plan();
    }
    // Given: the leader never gets the report with the start.
    cluster.agent.elapse(100_000);
    cluster.agent.settle().unwrap();
    let has_start =
        |output| matches!(output, Output::Send(FromWorker::Report(report)) if !report.started.is_empty());
    assert_eq!(cluster.agent.outputs().map(has_start).filter(|has_start| *has_start).count(), 1);
    cluster.agent.unavailable();
    cluster.agent.announce();
    cluster.run(false);
    assert_eq!(cluster.state.jobs()[&job].counts.running, 1);
}
