//! The version of the statements that a worker signs.

use grey_core::{Outcome, StatementVersion};

use super::{TestCluster, USAGE, result};

#[test]
fn worker_signs_version_2_without_an_offer_also_after_restart() {
    let mut cluster = TestCluster::new();
    cluster.submit(2);
    cluster.run(false);
    // Given: a durable result that no leader has got, and another process of the worker.
    cluster.connected = false;
    let attempt = cluster.running.pop_front().unwrap();
    cluster.agent.finished(attempt, result(Outcome::Exited(0)), USAGE);
    for _ in 0..100 {
        cluster.agent.elapse(1_000);
        cluster.turn();
    }
    assert!(!cluster.journal.is_empty());
    cluster.restart(2);
    cluster.connected = true;
    cluster.run(true);
    // Then: each report has version 2, and all can be proved.
    assert!(!cluster.reports.is_empty());
    assert!(cluster.reports.iter().all(|report| report.signed.version == StatementVersion::V2));
    cluster.check_reports();
}
