//! Schedules.

mod apply;
mod rewind;
mod rows;

pub use apply::*;
pub use rewind::*;
pub use rows::*;
