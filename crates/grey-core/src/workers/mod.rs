//! Workers: their registration and health, and the attempts that they get and report.

mod breaker;
mod capacity_index;
mod cards;
mod disconnection;
mod messages;
mod owner;
mod parking;
mod place;
mod presence;
mod quarantine;
mod register;
mod report;
mod report_check;
mod restriction;
mod revoke;
mod rows;
mod series;
mod tolerance;

pub use breaker::*;
pub(crate) use capacity_index::*;
pub use cards::*;
pub use disconnection::*;
pub use messages::*;
pub use parking::*;
pub use place::*;
pub use presence::*;
pub use quarantine::*;
pub use register::*;
pub use report::*;
pub use report_check::*;
pub use restriction::*;
pub use revoke::*;
pub use rows::*;
pub use series::*;
pub use tolerance::*;
