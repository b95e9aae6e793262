//! Root files: reads them, and sets the required number of signatures.

use std::path::Path;

use grey_proof::RootFile;

use super::reading::read_text;
use crate::error::Error;

/// A root file is a few hundred bytes; anything much larger is something else.
const MAX_ROOT_BYTES: u64 = 1024 * 1024;

pub fn read(path: &Path) -> Result<RootFile, Error> {
    let bytes = read_text(path, MAX_ROOT_BYTES)?;
    RootFile::decode(&bytes).map_err(|error| {
        Error::usage(format!("{}: {error}", path.display()))
            .hint("`grey cluster root > root.json` writes one, on the cluster")
    })
}

/// The root file that the cluster has sent.
pub fn decode(bytes: &[u8]) -> Result<RootFile, Error> {
    RootFile::decode(bytes)
        .map_err(|error| Error::failed(format!("the cluster sent an invalid root file: {error}")))
}

/// The cluster's root file. With `quorum`, it requires so many signatures of each checkpoint.
pub fn asking(bytes: &[u8], quorum: Option<u32>) -> Result<Vec<u8>, Error> {
    let Some(quorum) = quorum else { return Ok(bytes.to_vec()) };
    Ok(RootFile { checkpoint_signatures: quorum, ..decode(bytes)? }.encode())
}
