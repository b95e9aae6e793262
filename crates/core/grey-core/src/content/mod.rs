//! Stored content: its charges, retention and deletion.

mod charges;
mod discarded;
mod folded;
mod inputs;
mod plan;
mod pruned;
mod rows;
mod uploads;

pub use charges::*;
pub use discarded::*;
pub(crate) use folded::DeletedBlock;
pub use inputs::*;
pub use plan::*;
pub use pruned::*;
pub use rows::*;
pub use uploads::*;
