//! Attempts that fetch their inputs while the worker loses contact.

use grey_agent::{Agent, AgentOptions, Output, WorkerLeaseOptions};
use grey_core::{AttemptId, Epoch, FromWorker, TaskId, WorkerId};

use super::{TestCluster, key, options};

pub(super) const ATTEMPT: AttemptId = AttemptId { task: TaskId(1), epoch: Epoch(1) };

pub(super) fn fetching() -> Agent {
    let mut cluster = TestCluster::new();
    let job = cluster.submit(1);
    let options = AgentOptions { lease: Some(WorkerLeaseOptions::default()), ..options(1) };
    let mut agent = Agent::new(options, key(), [], &[]).unwrap();
    agent.registered(WorkerId(1), &[]);
    agent.assign(&cluster.assignment(job, 1, 1));
    assert!(after(&mut agent, 0).iter().any(|output| matches!(output, Output::Execute(_))));
    agent.fetches(ATTEMPT);
    agent
}

pub(super) fn after(agent: &mut Agent, ms: u64) -> Vec<Output> {
    agent.elapse(ms * 1_000);
    agent.settle().unwrap();
    agent.outputs().collect()
}

#[test]
fn fetching_attempt_outlives_the_lease_and_starts_only_if_the_cluster_still_has_it() {
    let stops =
        |agent: &mut Agent| after(agent, 60_000).iter().any(|output| matches!(output, Output::Stop(..)));
    for unknown in [&[][..], &[ATTEMPT]] {
        let mut agent = fetching();
        assert!(!stops(&mut agent) && !agent.has_fetched(ATTEMPT));
        agent.announce();
        agent.registered(WorkerId(1), unknown);
        assert_eq!(agent.has_fetched(ATTEMPT), unknown.is_empty());
        assert!(stops(&mut agent), "it is unwanted, or the lease binds it again");
    }
}

#[test]
fn fetching_attempt_asks_for_a_tolerance_with_the_next_heartbeat() {
    let outputs = after(&mut fetching(), 500);
    assert!(outputs.iter().any(|output| matches!(output, Output::Send(FromWorker::Extend(_)))));
}
