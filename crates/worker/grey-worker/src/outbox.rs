//! The thread that makes a worker's results durable. Meanwhile, the worker runs and reports other tasks.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use grey_disk::{Journal, StoreError};
use grey_node::attempts::messages::WorkerMessage;
use grey_node::attempts::room_wait::{ROOM_RETRY_INTERVAL, waits_for_room};
use grey_node::error::NodeError;
use grey_node::spawn::spawn;

/// The longest time for which the file keeps the output of results that the cluster has accepted.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(60);

/// Records by key. `None` removes a record.
type Changes = Vec<(u64, Option<Vec<u8>>)>;

/// The outbox's thread.
pub(crate) struct Outbox {
    changes: Sender<Changes>,
    thread: JoinHandle<Result<(), NodeError>>,
}

impl Outbox {
    /// Starts the thread. It answers each change with [`WorkerMessage::Persisted`], and ends the worker after a
    /// failure.
    pub(crate) fn start(journal: Journal, worker: Sender<WorkerMessage>) -> Result<Outbox, NodeError> {
        let (changes, asked) = channel();
        let thread = spawn("outbox", move || write(journal, &asked, &worker, COMPACTION_INTERVAL))?;
        Ok(Outbox { changes, thread })
    }

    /// Makes a change durable, after the earlier ones. The agent requests one at a time, which bounds the queue.
    pub(crate) fn change(&self, changes: Changes) {
        // The thread ends early only after a failure, and ends the worker too.
        drop(self.changes.send(changes));
    }

    /// Waits until everything is written. Returns the thread's failure, if there was one.
    pub(crate) fn end(self) -> Result<(), NodeError> {
        drop(self.changes);
        self.thread.join().unwrap_or(Err(NodeError::ThreadEnded("outbox")))
    }
}

fn write(
    mut journal: Journal,
    asked: &Receiver<Changes>,
    worker: &Sender<WorkerMessage>,
    compaction_interval: Duration,
) -> Result<(), NodeError> {
    let mut compacted = Instant::now();
    loop {
        if compacted.elapsed() >= compaction_interval {
            compacted = Instant::now();
            journal.compact().inspect_err(|_| drop(worker.send(WorkerMessage::End)))?;
        }
        let changes = match asked.recv_timeout(compaction_interval.saturating_sub(compacted.elapsed())) {
            Ok(changes) => changes,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        };
        let mut durable = match journal.change(changes) {
            Err(error @ StoreError::Full { .. }) => {
                waits_for_room(&error);
                Ok(false)
            }
            changed => changed.map(|()| true),
        };
        // The worker continues meanwhile; only results wait.
        while let Ok(false) = durable {
            if let Err(RecvTimeoutError::Disconnected) = asked.recv_timeout(ROOM_RETRY_INTERVAL) {
                return Ok(());
            }
            durable = journal.try_again();
        }
        let told = if durable.is_ok() { WorkerMessage::Persisted } else { WorkerMessage::End };
        // A worker that has ended needs no answer.
        drop(worker.send(told));
        durable?;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grey_disk::DirectoryDisk;

    use super::*;

    #[test]
    fn idle_outbox_drops_the_output_of_accepted_results() {
        const OUTPUT: &[u8] = b"a password in a log";
        let directory = tempfile::tempdir().unwrap();
        let mut journal = Journal::open(Arc::new(DirectoryDisk::open(directory.path()).unwrap())).unwrap();
        journal.change(vec![(1, Some(OUTPUT.to_vec()))]).unwrap();
        journal.change(vec![(1, None)]).unwrap();
        let has_output = || {
            let bytes = std::fs::read(directory.path().join("outbox.journal")).unwrap();
            bytes.windows(OUTPUT.len()).any(|window| window == OUTPUT)
        };
        assert!(has_output());
        let ((changes, asked), (worker, _told)) = (channel(), channel());
        let interval = Duration::from_millis(20);
        let thread = std::thread::spawn(move || write(journal, &asked, &worker, interval));
        let begun = Instant::now();
        while has_output() {
            assert!(begun.elapsed() < Duration::from_secs(60), "the output stays");
            std::thread::sleep(interval);
        }
        drop(changes);
        thread.join().unwrap().unwrap();
    }
}
