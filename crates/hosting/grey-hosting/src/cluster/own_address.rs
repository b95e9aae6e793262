//! The address at which the cluster knows a server. The only server can change it.

use std::sync::Arc;
use std::time::Duration;

use grey_core::{Command, SetNodeAddress};
use grey_node::membership::MembershipView;
use grey_proof::Digest;
use grey_server::control_client::ControlClient;
use tokio::sync::watch;

/// The pause after a refused proposal. A server refuses them until it leads.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Lets the cluster know the address that this server advertises, or logs why it cannot.
pub(super) async fn keep_address(
    mut membership: watch::Receiver<Arc<MembershipView>>,
    control: ControlClient,
    itself: Digest,
    advertised: String,
) {
    loop {
        // The wait fails only when the server ends.
        let Ok(found) =
            membership.wait_for(|found| found.node(&itself).is_some()).await.map(|found| found.clone())
        else {
            return;
        };
        let known = found.node(&itself).map_or("", |node| node.address.as_str());
        if known == advertised {
            // A server that has just started has yet to apply the end of its log, which can have another address.
            if membership.changed().await.is_err() {
                return;
            }
        } else if found.servers().count() > 1 {
            return tracing::error!(
                known,
                advertised,
                "other nodes cannot reach this server: the cluster knows it at another address; start it with that one, \
                 or remove it with `grey node remove` and let it join again with a new data directory"
            );
        } else {
            let moved = SetNodeAddress { node: itself, address: advertised.clone() };
            if control.propose(Command::SetNodeAddress(moved)).await.is_ok() {
                tracing::warn!(known, advertised, "this server has moved; give its workers the new address");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}
