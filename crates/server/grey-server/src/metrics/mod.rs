//! The metrics of a server, and of the cluster while it leads. `grey_node::metrics` has the rules for all metrics.

mod followers;
pub mod health;
mod sampling;
mod server;
mod tally;
mod task_times;
mod tenants;

pub use sampling::sampling_status;
pub(crate) use server::ServerSample;
pub use server::{known_workers, presence};
pub(crate) use tally::Tally;
pub use tenants::TenantMetrics;
