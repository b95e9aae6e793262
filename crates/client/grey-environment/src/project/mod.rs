//! The second layer of an environment: the packages whose sources lie in the project.
//!
//! It must be built again exactly when a file changes that the build backend reads, and only the backend knows those. So
//! the step gets the content of the likely ones, and empty *stand-ins* for the others. A build that opens a stand-in
//! returns its path instead of a layer, and the client repeats the step with the content. A wrong guess thus costs time,
//! but gives no stale layer.

#[cfg(feature = "hosting")]
mod install;
mod order;
mod plan;
#[cfg(feature = "hosting")]
mod relocate;
mod sources;
#[cfg(test)]
#[cfg(feature = "hosting")]
mod tests;
#[cfg(feature = "hosting")]
mod tree;
mod version;

#[cfg(feature = "hosting")]
pub(crate) use install::{build, with_sources};
pub use order::NEEDS;
pub(crate) use order::ORDER_FILE;
pub use plan::ProjectBuild;
