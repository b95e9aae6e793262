//! Tables of rows, and the changes that an entry makes to them.

mod changed;
mod numbered;
mod page_rows;

pub(crate) use changed::*;
pub use numbered::*;
