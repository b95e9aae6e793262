//! The attempts of many tasks, from the index alone.

use grey_core::{AttemptPointer, TaskRange};

use super::{ATTEMPTS, AttemptsRecord, BLOCK_BITS, RecordKey, Records, STOPPED_ATTEMPTS, StoreError, decode};

/// Attempts of neighbouring tasks, whose leaves follow one another in a report.
pub struct IndexedRun {
    pub tasks: TaskRange,
    pub pointer: AttemptPointer,
    /// Whether the cluster refused their results, as after a cancel.
    pub was_stopped: bool,
}

impl Records {
    /// Up to `limit` accepted runs of these tasks and as many stopped ones, and whether there may be more.
    pub fn runs(&self, tasks: TaskRange, limit: usize) -> Result<(Vec<IndexedRun>, bool), StoreError> {
        let (mut runs, mut has_more) = (Vec::new(), false);
        for (kind, was_stopped) in [(ATTEMPTS, false), (STOPPED_ATTEMPTS, true)] {
            let from = RecordKey { kind, key: tasks.first.0 >> BLOCK_BITS, subkey: 0 };
            let to = RecordKey { kind, key: (tasks.end().0 >> BLOCK_BITS).saturating_add(1), subkey: 0 };
            let found = self.reader.scan(from, to, limit, false)?;
            has_more |= found.len() >= limit;
            for (_, bytes) in found {
                let record: AttemptsRecord = decode(&bytes)?;
                // A block also has the tasks of other jobs.
                let (first, end) = (record.tasks.first.max(tasks.first), record.tasks.end().min(tasks.end()));
                if let Some((tasks, attempt)) = TaskRange::between(first, end).zip(record.attempt_of(first)) {
                    runs.push(IndexedRun { tasks, pointer: attempt.pointer, was_stopped });
                }
            }
        }
        Ok((runs, has_more))
    }
}
