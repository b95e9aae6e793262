//! The leader's side of the result cache: its index, the lookups, and the explanation of a miss.

mod explanation;
mod index;
mod lookup;

pub(crate) use explanation::explanation;
pub(crate) use index::Index;
pub(crate) use lookup::{DueGroup, Lookup};
