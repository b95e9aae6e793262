//! The content that a tenant may name, as all servers know it.

use grey_api::Problem;
use grey_core::{BlobReference, Command, INPUTS_LEVEL, RecordUpload};
use grey_proof::Digest;
use grey_replica::Replica;

use crate::auth::Scope;
use crate::clock::wall_ms;
use crate::node::Node;

/// Digests in one read, which bounds the time for which it occupies the control thread.
const DIGESTS_READ: usize = 4_096;

/// Records that a principal has uploaded content. The leader knows it even if the proposal fails.
pub(crate) async fn record(node: &Node, scope: Scope, blob: BlobReference) {
    node.claims.sent(scope, blob.digest);
    if let Scope::Only(tenant) = scope
        && node.membership().feature_level >= INPUTS_LEVEL
    {
        drop(
            node.control
                .propose(Command::RecordUpload(RecordUpload { tenant, blob, wall_ms: wall_ms() }))
                .await,
        );
    }
}

/// Lets [`Node::claims`] know those of some digests that the tenant has sent to an earlier leader.
pub(crate) async fn learn(node: &Node, scope: Scope, mut digests: Vec<Digest>) -> Result<(), Problem> {
    let Scope::Only(tenant) = scope else { return Ok(()) };
    digests.retain(|digest| !node.claims.may_name(scope, digest));
    for some in digests.chunks(DIGESTS_READ).map(<[Digest]>::to_vec).collect::<Vec<_>>() {
        let read = move |replica: &Replica| {
            some.into_iter().filter(|digest| replica.state().has_input(tenant, *digest)).collect()
        };
        let known: Vec<Digest> = node.control.read_linearizable(read).await?;
        known.into_iter().for_each(|digest| node.claims.sent(scope, digest));
    }
    Ok(())
}
