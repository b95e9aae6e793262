//! Jobs of Grey as Slurm's commands show them.

mod job;
mod row;
mod selection;
mod state;

pub(crate) use job::number;
pub(crate) use row::Row;
pub(crate) use selection::{CONCURRENT_REQUESTS, Selection, Span};
pub(crate) use state::State;
