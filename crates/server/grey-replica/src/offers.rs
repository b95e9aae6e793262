//! The offers that a worker waits for before it uses parts of the protocol. Workers after 0.5.0 ignore those that every
//! server of 0.5.0 makes.

use grey_core::{Abilities, Ability, WorkerMessage};

/// The offers that a worker with these abilities understands.
pub(crate) fn offers_for(abilities: &Abilities) -> Vec<WorkerMessage> {
    let all = [
        (Ability::SignVersion2, WorkerMessage::SignVersion2),
        (Ability::Tolerance, WorkerMessage::OfferTolerances),
        (Ability::Samples, WorkerMessage::OfferSamples),
        (Ability::Return, WorkerMessage::OfferReturns),
        (Ability::Notes, WorkerMessage::OfferNotes),
        (Ability::GpuSamples, WorkerMessage::OfferGpuSamples),
    ];
    all.into_iter().filter(|(ability, _)| abilities.has(*ability)).map(|(_, offer)| offer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_gets_each_offer_that_it_understands() {
        let all =
            [Ability::SignVersion2, Ability::Tolerance, Ability::Samples, Ability::Return, Ability::Notes];
        assert_eq!(offers_for(&Abilities::default().with(all)).len(), 5);
        assert_eq!(offers_for(&Abilities::default().with([Ability::Notes])), [WorkerMessage::OfferNotes]);
    }
}
