//! Latencies of acknowledged submissions at half the capacity, on links of 10 to 60 ms that lose no messages, 1
//! % and 10 %. Run it with `cargo bench --bench network`.
//!
//! 3 real servers and 4 workers run on the simulator's links and disks, in virtual time. The figures depend on
//! the protocol and the network, not on the machine. A disk takes 0.5 ms per entry. Links are a model of TCP
//! without its congestion window; `tests/hosts/network.rs` measures real sockets.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

use grey_sim::{DEFAULT_RETRANSMIT_US, LoadOptions, Scenario, ScenarioOptions, TUNED_RETRANSMIT_US, links};

/// In microseconds.
const MS: u64 = 1_000;
/// Seeds whose figures are combined.
const SEEDS: [u64; 3] = [1, 2, 3];
const LASTS_MS: u64 = 20_000;

fn start(seed: u64, loss: u64, retransmit_us: u64) -> Scenario {
    let options = ScenarioOptions {
        entry_us: MS / 2,
        retransmit_us,
        ..ScenarioOptions::new(seed, links(10 * MS, 60 * MS, loss))
    };
    Scenario::start(&options).unwrap()
}

fn load(per_second: u64, lasts_ms: u64) -> LoadOptions {
    LoadOptions { per_second, lasts_ms, patience_ms: 30_000, attempt_us: 10 * MS, obeys: false }
}

/// Maximum acknowledgements per second on links without loss.
fn capacity() -> u64 {
    let rate = |per_second: u64| {
        let mut scenario = start(1, 0, TUNED_RETRANSMIT_US);
        let began_us = scenario.now_us();
        scenario.load(0, load(per_second, 6_000));
        scenario.run_ms(6_000).unwrap();
        scenario.report(0).arrived(began_us + 2_000 * MS, began_us + 6_000 * MS) / 4
    };
    [200, 300, 400, 500, 600].map(rate).into_iter().max().unwrap()
}

fn main() {
    let capacity = capacity();
    println!("{} submissions a second, half of {capacity}", capacity / 2);
    println!("RTO ms  loss      begun  acknowledged  p50 ms  p99 ms  p99.9 ms  longest ms");
    let mut slowest_ms = 0;
    let (tuned, default) = (TUNED_RETRANSMIT_US, DEFAULT_RETRANSMIT_US);
    for (retransmit_us, percent) in [(tuned, 0), (tuned, 1), (tuned, 10), (default, 1), (default, 10)] {
        let (mut begun, mut all) = (0, Vec::new());
        for seed in SEEDS {
            let mut scenario = start(seed, percent * 10_000, retransmit_us);
            scenario.load(0, load(capacity / 2, LASTS_MS));
            scenario.run_ms(LASTS_MS).unwrap();
            scenario.finish().unwrap();
            let report = scenario.report(0);
            begun += report.begun;
            all.extend(report.latencies_us(0, u64::MAX));
        }
        all.sort_unstable();
        let at = |permille: usize| {
            let rank = (all.len() * permille).div_ceil(1_000).max(1) - 1;
            all.get(rank).copied().unwrap_or(0) / MS
        };
        println!(
            "{:>6}  {percent:>3} %  {begun:>8}  {:>12}  {:>6}  {:>6}  {:>8}  {:>10}",
            retransmit_us / MS,
            all.len(),
            at(500),
            at(990),
            at(999),
            at(1_000),
        );
        // The target of 500 ms applies up to 1 % of loss.
        if retransmit_us == tuned && percent <= 1 {
            slowest_ms = slowest_ms.max(at(999));
        }
    }
    grey_testkit::figures::note("network_p999_ms", slowest_ms as f64);
}
