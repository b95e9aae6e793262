//! The leader's side of the result cache: the lookups, their confirmation by workers, and the explanation of a miss.

mod confirmation;
mod explanation;
mod last_run;
mod lookup;

pub(crate) use explanation::explanation;
pub(crate) use lookup::{DueGroup, Lookup, Selections, current_index};
