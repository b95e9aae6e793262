//! Requests of users: text, sizes and times as people write them, and jobs, which become commands. Clients check with
//! this code what every server checks.

mod calendar;
mod parse;
mod rejection;
mod stages;
mod submission;
mod surroundings;
pub mod text;
pub mod units;

pub use calendar::Calendar;
pub use grey_core::{NEWEST_FEATURE_LEVEL, amount, is_place, limits};
pub use parse::{named, ranges, refuse, value};
pub use rejection::{placed, rejected};
pub use submission::{JobFields, TaskGroup, TenantSettings, check_job, listed, push, submission};
