//! Tenants and their settings.

mod aliases;
mod apply;
mod disconnect;
mod entering;
mod isolation;
mod job_rules;
mod members;
mod network;
mod owners;
mod people;
mod rows;
mod separation;
mod unproved;
mod users;

pub use aliases::*;
pub use apply::*;
pub use disconnect::*;
pub use entering::*;
pub use isolation::*;
pub use job_rules::*;
pub use members::*;
pub use network::*;
pub use owners::*;
pub use people::*;
pub use rows::*;
pub use unproved::*;
pub use users::*;
