//! Webhooks at the end of jobs.

mod apply;
mod rows;

pub use apply::*;
pub use rows::*;
