//! Stored content: its charges, retention and deletion.

mod charges;
mod discarded;
mod inputs;
mod rows;
mod uploads;

pub use charges::*;
pub use discarded::*;
pub use inputs::*;
pub use rows::*;
pub use uploads::*;
