//! Raises the feature level of a cluster whose servers all run this version.

use std::sync::mpsc::Sender;
use std::time::Instant;

use grey_core::{Command, RaiseFeatureLevel};
use grey_node::error::NodeError;
use tokio::sync::oneshot;

use crate::messages::{Message, ProposalOutcome};

/// Activates each feature level above `in_force`, up to `understood`.
pub async fn raise(control: &Sender<Message>, in_force: u16, understood: u16) -> Result<(), NodeError> {
    for level in in_force.saturating_add(1)..=understood {
        let (reply, answer) = oneshot::channel();
        let command = Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level));
        let gone = || NodeError::ThreadEnded("control");
        control.send(Message::Propose(command, Instant::now(), reply)).map_err(|_| gone())?;
        match answer.await {
            Ok(ProposalOutcome::Applied(Ok(_), _)) => {}
            other => {
                tracing::warn!(level, ?other, "the feature level stays as it is");
                return Ok(());
            }
        }
    }
    Ok(())
}
