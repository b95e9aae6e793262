//! The leader's metrics about the replication to each server. There are few servers, so each has a label.

use grey_api::ServerStatus;
use grey_replica::{FollowerState, Replica};

use super::exposition::{Exposition, label};
use crate::clock::wall_ms;
use crate::followers::servers;

/// The servers at one moment.
#[derive(Debug)]
pub(super) struct FollowersSample {
    servers: Vec<ServerStatus>,
    losses_tolerated: u64,
    now_ms: u64,
}

impl FollowersSample {
    pub(super) fn of(replica: &Replica) -> FollowersSample {
        FollowersSample {
            servers: servers(replica, &std::collections::BTreeSet::new()),
            losses_tolerated: replica.losses_tolerated().unwrap_or(0),
            now_ms: wall_ms(),
        }
    }

    pub(super) fn expose(&self, exposition: &mut Exposition) {
        let states = FollowerState::ALL.map(FollowerState::name);
        let states = self.servers.iter().flat_map(|server| {
            states.into_iter().chain(["leads"]).map(|state| {
                let is_so = server.replication.state == state;
                ([label("server", &*server.name), label("state", state)].concat(), u64::from(is_so))
            })
        });
        exposition.gauges(
            "server_state",
            "1 for how a server keeps up with the log, 0 for every other way",
            states,
        );
        let each = |value: fn(&ServerStatus, u64) -> u64| {
            self.servers
                .iter()
                .map(move |server| (label("server", &*server.name), value(server, self.now_ms)))
        };
        exposition.gauges(
            "server_state_age_seconds",
            "Time that a server has been in its current replication state; 0 for the leader",
            each(|server, now_ms| {
                server.replication.since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms) / 1_000)
            }),
        );
        exposition.gauges(
            "server_behind_entries",
            "Committed entries that a server has not stored yet",
            each(|server, _| server.replication.behind_entries),
        );
        exposition.gauge(
            "losses_tolerated",
            "Servers that can still be lost before the cluster stops",
            self.losses_tolerated,
        );
    }
}
