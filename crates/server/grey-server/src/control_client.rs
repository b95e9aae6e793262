//! Requests to the control thread: proposals, reads of the state at 3 levels of consistency, and waits.

use std::cell::Cell;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use grey_api::{ErrorCode, Problem};
use grey_core::{Answer, Command, JobId, Rejection, State, TaskId};
use grey_health::Level;
use grey_node::spawn::{Erased, unerase};
use grey_replica::{Replica, ReplicaError};
use grey_request::rejected;
use tokio::sync::{oneshot, watch};

use crate::audit::attributed;
use crate::messages::{HistoryGap, Message, ProposalOutcome};
use crate::problems::{gone, not_leading};

/// How long history may lag behind the state before a read gives up.
const HISTORY_WAIT: Duration = Duration::from_secs(30);

tokio::task_local! {
    /// Whether a command of the present request has been applied.
    static HAS_CHANGED: Cell<bool>;
}

/// Runs the handler of a request, so that it can read its own change after this server has stopped leading. Otherwise the
/// client would get `unavailable`, which says that nothing has changed, and repeat the change.
pub async fn reading_own_change<F: Future>(handler: F) -> F::Output {
    HAS_CHANGED.scope(Cell::new(false), handler).await
}

/// A read of the state. With one type for all of them, the code that waits for the answer is compiled once.
type Read = Box<dyn FnOnce(&Replica) -> Erased + Send>;

fn erased<T: Send + 'static>(read: impl FnOnce(&Replica) -> T + Send + 'static) -> Read {
    Box::new(move |replica| Box::new(read(replica)))
}

/// Sends requests to the control thread, and waits for the answers.
#[derive(Clone)]
pub struct ControlClient {
    pub sender: Sender<Message>,
    /// The index up to which history has the records of applied entries.
    pub kept: watch::Receiver<u64>,
    /// Older records that this server lacks.
    pub gap: watch::Receiver<HistoryGap>,
}

impl ControlClient {
    /// Proposes a command, and waits for its answer.
    pub async fn propose(&self, command: Command) -> Result<Answer, Problem> {
        self.propose_at_level(command).await?.0.map_err(|rejection| rejected(&rejection))
    }

    /// Proposes a command. Also returns how full admission control is for its tenant after the command was applied.
    pub(crate) async fn propose_at_level(
        &self,
        command: Command,
    ) -> Result<(Result<Answer, Rejection>, Level), Problem> {
        // A stream of tasks continues long after its first submission, and a key protects each of them.
        let is_change = !matches!(command, Command::Submit(_));
        let (reply, answer) = oneshot::channel();
        self.sender.send(Message::Propose(attributed(command), Instant::now(), reply)).map_err(|_| gone())?;
        match answer.await {
            Ok(ProposalOutcome::Applied(answer, level)) => {
                if is_change && answer.is_ok() {
                    // The server's own tasks propose outside of any request.
                    let _ = HAS_CHANGED.try_with(|has_changed| has_changed.set(true));
                }
                Ok((answer, level))
            }
            Ok(ProposalOutcome::Refused(ReplicaError::Rejected(rejection))) => {
                Ok((Err(rejection), Level::Normal))
            }
            Ok(ProposalOutcome::Refused(error)) => Err(not_leading(&error)),
            Ok(ProposalOutcome::Unknown) | Err(_) => Err(Problem::new(
                ErrorCode::OutcomeUnknown,
                "the node lost track of the request; the change may have taken effect",
            )
            .hint(crate::problems::AFTER_UNKNOWN_OUTCOME)
            .retry_after_ms(500)),
        }
    }

    /// Reads the state after every entry is applied that was committed before.
    pub async fn read_linearizable<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        self.read_erased(erased(read)).await.map(unerase)
    }

    async fn read_erased(&self, read: Read) -> Result<Erased, Problem> {
        let (reply, answer) = oneshot::channel();
        let read = Box::new(move |replica: Result<&Replica, ReplicaError>| {
            drop(reply.send(match replica {
                Ok(replica) => Ok(read(replica)),
                Err(error) => Err((error, read)),
            }));
        });
        self.sender.send(Message::ReadLinearizable(read)).map_err(|_| gone())?;
        match answer.await {
            Ok(Ok(answer)) => Ok(answer),
            // The change was committed after the request began, so the state with it has every earlier entry.
            Ok(Err((_, read))) if HAS_CHANGED.try_with(Cell::get).unwrap_or(false) => {
                self.read_local_erased(read).await
            }
            Ok(Err((error, _))) => Err(not_leading(&error)),
            Err(_) => Err(gone()),
        }
    }

    /// Reads the state as [`ControlClient::read_linearizable`] does, then waits until history has every record that had left the
    /// state by then.
    pub async fn read_with_history<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let (answer, index) = self
            .read_linearizable(move |replica| (read(replica.state()), replica.state().applied_index()))
            .await?;
        self.wait_for_history(index).await.map(|()| answer)
    }

    /// Waits until history has every record that had left the state at this index.
    pub async fn wait_for_history(&self, index: u64) -> Result<(), Problem> {
        let mut kept = self.kept.clone();
        let caught_up = kept.wait_for(|kept| *kept >= index);
        match tokio::time::timeout(HISTORY_WAIT, caught_up).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(gone()),
            Err(_) => Err(Problem::new(ErrorCode::Overloaded, "history lags behind").retry_after_ms(1_000)),
        }
    }

    /// Finds something in the state. If it is not there, returns `None` when history is complete, so that the caller can
    /// search it.
    pub async fn find_live<T: Send + 'static>(
        &self,
        find: impl FnOnce(&State) -> Option<T> + Send + 'static,
    ) -> Result<Option<T>, Problem> {
        let found = self.read_with_history(find).await?;
        if found.is_none() {
            self.wait_for_missing_history().await?;
        }
        Ok(found)
    }

    /// Waits until this server has received the history that it lacks since it installed a snapshot.
    pub async fn wait_for_missing_history(&self) -> Result<(), Problem> {
        let mut gap = self.gap.clone();
        match tokio::time::timeout(HISTORY_WAIT, gap.wait_for(|gap| !gap.delays_reads)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(gone()),
            Err(_) => Err(Problem::new(
                ErrorCode::Unavailable,
                "this server is still receiving records of finished jobs from the other servers",
            )
            .hint("try again in a moment")
            .retry_after_ms(5_000)),
        }
    }

    /// Reads the state of this server, which may lag behind the leader's.
    pub async fn read_local<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        self.read_local_erased(erased(read)).await.map(unerase)
    }

    async fn read_local_erased(&self, read: Read) -> Result<Erased, Problem> {
        let (reply, answer) = oneshot::channel();
        // A requester that has disconnected needs no answer.
        let read = Box::new(move |replica: &Replica| drop(reply.send(read(replica))));
        self.sender.send(Message::ReadLocal(read)).map_err(|_| gone())?;
        answer.await.map_err(|_| gone())
    }

    /// Asks a given server, or any, to become leader, and returns its number. The transfer may still fail.
    pub(crate) async fn transfer_leadership(&self, to: Option<u64>) -> Result<u64, ReplicaError> {
        let (reply, answer) = oneshot::channel();
        // A stopping node does not lead.
        let gone = || ReplicaError::NotLeader { leader: 0 };
        self.sender.send(Message::TransferLeadership(to, reply)).map_err(|_| gone())?;
        answer.await.map_err(|_| gone())?
    }

    /// Waits until a job, or one task of it, has ended.
    pub async fn wait_ended(&self, job: JobId, task: Option<TaskId>, longest: Duration) {
        let (reply, ended) = oneshot::channel();
        if self.sender.send(Message::WaitForEnd(job, task, reply)).is_ok() {
            // The caller checks whether it has ended or the wait has timed out.
            drop(tokio::time::timeout(longest, ended).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    fn client(gap: &watch::Sender<HistoryGap>) -> ControlClient {
        let ((sender, _), (_, kept)) = (channel(), watch::channel(0));
        ControlClient { sender, kept, gap: gap.subscribe() }
    }

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
    }

    #[test]
    fn read_waits_until_missing_history_has_arrived() {
        let gap = watch::Sender::new(HistoryGap::up_to(9));
        let client = client(&gap);
        runtime().block_on(async {
            let mut read = core::pin::pin!(client.wait_for_missing_history());
            assert!(futures_util::poll!(read.as_mut()).is_pending());
            gap.send_replace(HistoryGap::default());
            read.await.unwrap();
        });
    }

    #[test]
    fn read_does_not_wait_for_history_of_unreachable_servers() {
        let gap = watch::Sender::new(HistoryGap { index: 9, delays_reads: false });
        let client = client(&gap);
        runtime().block_on(client.wait_for_missing_history()).unwrap();
    }
}
