//! Metrics for monitoring: `GET /metrics` on a listener of its own, in the OpenMetrics text format.
//! docs/reference/metrics.md lists every metric.
//!
//! The thread on which frequent events happen counts them in plain numbers. Current values are sampled during
//! a scrape. The cost of both does not depend on the number of tasks: labels name servers and a bounded
//! number of tenants, and never a job, a task or a worker.

pub mod exposition;
mod lookups;
mod media_type;
mod meters;
pub mod process;
pub mod worker;

pub use exposition::Exposition;
pub use media_type::encoded_for;
pub use meters::Meters;
pub(crate) use meters::SpanFate;
pub use worker::WorkerSample;
