//! The signing side. A server never signs 2 roots of one size: it signs only the root of its own, append-only log.

use std::sync::Arc;
use std::time::Duration;

use grey_disk::StoreError;
use grey_node::credentials::Signing;
use grey_proof::{Digest, SignedCheckpoint, log_root, stored_hash_count};
use grey_store::TreeFile;
use grey_wire::{CosignReply, CosignRequest, decode_digest};
use tokio::sync::watch;
use tonic::Status;

/// How long a server waits until its own log reaches the requested size.
const REACH_TIMEOUT: Duration = Duration::from_secs(1);

/// Signs the checkpoints of other servers.
pub struct Cosigner {
    pub signing: Arc<Signing>,
    /// The hashes of its own log.
    pub tree: TreeFile,
    /// Index of the last entry whose hashes are stored.
    pub kept: watch::Receiver<u64>,
}

impl Cosigner {
    /// Signs a checkpoint if its root is that of this server's own log.
    pub(crate) async fn cosign(&self, request: &CosignRequest) -> Result<CosignReply, Status> {
        let size = request.size;
        let root =
            decode_digest(&request.root).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let needed = stored_hash_count(size);
        let mut kept = self.kept.clone();
        let reached = kept.wait_for(|_| self.tree.hashes() >= needed);
        match tokio::time::timeout(REACH_TIMEOUT, reached).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return Err(Status::unavailable("the server is stopping")),
            Err(_) => return Err(Status::unavailable("this server does not have that much of the log yet")),
        }
        match is_own(size, root, |hash| self.tree.read(hash)) {
            Ok(true) => {}
            Ok(false) => {
                tracing::error!(size, %root, "the logs of two servers differ; compare `state_hash` of `grey cluster status --here`");
                return Err(Status::failed_precondition(
                    "cosigning refused: this server's log has a different root at that size",
                ));
            }
            // The server started from a snapshot, and the backfill of earlier hashes is not complete.
            Err(StoreError::Absent { .. }) => {
                return Err(Status::unavailable("cosigning refused: this server's log is incomplete"));
            }
            Err(error) => return Err(Status::internal(error.to_string())),
        }
        let checkpoint = SignedCheckpoint::new(self.signing.cluster, size, root);
        let certificate = serde_json::to_vec(&self.signing.certified().server_certificate)
            .map_err(|error| Status::internal(error.to_string()))?;
        let signature = checkpoint.signature(&self.signing.server_key).into();
        Ok(CosignReply { signature, certificate: certificate.into() })
    }
}

/// Whether the log whose stored hashes `read` returns has this root at this size. An empty log is never signed.
fn is_own<E>(size: u64, root: Digest, read: impl FnMut(u64) -> Result<Digest, E>) -> Result<bool, E> {
    Ok(size > 0 && log_root(size, read)? == root)
}

#[cfg(test)]
mod tests {
    use grey_proof::{LogTree, leaf_hash};

    use super::*;

    /// The stored hashes of a log with these leaves, and its root at every size.
    fn log(leaves: &[&[u8]]) -> (Vec<Digest>, Vec<Digest>) {
        let (mut tree, mut stored) = (LogTree::default(), Vec::new());
        let mut roots = vec![tree.root()];
        for leaf in leaves {
            stored.extend(tree.append(leaf_hash(leaf)));
            roots.push(tree.root());
        }
        (stored, roots)
    }

    #[test]
    fn server_signs_roots_of_own_log_and_never_a_fork() {
        let (stored, roots) = log(&[b"a", b"b", b"c", b"d", b"e"]);
        // A fork that has the first 3 leaves in common.
        let (_, fork) = log(&[b"a", b"b", b"c", b"x", b"e"]);
        let signs = |size: u64, root: Digest| {
            is_own(size, root, |hash| stored.get(hash as usize).copied().ok_or(hash)).unwrap()
        };
        for size in 1..=5 {
            assert!(signs(size, roots[size as usize]), "{size}");
            assert_eq!(signs(size, fork[size as usize]), size < 4, "a fork at {size}");
        }
        assert!(!signs(4, roots[5]) && !signs(5, roots[4]), "the root of another size");
        assert!(!signs(0, roots[0]), "there is nothing to sign");
        assert!(
            is_own(6, roots[5], |hash| stored.get(hash as usize).copied().ok_or(hash)).is_err(),
            "what is not there is not made up"
        );
    }
}
