//! Quotas of tenants.

mod caps;
mod queue;
mod resources;
mod room;

pub use caps::*;
pub use queue::*;
pub use resources::*;
pub use room::*;
