//! Tenants and their settings.

mod apply;
mod disconnect;
mod entering;
mod isolation;
mod network;
mod owners;
mod rows;
mod unproved;
mod users;

pub use apply::*;
pub use disconnect::*;
pub use entering::*;
pub use isolation::*;
pub use network::*;
pub use owners::*;
pub use rows::*;
pub use unproved::*;
pub use users::*;
