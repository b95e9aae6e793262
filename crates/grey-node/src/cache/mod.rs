//! The leader's side of the result cache: the lookups, their confirmation by workers, and the explanation of a miss.

mod confirmation;
mod dry_run;
mod explanation;
mod last_run;
mod lookup;
mod summary;

pub(crate) use dry_run::dry_run;
pub(crate) use explanation::explanation;
pub(crate) use lookup::{DueGroup, Lookup, Selections, current_index};
pub(crate) use summary::summary;
