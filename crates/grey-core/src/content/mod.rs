//! Stored content: its charges, retention and deletion.

mod charges;
mod rows;

pub use charges::*;
pub use rows::*;
