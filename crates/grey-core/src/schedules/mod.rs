//! Schedules.

mod apply;
mod rows;

pub use apply::*;
pub use rows::*;
