//! Content-addressed blobs: durable when written, verified when read.

mod batch;
mod checked;
mod damage;
mod error;
mod growing;
mod incoming;
mod reading;
mod resume_points;
mod reuse;
mod room;
mod store;
mod sweep;
mod write_back;

pub use batch::{SmallBlob, hashed_batch};
pub use error::BlobError;
pub use growing::Growing;
pub use incoming::{Continued, Incoming, Received, UploadKey, hashed};
pub use room::Margins;
pub use store::{BlobStore, Pieces};
pub use sweep::{Deletion, FOLDERS, Hold, Sweep, Swept};
