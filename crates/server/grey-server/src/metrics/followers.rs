//! The leader's metrics about the replication to each server. There are few servers, so each has a label.

use std::sync::atomic::AtomicU64;

use grey_api::ServerStatus;
use grey_node::clock::{offsets_ms, wall_ms};
use grey_node::metrics::exposition::{Exposition, Labels, label};
use grey_replica::{FollowerState, Replica};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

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
            servers: servers(replica, &Default::default(), &Default::default()),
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
            "1 for a server's current replication state, 0 for the other states",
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
        let (offsets_ms, offsets) = (offsets_ms(), Family::<Labels, Gauge<f64, AtomicU64>>::default());
        for server in &self.servers {
            // A single server measures nothing, and its clock is the cluster's time.
            if let Some(offset_ms) =
                offsets_ms.get(&server.server).or((self.servers.len() == 1).then_some(&0))
            {
                offsets.get_or_create(&label("server", &*server.name)).set(*offset_ms as f64 / 1_000.0);
            }
        }
        let help = "Time by which a server's clock is ahead of the cluster's; negative if it is behind";
        exposition.times("server_clock_offset", help, offsets);
        exposition.gauge(
            "losses_tolerated",
            "Servers that can still be lost before the cluster stops",
            self.losses_tolerated,
        );
    }
}
