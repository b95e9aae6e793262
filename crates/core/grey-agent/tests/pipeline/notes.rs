//! The notes of results.

use grey_agent::{Output, StopReason, stopped_before_start, unstarted};
use grey_core::{AttemptResult, FromWorker, Outcome, Usage};

use super::fetching::{ATTEMPT, after, fetching};

/// A result as an agent reports it.
fn reported(result: AttemptResult) -> AttemptResult {
    let mut agent = fetching();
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
fn agent_reports_notes_and_keeps_the_words() {
    let (expired, _) = stopped_before_start(StopReason::LeaseEnded, 0);
    let result = reported(expired);
    assert!(result.is_lease_expiry() && result.message == "the worker's lease expired");
    assert_eq!(result.added.notes.map(|notes| notes.len()), Some(1));
}

#[test]
fn agent_reports_an_empty_list_of_notes_only_with_a_message() {
    for (message, notes) in [("", None), ("the worker's lease expired", Some(Vec::new()))] {
        let (result, _) = unstarted(Outcome::Infrastructure, message, 0);
        assert_eq!(reported(result).added.notes, notes);
    }
}
