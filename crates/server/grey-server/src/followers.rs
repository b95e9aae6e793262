//! The replication status of servers, as the leader reports it in the API, the metrics and its log.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{CopyStatus, ReplicationStatus, ServerStatus, losses_in_words};
use grey_core::{NodeStanding, Tier};
use grey_node::clock::wall_ms;
use grey_replica::{Follower, FollowerState, Replica};

/// The name of a server, or its number if the state has no name for it.
fn name_of(replica: &Replica, server: u64) -> String {
    let row = replica.state().node_of_server(server);
    row.map_or_else(|| server.to_string(), |row| row.name.clone())
}

/// The start of a condition that has lasted for `for_ms`, rounded to 1 s so that repeated answers agree.
fn since_ms(now_ms: u64, for_ms: u64) -> u64 {
    now_ms.saturating_sub(for_ms).saturating_add(500) / 1_000 * 1_000
}

/// All servers that replicate the log, by number, as far as this leader has observed them. Empty on other servers.
/// `full` has those with a full disk.
pub fn servers(
    replica: &Replica,
    full: &BTreeSet<u64>,
    copies: &BTreeMap<u64, CopyStatus>,
) -> Vec<ServerStatus> {
    if !replica.leads() {
        return Vec::new();
    }
    let (membership, now_ms) = (replica.membership(), wall_ms());
    let votes = |server: u64| membership.voters.contains(&server);
    let is_spare = |server: u64| {
        let row = replica.state().node_of_server(server);
        row.is_some_and(|row| replica.state().is_spare(&row.node))
    };
    let status = |server: u64, replication: ReplicationStatus| ServerStatus {
        server,
        name: name_of(replica, server),
        refused: replica.state().node_of_server(server).is_some_and(|row| row.tier == Tier::None),
        leaving: replica
            .state()
            .node_of_server(server)
            .is_some_and(|row| row.standing == NodeStanding::Leaving),
        replication,
    };
    let own = replica.id();
    let leads = ReplicationStatus {
        state: "leads".to_owned(),
        since_ms: None,
        behind_entries: 0,
        votes: votes(own),
        spare: is_spare(own),
        disk_full: full.contains(&own),
        files: copies.get(&own).copied(),
    };
    let others = replica.followers().map(|follower: Follower| {
        let replication = ReplicationStatus {
            state: follower.state.name().to_owned(),
            since_ms: Some(since_ms(now_ms, follower.for_ms)),
            behind_entries: follower.behind,
            votes: votes(follower.server),
            spare: is_spare(follower.server),
            disk_full: full.contains(&follower.server),
            files: copies.get(&follower.server).copied(),
        };
        status(follower.server, replication)
    });
    let mut all: Vec<ServerStatus> = others.chain([status(own, leads)]).collect();
    all.sort_unstable_by_key(|found| found.server);
    all
}

/// The number of servers that the files can lose. New files are only sure to be on a majority.
pub fn file_losses_tolerated(replica: &Replica, copies: &BTreeMap<u64, CopyStatus>) -> Option<u64> {
    let is_admitted = |server: u64| {
        replica.state().node_of_server(server).is_some_and(|row| row.standing == NodeStanding::Admitted)
    };
    let complete = copies.iter().filter(|(server, files)| files.complete && is_admitted(**server)).count();
    let tolerated = complete.checked_sub(1)?.min(replica.membership().voters.len() / 2);
    replica.leads().then_some(tolerated as u64)
}

/// Logs that another server's replication status has changed.
pub(crate) fn tell(replica: &Replica, server: u64, state: FollowerState) {
    let name = name_of(replica, server);
    let behind = replica.followers().find(|found| found.server == server).map_or(0, |found| found.behind);
    let losses = replica.losses_tolerated().map(losses_in_words).unwrap_or_default();
    match state {
        FollowerState::Lost => {
            tracing::warn!(server = name, number = server, behind, "a server is lost; {losses}");
        }
        FollowerState::Behind => {
            tracing::warn!(server = name, number = server, behind, "a server is behind; {losses}");
        }
        FollowerState::Snapshot => {
            tracing::info!(
                server = name,
                number = server,
                behind,
                "a server catches up by a snapshot; {losses}"
            );
        }
        FollowerState::InStep => {
            tracing::info!(server = name, number = server, "a server is in step again; {losses}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_time_is_stable_across_queries_and_clock_ticks() {
        let begun_ms = 1_700_000_000_000;
        for late_ms in [0, 40, 12_345] {
            // The clocks may differ by a tick.
            for drift_ms in [0, 50] {
                assert_eq!(since_ms(begun_ms + late_ms + drift_ms, late_ms), begun_ms);
            }
        }
        assert_eq!(since_ms(0, 5), 0);
    }
}
