//! Rules and commands that only earlier feature levels need.
//!
//! A log can have work at every released level, and every version must apply it alike. So these rules never change, and
//! never go away. The code of a feature states today's rule, and asks `old_rules()` where an earlier one differs.
//!
//! Nothing outside of `apply` needs them below [`OLDEST_SERVED_LEVEL`](crate::OLDEST_SERVED_LEVEL), because a cluster
//! does no work until it has risen to that level.

mod commands;
mod fair_share;
mod migrations;
mod sentences;
mod switches;
mod verification;

pub use commands::RecordUpload;
