//! The digest of the running binary, which a node's evidence contains.

use std::fs::File;
use std::io::Read;

use grey_proof::{Digest, StreamDigest};
use tokio::sync::OnceCell;

use crate::error::NodeError;
use crate::spawn::spawn_blocking;

/// Only evidence needs the digest, so the binary is not read at every start of a node.
#[derive(Default)]
pub struct Measurement(OnceCell<Digest>);

impl Measurement {
    /// The digest; the binary is read the first time.
    pub async fn get(&self) -> Result<Digest, NodeError> {
        let measure = async || {
            let measured = spawn_blocking(measure).await;
            measured.unwrap_or(Err(NodeError::ThreadEnded("measurement")))
        };
        self.0.get_or_try_init(measure).await.copied()
    }
}

/// This path leads to the running binary, even if another file has taken its place.
fn measure() -> Result<Digest, NodeError> {
    // Tests start hundreds of nodes of one large binary, and hash it once for all of them.
    #[cfg(debug_profile)]
    if let Some(digest) = std::env::var("GREY_TEST_BINARY_DIGEST").ok().and_then(|text| text.parse().ok()) {
        return Ok(digest);
    }
    let path = "/proc/self/exe";
    let mut file = File::open(path).map_err(NodeError::io("open", path))?;
    let (mut hash, mut piece) = (StreamDigest::new(), vec![0; 1024 * 1024]);
    loop {
        match file.read(&mut piece).map_err(NodeError::io("read", path))? {
            0 => return Ok(hash.finish().1),
            read => hash.update(piece.get(..read).unwrap_or_default()),
        }
    }
}
