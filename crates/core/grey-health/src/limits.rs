//! All limits of this crate.

/// Maximum number of peers, workers or tenants that one component tracks.
pub const PEERS: usize = 100_000;
/// Maximum of every option that is a time: 1 day, in milliseconds.
pub const OPTION_MS: u64 = 24 * 3_600 * 1_000;
/// Maximum number of samples in the window of a phi detector.
pub const PHI_SAMPLES: usize = 1_000;
/// Upper limit of a sample, in milliseconds: a longer interval between two heartbeats counts as this.
pub const PHI_SAMPLE_MS: u64 = 3_600 * 1_000;
/// Upper limit of phi, in thousandths.
pub const PHI_MILLI: u32 = 100_000;
/// Maximum number of unacknowledged heartbeats that a worker remembers. Acknowledgements of older ones renew nothing.
pub const HEARTBEATS_IN_FLIGHT: usize = 64;
/// Maximum number of calls that a circuit breaker remembers, and of its probes in flight.
pub const BREAKER_CALLS: usize = 1_000;

// Sums of samples and of their squares cannot overflow.
const _: () = assert!((PHI_SAMPLES as u128) * (PHI_SAMPLE_MS as u128) < u64::MAX as u128);
