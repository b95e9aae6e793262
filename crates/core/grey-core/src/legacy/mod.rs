//! Rules that only earlier feature levels need.
//!
//! A log can have work at every released level, and every version must apply it alike. So these rules never change, and
//! never go away. The code of a feature states today's rule, and asks `old_rules()` where an earlier one differs.

mod fair_share;
mod planner;
mod sentences;
mod steal;
mod switches;
mod verification;

pub use switches::{FORGET_REMOVED_NODES_LEVEL, REJECT_BLOCKED_REPORTS_LEVEL};
