//! Content-addressed blobs: durable when written, verified when read.

mod damage;
mod error;
mod reuse;
mod store;
mod sweep;

pub use error::BlobError;
pub use store::{BlobStore, Pieces};
pub use sweep::{Deletion, FOLDERS, Hold, Sweep, Swept};
