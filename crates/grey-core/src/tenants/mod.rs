//! Tenants and their settings.

mod apply;
mod isolation;
mod network;
mod rows;

pub use apply::*;
pub use isolation::*;
pub use network::*;
pub use rows::*;
