//! Tables of rows, and the changes that an entry makes to them.

mod changed;
mod committer;
mod keyed;
mod layer;
mod numbered;
mod page_rows;
mod row_key;
mod stored;

pub(crate) use committer::Committer;
pub(crate) use keyed::{KeyedTable, RowIndex};
pub(crate) use layer::Layer;
pub use numbered::{Rows, Table};
pub use row_key::Numbered;
pub(crate) use row_key::{RowKey, numbered_keys};
pub use stored::{ChangedRows, EncodedRows};
pub(crate) use stored::{Stored, encode_row};
