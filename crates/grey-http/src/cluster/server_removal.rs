//! Delays the removal of a server until the others have its blobs.
//!
//! A blob that was stored among the present servers is on a majority of them, so one removal leaves a copy. An older blob
//! may be on a single one. A scan that began among the present servers has fetched all older blobs.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use grey_api::{ErrorCode, Problem};
use grey_node::membership::ServerPlace;
use grey_server::node::Node;

/// The longest wait of one request, and the interval of its checks.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A server that does not answer within this time is left out.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_AFTER_MS: u64 = 1_000;

/// Whether a server has finished a scan among `admitted`; `None` if it does not answer.
async fn has_copied(node: &Node, place: &ServerPlace, admitted: &[u64]) -> Option<bool> {
    if place.number == node.server {
        return Some(node.blobs.copied_among() == admitted);
    }
    let asked = node.blobs.servers()?.membership(place);
    let reply = tokio::time::timeout(ANSWER_TIMEOUT, asked).await.ok()?.ok()?;
    // An earlier version cannot tell, and its cluster must remain able to change.
    Some(reply.blob_scan.is_none_or(|scan| scan.servers == admitted))
}

/// Waits until a majority of the answering servers that stay has all blobs.
pub(crate) async fn until_others_have_blobs(node: &Node, removed: u64, name: &str) -> Result<(), Problem> {
    let begun = Instant::now();
    loop {
        let membership = node.membership();
        let admitted = membership.admitted_servers();
        let stays = |place: &ServerPlace| place.number != removed && admitted.contains(&place.number);
        let staying: Vec<ServerPlace> = membership.servers().filter(stays).collect();
        let answers = join_all(staying.iter().map(|place| has_copied(node, place, &admitted))).await;
        let count = |answer| answers.iter().filter(|found| **found == Some(answer)).count();
        // The state refuses to remove the last server.
        if staying.is_empty() || count(true) > count(false) {
            return Ok(());
        }
        if begun.elapsed() >= WAIT_TIMEOUT {
            let late = staying.iter().zip(&answers).filter(|(_, answer)| **answer != Some(true));
            let late: Vec<&str> = late.map(|(place, _)| place.address.as_str()).collect();
            let detail = format!(
                "`{name}` may have the only copy of inputs and outputs, which these servers still fetch: {}",
                late.join(", ")
            );
            let hint = "repeat the request; `grey node remove` does that by itself. A server with a full disk cannot finish";
            return Err(Problem::new(ErrorCode::Conflict, detail).hint(hint).retry_after_ms(RETRY_AFTER_MS));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
