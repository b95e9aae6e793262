//! Verification of tasks by re-execution: an ended task runs again on workers of other owners, and the hashes of the
//! results are compared.
//!
//! The state has a row for each open verification. The leader starts the re-executions from these rows, as jobs of the
//! same tenant. A verdict goes into the cluster's log, and leaves only counts and marks in the state. Nothing about a
//! verification is sent to workers, and it begins after the first result was committed. So a worker cannot know in
//! advance whether its result is checked, nor by whom.

mod invariants;
mod marks;
mod party;
mod reputation;
mod request;
mod rows;
mod sampling;
mod start;
mod verdict;

pub(crate) use marks::{MarkPage, Marks};
pub use party::*;
pub use reputation::*;
pub use request::*;
pub use rows::*;
pub use sampling::*;
pub use start::*;
pub use verdict::*;
