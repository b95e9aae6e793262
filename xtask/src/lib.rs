//! The parts of the pipelines that the tests of `grey` use, too.

pub mod package;
pub mod process;
pub mod profile;
