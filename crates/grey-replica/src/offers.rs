//! Parts of the protocol that a worker may use only once the feature level allows them.

use grey_core::{
    SAMPLES_TAG, SIGNS_V2_TAG, STATEMENT_V2_LEVEL, TOLERANCE_LEVEL, TOLERANCE_TAG, USAGE_LEVEL, WorkerMessage,
};
use grey_proof::Digest;

use crate::server::Server;

/// A message that permits a part of the protocol for the rest of a session.
pub(crate) struct Offer {
    /// The tag with which a worker announces that it understands the message.
    tag: u16,
    level: u16,
    message: WorkerMessage,
}

impl Offer {
    /// The offers for a worker that has announced these tags.
    pub(crate) fn for_tags(tags: &[u16]) -> Vec<Offer> {
        let all = [
            Offer { tag: SIGNS_V2_TAG, level: STATEMENT_V2_LEVEL, message: WorkerMessage::SignVersion2 },
            Offer { tag: TOLERANCE_TAG, level: TOLERANCE_LEVEL, message: WorkerMessage::OfferTolerances },
            Offer { tag: SAMPLES_TAG, level: USAGE_LEVEL, message: WorkerMessage::OfferSamples },
        ];
        all.into_iter().filter(|offer| tags.contains(&offer.tag)).collect()
    }
}

impl Server {
    /// Sends a worker the offers that the feature level allows.
    pub(crate) fn make_offers(&mut self, node: Digest) {
        let in_force = self.replica.state().feature_level();
        let Some(known) = self.sessions.get_mut(&node) else { return };
        let due: Vec<Offer> = known.offers.extract_if(.., |offer| offer.level <= in_force).collect();
        let session = known.session;
        due.into_iter().for_each(|offer| self.send_in(node, session, offer.message));
    }

    /// Sends offers to the workers that registered before the feature level allowed them.
    pub(crate) fn make_late_offers(&mut self) {
        let waiting =
            self.sessions.iter().filter(|(_, known)| !known.offers.is_empty() && known.worker.is_some());
        let nodes: Vec<Digest> = waiting.map(|(node, _)| *node).collect();
        nodes.into_iter().for_each(|node| self.make_offers(node));
    }
}
