//! The audit log.

mod description;
mod exec;
mod record;
mod rows;

pub(crate) use description::*;
pub use exec::*;
pub use rows::*;
