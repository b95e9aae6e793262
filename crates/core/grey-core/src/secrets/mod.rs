//! Secrets of tenants.

mod apply;
mod job_variables;
mod rotation;
mod rows;

pub use apply::*;
pub use job_variables::*;
pub use rotation::*;
pub use rows::*;
