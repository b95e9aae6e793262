//! Tenants and their settings.

mod apply;
mod disconnect;
mod entering;
mod isolation;
mod network;
mod rows;
mod unproved;

pub use apply::*;
pub use disconnect::*;
pub use entering::*;
pub use isolation::*;
pub use network::*;
pub use rows::*;
pub use unproved::*;
