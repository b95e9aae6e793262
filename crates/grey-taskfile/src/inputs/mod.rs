//! The files, directories and objects that tasks get, named by their digests.

mod archives;
mod content;
pub(crate) mod objects;
pub(crate) mod platform;
pub(crate) mod reading;

pub use content::Inputs;
pub use objects::{Location, ObjectCopy, Objects, is_object};
pub use platform::{identity, is_executable, is_pipe, private};
pub use reading::{read_all, read_bounded};
