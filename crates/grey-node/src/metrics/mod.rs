//! Metrics for monitoring: `GET /metrics` on a listener of its own, in the OpenMetrics text format.
//! docs/reference/metrics.md lists every metric.
//!
//! The thread on which frequent events happen counts them in plain numbers. Current values are sampled during
//! a scrape. The cost of both does not depend on the number of tasks: labels name servers and a bounded
//! number of tenants, and never a job, a task or a worker.

mod exposition;
mod followers;
pub(crate) mod health;
mod lookups;
mod media_type;
mod meters;
pub(crate) mod process;
mod sampling;
mod server;
mod tally;
mod task_times;
mod tenants;
mod worker;

pub(crate) use exposition::Exposition;
pub(crate) use media_type::encoded_for;
pub(crate) use meters::{Meters, SpanFate};
pub(crate) use sampling::sampling_status;
pub(crate) use server::{ServerSample, known_workers, presence};
pub(crate) use tally::Tally;
pub(crate) use tenants::TenantMetrics;
pub(crate) use worker::WorkerSample;
