//! The files, directories and objects that tasks get, named by their digests.

mod archives;
mod commit;
mod comparison;
mod content;
mod directories;
mod images;
mod local;
mod memory;
pub(crate) mod objects;
pub(crate) mod platform;
pub(crate) mod reading;
mod used;

pub use commit::{CommitComparison, CommitError, Difference};
pub use comparison::Comparison;
pub(crate) use content::{Image, SentFile};
pub use content::{Inputs, Upload};
pub use directories::summary_of_results;
pub use images::Registries;
pub use local::{LocalSettings, Originals, PathContent, Previewed};
pub use memory::{Memory, remove_old_records};
pub use objects::{ObjectCopy, Objects};
pub use platform::{identity, is_executable, is_pipe, private};
pub(crate) use reading::is_hidden_from;
pub use reading::{read_all, read_bounded};
