//! Threads that read history. The size of records is unknown before they are read, so requests take turns instead of
//! paying for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use grey_api::{ErrorCode, Problem};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::accounts::{carried, current_sender};
use crate::spawn::spawn_blocking;

/// The threads that read for one sender at once.
const MAX_READS: usize = 4;

/// The turns of the senders that read or wait.
static TURNS: Mutex<BTreeMap<u128, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

tokio::task_local! {
    /// A read within another one would wait for ever if it needed a second turn.
    static HAS_TURN: ();
}

fn turns_of(sender: u128) -> Arc<Semaphore> {
    let mut turns = TURNS.lock();
    turns.retain(|_, turns| Arc::strong_count(turns) > 1);
    turns.entry(sender).or_insert_with(|| Arc::new(Semaphore::new(MAX_READS))).clone()
}

/// Does work on a thread that may block, in a turn of the current request's sender. The thread keeps the turn, also if
/// the client leaves meanwhile.
pub async fn read_history<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let turn = match current_sender().filter(|_| HAS_TURN.try_with(|()| ()).is_err()) {
        Some(sender) => turns_of(sender).acquire_owned().await.ok(),
        None => None,
    };
    let done = spawn_blocking(carried(move || {
        let _turn = turn;
        HAS_TURN.sync_scope((), work)
    }));
    done.await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use grey_request::memory::Budget;
    use tokio::runtime::Handle;
    use tokio::time::timeout;

    use super::super::accounts::within;
    use super::*;

    #[tokio::test]
    async fn history_read_waits_only_for_other_requests_of_its_sender() {
        let (busy, other) = (1 << 40, 1 << 41);
        let nested = || Handle::current().block_on(read_history(|| ())).unwrap();
        let read = |sender, ms| {
            timeout(Duration::from_millis(ms), within(Budget::new(0).open(sender), read_history(nested)))
        };
        let mut held: Vec<_> = (0..MAX_READS).map(|_| turns_of(busy).try_acquire_owned().unwrap()).collect();
        assert!(read(busy, 20).await.is_err());
        read(other, 30_000).await.unwrap().unwrap();
        held.truncate(MAX_READS - 1);
        read(busy, 30_000).await.unwrap().unwrap();
    }
}
