//! The search for a better connection to the same leader. The worker keeps the present one until it has another.

use std::time::Duration;

use grey_api::health::Condition;
use grey_node::membership::ServerPlace;
use grey_node::node_client::{Detour, Dialled, Dialler};
use grey_wire::ServersRequest;
use tokio::time::sleep;

use super::silence::Silence;

/// The time for a silent connection to answer. It covers 2 retransmissions, and leaves half of the lease for a detour.
const PROBE_TIMEOUT: Duration = Duration::from_millis(450);
/// The pause between tries of the direct way.
const DIRECT_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Returns a connection that answers while `present` does not, or a direct one in place of a detour.
pub(crate) async fn better_connection(
    dialler: &Dialler,
    place: &ServerPlace,
    present: &Dialled,
    silence: &Silence,
) -> Dialled {
    tokio::select! {
        dialled = replace_stalled(dialler, place, present, silence) => dialled,
        dialled = leave_detour(dialler, place, present) => dialled,
    }
}

async fn replace_stalled(
    dialler: &Dialler,
    place: &ServerPlace,
    present: &Dialled,
    silence: &Silence,
) -> Dialled {
    let mut client = present.client.clone();
    loop {
        silence.until_too_long().await;
        let another = async {
            loop {
                sleep(PROBE_TIMEOUT).await;
                if let Ok(dialled) = dialler.dial(&place.address, Some(place.tls_key)).await {
                    return dialled;
                }
            }
        };
        tokio::select! {
            biased;
            // A leader that is only busy answers this call, and new connections would add to its work.
            _ = client.servers(ServersRequest {}) => sleep(PROBE_TIMEOUT).await,
            dialled = another => if silence.is_too_long() {
                return dialled;
            },
        }
    }
}

async fn leave_detour(dialler: &Dialler, place: &ServerPlace, present: &Dialled) -> Dialled {
    let mut raised = None;
    loop {
        sleep(DIRECT_RETRY_INTERVAL).await;
        let Some(detour) = present.detour() else { return core::future::pending().await };
        match (dialler.dial_directly(&place.address, place.tls_key).await, detour) {
            (Ok(dialled), _) => return dialled,
            (Err(error), Detour::Server(relay)) if raised.is_none() => {
                let (leader, relay) = (&place.address, relay.address);
                let detail =
                    format!("cannot reach the leader at {leader} ({error}), so {relay} relays its messages");
                tracing::warn!("this worker {detail}");
                raised = Some(dialler.troubles.raise(Condition::WorkerRelayed, None, detail));
            }
            // The operator has chosen the way through a proxy.
            (Err(_), _) => {}
        }
    }
}
