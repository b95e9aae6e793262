//! Stored content: its charges, retention and deletion.

mod charges;
mod data_sets;
mod discarded;
mod folded;
mod inputs;
mod plan;
mod pruned;
mod rows;
mod uploads;

pub use charges::*;
pub use data_sets::*;
pub use discarded::*;
pub(crate) use folded::DeletedBlock;
pub use inputs::*;
pub use plan::*;
pub use pruned::*;
pub use rows::*;
pub use uploads::*;
