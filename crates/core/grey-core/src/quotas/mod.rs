//! Quotas of tenants.

mod caps;
mod guarantee;
mod queue;
mod resources;
mod room;

pub use caps::*;
pub use queue::*;
pub use resources::*;
pub use room::*;
