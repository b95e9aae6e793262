//! Transfer of leadership to another server.

use std::time::{Duration, Instant};

use grey_api::{ErrorCode, Problem};
use grey_replica::{NoSuccessor, ReplicaError};

use crate::node::{LiveState, Node};
use crate::problems::not_leading;
use crate::threads::refusal_recorder::record_last_refusals;

/// Time limit for the whole transfer.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a server to win its election before it is asked again. It is longer than an election.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// Time for a successor to catch up, or to be in touch again. Under load every follower lacks the last
/// entries for a moment, and at each election timeout the engine forgets which followers have answered.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Retry interval within `CATCH_UP_TIMEOUT`.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time for which a transfer delays the end of a server.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks another server to lead, and gives it a moment to catch up.
async fn ask(live: &LiveState, to: Option<u64>) -> Result<u64, ReplicaError> {
    let begun = Instant::now();
    loop {
        match live.control.transfer_leadership(to).await {
            Err(ReplicaError::NoSuccessor(reason))
                if !matches!(reason, NoSuccessor::DoesNotVote(_)) && begun.elapsed() < CATCH_UP_TIMEOUT =>
            {
                tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
            }
            answer => return answer,
        }
    }
}

/// Transfers leadership and returns the new leader.
pub async fn transfer(node: &Node, to: Option<u64>) -> Result<u64, Problem> {
    record_last_refusals(&node.monitoring.refusals, &node.live.control).await;
    let (begun, mut role) = (Instant::now(), node.live.role.clone());
    while begun.elapsed() < ELECTION_TIMEOUT {
        let asked = match ask(&node.live, to).await {
            Ok(asked) if asked == node.live.server => return Ok(asked),
            // This server has lost leadership, perhaps by its own earlier request. The wait below finds the new leader.
            Err(ReplicaError::NotLeader { .. }) => None,
            asked => Some(asked.map_err(|error| not_leading(&error))?),
        };
        let within = ELECTION_WAIT.min(ELECTION_TIMEOUT.saturating_sub(begun.elapsed()));
        let another = role.wait_for(|role| !role.leads && ![0, node.live.server].contains(&role.leader));
        if let Ok(Ok(role)) = tokio::time::timeout(within, another).await {
            return Ok(role.leader);
        }
        tracing::info!(?asked, "the server that was asked to lead does not");
    }
    let waited_s = ELECTION_TIMEOUT.as_secs();
    Err(Problem::new(ErrorCode::Conflict, format!("no other server led within {waited_s} s"))
        .hint("`grey node list` shows which server leads and which nodes can be reached"))
}

/// Transfers leadership to a server that is fit and in step. Returns the new leader, if any.
pub async fn transfer_to_ready(node: &Node) -> Option<u64> {
    transfer_to_one_of(node, node.monitoring.health.fit_servers().await).await
}

/// Transfers leadership to the first of these servers that can lead, and returns the new leader.
pub(super) async fn transfer_to_one_of(node: &Node, servers: Vec<u64>) -> Option<u64> {
    for number in servers {
        match transfer(node, Some(number)).await {
            Ok(leader) => return Some(leader),
            Err(problem) => {
                tracing::info!(server = number, reason = problem.detail, "a ready server cannot lead")
            }
        }
    }
    None
}

/// Transfers leadership before the server ends, so that clients do not wait for an election.
pub async fn hand_over(node: &Node) {
    if !node.live.leads() || node.live.membership().servers().all(|place| place.number == node.live.server) {
        return;
    }
    let handed = async {
        // A server that does not answer would delay `transfer_to_ready`, so only an unfit one is worth it.
        let is_one_unfit = node
            .monitoring
            .health
            .others()
            .values()
            .any(|peer| peer.troubles.iter().any(|one| one.condition.makes_unfit()));
        (is_one_unfit && transfer_to_ready(node).await.is_some()) || transfer(node, None).await.is_ok()
    };
    if tokio::time::timeout(HAND_OVER_TIMEOUT, handed).await != Ok(true) {
        tracing::info!("no other server took over leadership before this one stopped");
    }
}
