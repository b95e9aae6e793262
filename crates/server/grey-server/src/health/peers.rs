//! The health of the other servers, as they last reported it.

use std::collections::BTreeMap;
use std::time::Duration;

use grey_api::health::Condition;
use grey_node::membership::ServerPlace;
use grey_node::node_client::Servers;
use grey_node::troubles::{Trouble, wire};
use grey_wire::{BlobScan, CheckFiles, HealthRequest};
use parking_lot::{Mutex, MutexGuard};

use super::fitness::Defects;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The last answer of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) troubles: Vec<Trouble>,
    /// Whether it has answered the latest question, and leads or keeps up with a leader.
    pub(super) is_in_step: bool,
    pub(super) recent_defects: Defects,
    /// Whether it has answered the latest question.
    pub(super) answers: bool,
    pub(super) scan: Option<BlobScan>,
}

impl Peer {
    /// Whether it has not finished its first complete pass over the files.
    pub(super) fn awaits_files(&self) -> bool {
        self.scan.as_ref().map_or(!self.answers, |scan| !scan.has_passed)
    }
}

/// Asks the other servers.
pub struct Peers {
    own: u64,
    pub(super) servers: Servers,
    known: Mutex<BTreeMap<u64, Peer>>,
}

/// Replaces `known` with a round of answers. A silent server is no healthier than before.
fn merge(known: &mut BTreeMap<u64, Peer>, answers: Vec<(u64, Option<Peer>)>) {
    let mut before = core::mem::take(known);
    for (number, answer) in answers {
        let silent =
            || Peer { is_in_step: false, answers: false, ..before.remove(&number).unwrap_or_default() };
        known.insert(number, answer.unwrap_or_else(silent));
    }
}

impl Peers {
    pub fn new(own: u64, servers: Servers) -> Peers {
        Peers { own, servers, known: Mutex::default() }
    }

    pub(super) fn known(&self) -> MutexGuard<'_, BTreeMap<u64, Peer>> {
        self.known.lock()
    }

    pub(super) fn others(&self) -> Vec<ServerPlace> {
        self.servers.places().into_iter().filter(|place| place.number != self.own).collect()
    }

    pub(super) async fn ask_all(&self, check: Option<CheckFiles>) {
        let asked = self.others().into_iter().map(|place| async move {
            (place.number, tokio::time::timeout(ANSWER_TIMEOUT, self.ask(&place, check)).await.ok().flatten())
        });
        let answers = futures_util::future::join_all(asked).await;
        merge(&mut self.known(), answers);
    }

    async fn ask(&self, place: &ServerPlace, check: Option<CheckFiles>) -> Option<Peer> {
        let mut client = self.servers.to(place).await.ok()?;
        match client.health(HealthRequest { check }).await.map(tonic::Response::into_inner) {
            Ok(reply) => Some(Peer {
                troubles: wire::decode(&reply.troubles),
                is_in_step: reply.in_step,
                recent_defects: reply
                    .recently_unfit
                    .iter()
                    .filter_map(|name| Condition::named(name))
                    .collect(),
                answers: true,
                scan: reply.blob_scan,
            }),
            Err(_) => {
                self.servers.failed(place.number);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_server_keeps_its_troubles_and_a_removed_one_is_forgotten() {
        let troubles = vec![Trouble::new(Condition::DiskFull, None, "")];
        let full = Peer { troubles, is_in_step: true, ..Peer::default() };
        let mut known = BTreeMap::from([2, 3, 4].map(|number| (number, full.clone())));
        merge(&mut known, vec![(2, None), (3, Some(Peer::default()))]);
        assert_eq!(known, BTreeMap::from([(2, Peer { is_in_step: false, ..full }), (3, Peer::default())]));
    }
}
