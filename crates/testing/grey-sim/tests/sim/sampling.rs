//! Checks by sample. The example `sampling` measures the same over many seeds.

use grey_sim::SampledCluster;

#[test]
fn checks_become_rare_and_still_find_a_worker_that_begins_to_lie() {
    let mut cluster = SampledCluster::start(1).unwrap();
    let costs = [20, 800, 500].map(|results| cluster.run(results).unwrap());
    assert!(costs[0] > 0.5 && (0.01..0.04).contains(&costs[2]), "{costs:?}");
    assert!(cluster.suspects().unwrap().is_empty());
    let lies = cluster.lie(2).unwrap();
    assert!(lies < 300, "{lies}");
    assert_eq!(cluster.suspects().unwrap(), [2]);
}

#[test]
fn program_with_random_output_accuses_nobody() {
    for values in [u64::MAX, 2] {
        let mut cluster = SampledCluster::start(0).unwrap();
        cluster.vary(values);
        assert!(cluster.run(50).unwrap() > 1.0, "there was no vote");
        assert!(cluster.suspects().unwrap().is_empty(), "{values} outputs");
    }
}
