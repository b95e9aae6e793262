//! The output of an attempt: its streams and its files.

pub(crate) mod capture;
mod carried;
mod changes;
pub(crate) mod collect;
mod copies;
pub(crate) mod file;
mod links;
mod packing;
pub(crate) mod pattern;
pub(crate) mod places;
mod private;
mod rebuildable;
mod search;
pub(crate) mod state;
pub(crate) mod watch;
