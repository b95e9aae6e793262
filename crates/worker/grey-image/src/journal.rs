//! The entries that the parts of a layer have written.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::TreeError;

/// The paths of one layer together. PyTorch with CUDA has 2 MiB.
const MAX_PATH_BYTES: usize = 64 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Directory,
    /// Several parts may have it, as the packages of one namespace have its `__init__.py`.
    EmptyFile,
    /// A file or a symlink, which only one part may have.
    Own,
}

pub(crate) type Entries = Vec<(String, Kind)>;

#[derive(Default)]
pub(crate) struct Journal {
    /// Those of the part that is being unpacked.
    pub(crate) entries: Entries,
    path_bytes: usize,
}

impl Journal {
    pub(crate) fn add(&mut self, path: &Path, kind: Kind) -> Result<(), TreeError> {
        let Some(path) = path.to_str() else {
            return Err(TreeError::Refused(format!("the name `{}` in a part is not UTF-8", path.display())));
        };
        self.path_bytes += path.len();
        if self.path_bytes > MAX_PATH_BYTES {
            let limit = MAX_PATH_BYTES >> 20;
            return Err(TreeError::Refused(format!(
                "the paths of its parts are longer than {limit} MiB together"
            )));
        }
        self.entries.push((path.to_owned(), kind));
        Ok(())
    }
}
