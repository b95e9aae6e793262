//! The leader's side of the result cache: the lookups, and the explanation of a miss.

mod explanation;

mod lookup;

pub(crate) use explanation::explanation;

pub(crate) use lookup::{DueGroup, Lookup, current_index};
