//! Quotas of tenants.

mod queue;
mod resources;
mod room;

pub use queue::*;
pub use resources::*;
pub use room::*;
