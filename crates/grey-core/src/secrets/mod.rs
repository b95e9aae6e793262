//! Secrets of tenants.

mod apply;
mod rotation;
mod rows;

pub use apply::*;
pub use rotation::*;
pub use rows::*;
