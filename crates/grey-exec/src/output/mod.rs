//! The output of an attempt: its streams and its files.

pub(crate) mod capture;
pub(crate) mod collect;
mod file;
mod packing;
pub(crate) mod pattern;
mod search;
pub(crate) mod state;
pub(crate) mod watch;
