//! Parts of the protocol that a worker may use only once the feature level allows them.

use grey_core::{
    Abilities, Ability, NOTES_LEVEL, STATEMENT_V2_LEVEL, TOLERANCE_LEVEL, USAGE_LEVEL, WorkerMessage,
};
use grey_proof::Digest;

use crate::server::Server;

/// A message that permits a part of the protocol for the rest of a session.
pub(crate) struct Offer {
    /// The ability of workers that understand the message.
    ability: Ability,
    level: u16,
    message: WorkerMessage,
}

impl Offer {
    /// The offers for a worker with these abilities.
    pub(crate) fn for_abilities(abilities: &Abilities) -> Vec<Offer> {
        let all = [
            Offer {
                ability: Ability::SignVersion2,
                level: STATEMENT_V2_LEVEL,
                message: WorkerMessage::SignVersion2,
            },
            Offer {
                ability: Ability::Tolerance,
                level: TOLERANCE_LEVEL,
                message: WorkerMessage::OfferTolerances,
            },
            Offer { ability: Ability::Samples, level: USAGE_LEVEL, message: WorkerMessage::OfferSamples },
            Offer {
                ability: Ability::Return,
                level: grey_core::RESILIENCE_LEVEL,
                message: WorkerMessage::OfferReturns,
            },
            Offer { ability: Ability::Notes, level: NOTES_LEVEL, message: WorkerMessage::OfferNotes },
        ];
        all.into_iter().filter(|offer| abilities.has(offer.ability)).collect()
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
