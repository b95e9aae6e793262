//! The notes of results, which only a cluster at their level can read.

use grey_agent::{Output, StopReason, stopped_before_start, unstarted};
use grey_core::{AttemptResult, FromWorker, Outcome, Usage, WorkerMessage};

use super::fetching::{ATTEMPT, after, fetching};

/// A result as an agent with this offer reports it.
fn reported(offer: WorkerMessage, result: AttemptResult) -> AttemptResult {
    let mut agent = fetching(vec![offer]);
    agent.finished(ATTEMPT, result, Usage::default());
    after(&mut agent, 100);
    agent.persisted();
    let sent = after(&mut agent, 100).into_iter().find_map(|output| match output {
        Output::Send(FromWorker::Report(mut report)) => report.finished.pop(),
        _ => None,
    });
    sent.unwrap().result
}

#[test]
fn agent_reports_notes_only_after_the_offer_and_keeps_the_words() {
    let (expired, _) = stopped_before_start(StopReason::LeaseEnded, 0);
    for (offer, count) in [(WorkerMessage::OfferReturns, None), (WorkerMessage::OfferNotes, Some(1))] {
        let result = reported(offer, expired.clone());
        assert!(result.is_lease_expiry() && result.message == "the worker's lease expired");
        assert_eq!(result.added.notes.map(|notes| notes.len()), count);
    }
}

#[test]
fn agent_reports_an_empty_list_of_notes_only_with_a_message() {
    for (message, notes) in [("", None), ("the worker's lease expired", Some(Vec::new()))] {
        let (result, _) = unstarted(Outcome::Infrastructure, message, 0);
        assert_eq!(reported(WorkerMessage::OfferNotes, result).added.notes, notes);
    }
}
