//! Audit records: the requesters of changes, refused requests, and the stored records.
//!
//! The control thread proposes a change together with its requester, and applying the entry appends the record. Refused
//! requests never become entries, so each server counts those that it refuses as leader, and records the counts.

mod records;
mod refusals;

use grey_core::{Command, Requester};
use grey_node::clock::wall_ms;
pub(crate) use records::decode_leaf;
pub use records::{AuditRecords, encode_leaf};
pub(crate) use refusals::RefusalTally;

tokio::task_local! {
    static REQUESTER: Requester;
}

/// Runs the handler of a request. Commands that it proposes name the requester.
pub async fn on_behalf_of<F: Future>(requester: Requester, handler: F) -> F::Output {
    REQUESTER.scope(requester, handler).await
}

/// Runs a part of a handler whose request has proved an actor by other means than a token.
pub async fn as_actor<F: Future>(name: &str, part: F) -> F::Output {
    let requester = REQUESTER.try_with(Clone::clone).unwrap_or_else(|_| Requester::cluster(wall_ms()));
    on_behalf_of(Requester { name: name.to_owned(), role: String::new(), tenant: None, ..requester }, part)
        .await
}

/// Runs a part of a handler that another task completes. Its commands name the same requester.
pub fn on_same_behalf<F: Future>(part: F) -> impl Future<Output = F::Output> {
    let requester = REQUESTER.try_with(Clone::clone).ok();
    async {
        match requester {
            Some(requester) => on_behalf_of(requester, part).await,
            None => part.await,
        }
    }
}

/// Adds the requester to a command that leaves an audit record, if a request's handler proposes it.
pub(crate) fn attributed(command: Command) -> Command {
    if !command.is_audited() {
        return command;
    }
    match REQUESTER.try_with(Clone::clone) {
        // The end of a program can come long after its request.
        Ok(requester) if matches!(command, Command::RecordExec(_)) => {
            command.requested_by(Requester { wall_ms: wall_ms(), ..requester })
        }
        Ok(requester) => command.requested_by(requester),
        Err(_) => command,
    }
}

/// Names the cluster as the requester of a command that has none, with the present time.
pub(crate) fn attributed_to_cluster(command: Command) -> Command {
    command.requested_by(Requester::cluster(wall_ms()))
}

#[cfg(test)]
mod tests {
    use grey_core::RevokeToken;
    use grey_proof::Digest;

    use super::*;

    #[tokio::test]
    async fn command_of_another_task_names_the_requester_of_the_handler() {
        let requester = Requester {
            name: "alice".to_owned(),
            role: "operator".to_owned(),
            tenant: None,
            origin: "192.0.2.1".to_owned(),
            request: "r1".to_owned(),
            wall_ms: 1,
        };
        let command = || Command::RevokeToken(RevokeToken { id: Digest::ZERO });
        let handler =
            async || tokio::spawn(on_same_behalf(async move { attributed(command()) })).await.unwrap();
        assert_eq!(handler().await, command(), "without a request");
        assert_eq!(on_behalf_of(requester.clone(), handler()).await, command().requested_by(requester));
    }
}
