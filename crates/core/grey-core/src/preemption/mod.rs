//! Preemption: the operator's setting, the claims of waiting tasks, and the interruption of attempts. The choice of
//! victims is a part of the planner.

mod claims;
mod interruptions;
mod setting;

pub use claims::*;
pub use setting::*;
