//! The output of an attempt: its streams and its files.

pub(crate) mod capture;
mod carried;
mod changes;
pub(crate) mod collect;
pub(crate) mod combined;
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
mod strays;
pub(crate) mod watch;
