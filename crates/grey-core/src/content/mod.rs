//! Stored content: its charges, retention and deletion.

mod charges;
mod inputs;
mod rows;

pub use charges::*;
pub use inputs::*;
pub use rows::*;
