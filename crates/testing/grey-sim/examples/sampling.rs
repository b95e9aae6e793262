//! Measures what samples cost and how soon they find a lying worker: sampling [SEEDS]. Fails if a target is missed.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a tool fails by panicking")]

use grey_sim::SampledCluster;

fn main() {
    let seeds: u64 = std::env::args().nth(1).map_or(200, |word| word.parse().expect("a number of seeds"));
    let (mut costs, mut lies) = (Vec::new(), Vec::new());
    for seed in 0..seeds {
        let (mut cluster, liar) = (SampledCluster::start(seed).unwrap(), (seed % 4) as usize);
        for each in [20, 200, 800, 1_000] {
            cluster.run(each).unwrap();
        }
        costs.push(100.0 * cluster.run(5_000).unwrap());
        while cluster.results(liar) < 10_000 {
            cluster.run(1_000).unwrap();
        }
        assert!(cluster.suspects().unwrap().is_empty(), "seed {seed}: an honest worker is suspected");
        lies.push(cluster.lie(liar).map_err(|broken| (seed, broken)).unwrap());
        assert_eq!(cluster.suspects().unwrap(), [liar], "seed {seed}");
        for values in [u64::MAX, 2] {
            let mut cluster = SampledCluster::start(seed).unwrap();
            cluster.vary(values);
            cluster.run(50).unwrap();
            assert!(cluster.suspects().unwrap().is_empty(), "seed {seed}: {values} outputs accuse a worker");
        }
    }
    costs.sort_by(f64::total_cmp);
    lies.sort_unstable();
    let (middle, last) = (costs.len() / 2, costs.len() - 1);
    println!("cost of checks: median {:.2} %, at most {:.2} %", costs[middle], costs[last]);
    println!("false results: median {}, p95 {}, at most {}", lies[middle], lies[last * 95 / 100], lies[last]);
    assert!(costs[last] <= 3.0 && lies[middle] <= 100, "a target is missed");
}
