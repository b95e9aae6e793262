//! Verification of tasks by re-execution.

mod apply;
mod rows;

pub use apply::*;
pub use rows::*;
