//! The version of the statements that a worker signs.

use grey_core::{Command, Outcome, RaiseFeatureLevel, ReportRecord, STATEMENT_V2_LEVEL, StatementVersion};

use super::{TestCluster, USAGE, result};

#[test]
fn worker_signs_version_2_in_sessions_that_take_it_also_after_restart() {
    let mut cluster = TestCluster::new();
    for level in cluster.state.feature_level() + 1..=STATEMENT_V2_LEVEL {
        cluster.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).unwrap();
    }
    cluster.takes_version_2 = true;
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
    // When: the next session takes only version 1.
    let in_version_2 = cluster.reports.len();
    cluster.takes_version_2 = false;
    cluster.agent.unavailable();
    cluster.submit(2);
    cluster.run(true);
    // Then: each report has the version of its session, and all can be proved.
    let versions = |reports: &[ReportRecord]| -> Vec<StatementVersion> {
        reports.iter().map(|report| report.signed.version).collect()
    };
    let (earlier, later) = cluster.reports.split_at(in_version_2);
    assert_eq!(versions(earlier), vec![StatementVersion::V2; in_version_2]);
    assert_eq!(versions(later), vec![StatementVersion::V1; later.len()]);
    assert!(!earlier.is_empty() && !later.is_empty());
    cluster.check_reports();
}
