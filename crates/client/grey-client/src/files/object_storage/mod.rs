//! Objects of S3, and of servers with its protocol, as inputs and as a place for results. The command line reads and
//! writes them, so that credentials stay with the submitter.

mod bucket;
mod inputs;
mod refusal;
pub mod settings;
mod upload;

use std::path::Path;

pub use bucket::Bucket;
use grey_document::location::is_object;
pub use inputs::remote_inputs;

use crate::error::Error;

/// Refuses an object where only a file of this machine can stand.
pub fn must_be_local(path: &Path) -> Result<(), Error> {
    if path.to_str().is_some_and(is_object) && !path.parent().is_some_and(Path::exists) {
        let error =
            Error::usage(format!("{} is an object, and this place takes a local file", path.display()));
        return Err(error.hint("inputs, `--results` and `grey job proof --out` take objects"));
    }
    Ok(())
}
