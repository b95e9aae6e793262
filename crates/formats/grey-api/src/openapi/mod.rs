//! The table of endpoints, and the OpenAPI description that is made from it.

mod description;
pub(crate) mod endpoints;
mod parameters;
pub mod queries;
mod schemas;
