//! The specification of a task, and its options.

mod abilities;
mod array_part;
mod constraint;
mod directories;
mod flow;
mod gang;
mod gpu;
mod job_options;
mod links;
mod manifest;
mod mounts;
mod network;
mod options;
mod sandbox;
mod secrets;
mod spec;
mod trees;
mod warning;

pub use abilities::*;
pub use array_part::*;
pub use constraint::*;
pub use directories::*;
pub use flow::*;
pub use gang::*;
pub use gpu::*;
pub use job_options::*;
pub use links::*;
pub use manifest::*;
pub use mounts::*;
pub use network::*;
pub use options::*;
pub use sandbox::*;
pub use secrets::*;
pub use spec::*;
pub use trees::*;
pub use warning::*;
