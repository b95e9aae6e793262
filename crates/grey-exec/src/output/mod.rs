//! The output of an attempt: its streams and its files.

pub(crate) mod capture;
pub(crate) mod collect;
mod file;
pub(crate) mod pattern;
pub(crate) mod watch;
