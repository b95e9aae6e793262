//! Directories of any size: their digest, and the blobs in which a cluster stores them.
//!
//! A directory is a sequence of [`Entry`] values in depth-first order. Its digest is the root of a Merkle tree, and does
//! not depend on how it is stored. *Packs* hold runs of entries with the content of small files. Large files are blobs
//! of their own, and an [`Index`] lists both.

mod build_files;
mod builder;
mod entry;
mod error;
mod index;
mod merkle;
mod pack;
mod private;
mod provenance;
mod times;

pub use build_files::{is_build_file, is_build_program};
pub use builder::Builder;
pub use entry::{Blob, Entry, Kind, MAX_ENTRIES, MAX_FILES, MAX_PATH_BYTES, link_stays_inside, walk_order};
pub use error::DirectoryError;
pub use index::{Index, MAX_INDEX_BYTES};
pub use merkle::{Merkle, Order, Summary};
pub use pack::{Cutter, LARGE_FILE_BYTES, MAX_PACK_BYTES, Pack, entries_of};
pub use private::{PrivatePaths, is_private_mode};
pub use provenance::{WHOLE_RESULT, digest_of_listing, gathered_directories, gathered_inputs};
pub use times::{Change, decode_changes, decode_times, encode_times};
