//! Failure detection, leases, circuit breakers, backpressure and admission control of one node.
//!
//! All state is local to a node and only proposes: decisions that steer placement are committed first. The crate has no
//! clock, no thread and no random source. Callers pass the node's monotonic time in milliseconds and a seeded
//! generator, so that a simulator replays a run from its seed.
//!
//! Monotonic time must go on while the machine sleeps (`CLOCK_BOOTTIME` on Linux), or a lease outlives its length.

mod admission_policy;
mod backpressure;
mod breaker;
mod capacity;
mod chance;
mod detector;
mod error;
mod failure_detector;
mod heartbeat;
mod lease;
pub mod limits;
mod options;
mod outbox;
mod phi;
mod phi_value;
mod retry;
mod samples;
mod shed;

pub use admission_policy::{
    Admission, AdmissionPolicy, AdmissionPolicyOptions, LimitRefusal, RefusalCode, Work,
};
pub use backpressure::{Advice, Backpressure, BackpressureOptions, Level, fill_permille};
pub use breaker::{BreakerOptions, BreakerState, Call, CallOutcome, CallRefused, CircuitBreaker};
pub use capacity::{Amount, CapacityOptions, Class};
pub use chance::Chance;
pub use detector::Heard;
pub use error::HealthError;
pub use failure_detector::{DetectorOptions, FailureDetector};
pub use heartbeat::{HeartbeatDetector, HeartbeatOptions};
pub use lease::{Grant, LeaderLeases, LeaseOptions, WorkerLease};
pub use options::OptionProblem;
pub use outbox::{NotTaken, OutboxOptions, Overdue, PeerOutbox, Sending};
pub use phi::{PhiDetector, PhiOptions};
pub use retry::{Backoff, BackoffOptions};
pub use shed::{DelayShedder, ShedOptions};
