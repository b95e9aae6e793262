//! Keeps other users out of the results that were private in their task.

use std::path::Path;

use grey_directory::PrivatePaths;
use grey_files::portable;

use super::{Landing, failed};
use crate::error::Error;
use crate::system::{make_private, plain_path};

impl Landing {
    /// Tells the private outputs of a result that is about to land in the directory `below`.
    pub fn expect_private(&self, below: &Path, outputs: &[String]) -> Result<(), Error> {
        let outputs = PrivatePaths::from(outputs);
        // A directory that exists may get no new entry.
        for path in outputs.named().filter_map(|path| plain_path(path.as_bytes())) {
            let path = below.join(path);
            if self.is_plain_directory(&path) {
                let place = self.top.join(path);
                make_private(&place).map_err(failed("change the permissions of", &place))?;
            }
        }
        self.state().private.add_below(&String::from_utf8_lossy(&portable(below)), &outputs);
        Ok(())
    }
}
