//! Readings of the GPUs that attempts hold.

use std::collections::BTreeMap;

use grey_agent::{Agent, Output};
use grey_core::{FromWorker, GpuReading, ToWorker, WorkerId, WorkerMessage};

use super::fetching::{ATTEMPT, after};
use super::{TestCluster, key, options};

/// An agent whose attempt holds GPU 0.
fn holding() -> Agent {
    let mut cluster = TestCluster::new();
    let job = cluster.submit_with_devices(1, &[("gpu", 1)]);
    let mut agent = Agent::new(options(1), key(), [], &[]).unwrap();
    agent.registered(WorkerId(1), &[]);
    agent.assign(&cluster.assignment(job, 1, 1));
    after(&mut agent, 0);
    agent
}

/// Gives the agent a reading of each GPU. Returns whether it passes them on.
fn sends(agent: &mut Agent, age_ms: u64) -> bool {
    let reading = |percent| GpuReading { load_percent: Some(percent), ..GpuReading::default() };
    agent.sampled_gpus(&[(ATTEMPT, age_ms)], &BTreeMap::from([(0, reading(80)), (1, reading(10))]));
    agent.outputs().any(|output| matches!(output, Output::Send(FromWorker::GpuSamples(_))))
}

#[test]
fn agent_sends_gpu_samples_only_in_a_session_whose_leader_has_offered_to_take_them() {
    let mut agent = holding();
    assert!(!sends(&mut agent, 1_000));
    let message = WorkerMessage::OfferGpuSamples;
    agent.receive(ToWorker { incarnation: 1, session: agent.session(), number: 0, message }, 0);
    assert!(sends(&mut agent, 2_000));
    agent.announce();
    agent.registered(WorkerId(1), &[]);
    assert!(!sends(&mut agent, 3_000));
    let series = agent.gpu_series(&ATTEMPT).unwrap();
    assert_eq!((series.samples.len(), series.load_percent()), (3, Some(80)));
}

#[test]
fn attempt_that_has_given_up_its_gpu_gets_no_reading_of_it() {
    let mut agent = holding();
    sends(&mut agent, 1_000);
    agent.park(ATTEMPT);
    sends(&mut agent, 2_000);
    assert_eq!(agent.gpu_series(&ATTEMPT).unwrap().age_ms(), 1_000);
}
