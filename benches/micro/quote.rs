//! Time of the verification of one quote. Run it with `cargo bench -p grey-microbench --bench quote`.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

use criterion::{Criterion, criterion_group, criterion_main};
use grey_attest::{TcbLevel, verify_dcap};
use grey_testkit::attest;

/// 2025-06-25, when the collateral of the samples is valid.
const NOW_S: u64 = 1_750_809_600;

fn verification(criterion: &mut Criterion) {
    for name in ["sgx_quote", "tdx_quote"] {
        let evidence = attest::sample(name, name);
        let policy = attest::policy_for(&evidence, TcbLevel::ConfigurationAndHardeningNeeded);
        criterion.bench_function(&format!("verify {name}"), |bencher| {
            bencher.iter(|| verify_dcap(&policy, &evidence, None, NOW_S).unwrap());
        });
    }
}

criterion_group!(benches, verification);
criterion_main!(benches);
