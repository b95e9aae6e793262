//! The search for a new leader while a worker's connection is open but silent.
//!
//! A server that is paused, or cut off from the network, closes no connection. The timeouts of the connection are
//! longer than the lease, so the worker would stop its tasks although the other servers have elected a leader.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grey_node::membership::ServerPlace;
use grey_node::node_client::Servers;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::server_list::adopt;

/// The silence after which the worker asks the other servers. The leader answers a heartbeat every 500 ms.
const MAX_SILENCE: Duration = Duration::from_millis(750);
/// The pause between 2 requests to one server.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// The time since a server's last message.
pub(crate) struct Silence {
    since: Mutex<Instant>,
}

impl Silence {
    pub(crate) fn new() -> Silence {
        Silence { since: Mutex::new(Instant::now()) }
    }

    /// Notes a message of the server.
    pub(crate) fn end(&self) {
        *self.since.lock() = Instant::now();
    }

    fn too_long_at(&self) -> Instant {
        *self.since.lock() + MAX_SILENCE
    }

    pub(crate) fn is_too_long(&self) -> bool {
        Instant::now() >= self.too_long_at()
    }

    pub(crate) async fn until_too_long(&self) {
        while !self.is_too_long() {
            sleep_until(self.too_long_at()).await;
        }
    }

    /// Returns the number of another server once it leads while `silent` is silent. A leader that is only slow keeps
    /// its workers.
    pub(crate) async fn successor(
        &self,
        servers: &Servers,
        silent: &ServerPlace,
        places: &watch::Sender<Vec<ServerPlace>>,
    ) -> u64 {
        loop {
            self.until_too_long().await;
            let mut changes = places.subscribe();
            let others = servers.places().into_iter().filter(|place| place.number != silent.number);
            let mut searches: FuturesUnordered<_> =
                others.map(|place| self.ask(servers, place, places)).collect();
            // The first end of a search ends all: a server that hangs must not delay those of the next silence.
            tokio::select! {
                biased;
                found = searches.next() => match found.flatten() {
                    Some(number) => return number,
                    None => sleep(ASK_INTERVAL).await,
                },
                _ = changes.changed() => {}
            }
        }
    }

    /// Asks a server until it leads, or until the silence ends.
    async fn ask(
        &self,
        servers: &Servers,
        place: ServerPlace,
        places: &watch::Sender<Vec<ServerPlace>>,
    ) -> Option<u64> {
        while self.is_too_long() {
            if let Ok(answer) = servers.membership(&place).await {
                if answer.leader == place.number && self.is_too_long() {
                    return Some(place.number);
                }
                // The new leader may have joined a moment ago.
                let is_known = |number| places.borrow().iter().any(|known| known.number == number);
                if !is_known(answer.leader) && answer.servers.iter().any(|one| one.number == answer.leader) {
                    adopt(answer, places);
                }
            }
            sleep(ASK_INTERVAL).await;
        }
        None
    }
}
