//! The audit log.

mod exec;
mod record;
mod rows;

pub use exec::*;
pub use rows::*;
