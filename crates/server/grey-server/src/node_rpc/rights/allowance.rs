//! The bytes that a worker may upload to this server. An upload through a server names no attempt, so the attempts of a
//! worker share an account. When one of them leaves, the account forgets as much as that one could have uploaded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_core::{AttemptId, BlobReference, TaskId, TaskSpec};
use grey_directory::MAX_ENTRIES;
use grey_machine::reads::MAX_LIST_BYTES;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

use super::holdings::{HeldAttempt, View};
use super::refusal::Refusal;

/// Room for the names and the index of the largest directory, or for the order of the streams. The output
/// limit counts neither.
pub(super) const LISTING_BYTES: u64 = MAX_ENTRIES * 256;
/// A smaller blob counts as this much, because it takes a block of the disk.
const MIN_BLOB_BYTES: u64 = 4 << 10;
/// The most blobs that an account remembers. A forgotten one counts again if it is sent again.
const MAX_BLOBS: usize = 1 << 14;

/// The size of all blobs of one result or checkpoint.
pub(super) fn max_result_bytes(spec: &TaskSpec) -> u64 {
    let options = &spec.options;
    let has_files = !spec.outputs.is_empty()
        || options.optional_outputs.is_some()
        || options.output_paths.is_some()
        || options.resume.is_some();
    let reads = if options.read_check.is_some() { MAX_LIST_BYTES } else { 0 };
    let changes = options.list_changes.map_or(0, |()| grey_core::limits::FILE_LIST_BYTES);
    spec.output_limit_bytes.saturating_add(reads + changes + if has_files { LISTING_BYTES } else { 0 })
}

/// An attempt since the time of its last checkpoint. Each checkpoint makes room for the next one.
type Period = (AttemptId, Option<(u64, Digest)>);

fn share(spec: &TaskSpec, attempt: &HeldAttempt) -> (Period, u64) {
    // Beside the result: a checkpoint whose upload has failed, and the next one.
    let results = if spec.options.resume.is_some() { 3 } else { 1 };
    let saved = attempt.checkpoint.as_ref().map(|saved| (saved.saved_ms, saved.content.digest));
    ((attempt.id, saved), max_result_bytes(spec).saturating_mul(results))
}

#[derive(Default)]
struct Account {
    /// The entry as of which `shares` is right.
    index: u64,
    shares: BTreeMap<Period, u64>,
    limit_bytes: u64,
    spent_bytes: u64,
    in_flight_bytes: u64,
    /// Blobs that count already, so that a retry is free.
    blobs: BTreeSet<(Digest, u64)>,
}

impl Account {
    fn follow(&mut self, shares: BTreeMap<Period, u64>) {
        let stayed = self.shares.iter().filter(|(period, _)| shares.contains_key(period));
        let stayed_bytes: u64 = stayed.map(|(_, bytes)| bytes).sum();
        self.spent_bytes = self.spent_bytes.saturating_sub(self.limit_bytes - stayed_bytes).min(stayed_bytes);
        if self.spent_bytes == 0 {
            self.blobs.clear();
        }
        self.limit_bytes = shares.values().sum();
        self.shares = shares;
    }

    fn check_room(&self, more_bytes: u64) -> Result<(), Refusal> {
        let left_bytes = self.limit_bytes.saturating_sub(self.spent_bytes + self.in_flight_bytes);
        if more_bytes > left_bytes { Err(Refusal::OverLimit(self.limit_bytes)) } else { Ok(()) }
    }

    fn remember(&mut self, blob: (Digest, u64)) {
        if self.blobs.len() >= MAX_BLOBS {
            self.blobs.clear();
        }
        self.blobs.insert(blob);
    }
}

/// The right to upload to an account.
#[derive(Clone, Default)]
pub(crate) struct Allowance(Arc<Mutex<Account>>);

impl Allowance {
    fn account(&self) -> MutexGuard<'_, Account> {
        self.0.lock()
    }

    /// Counts a blob whose size is known.
    pub(crate) fn spend(&self, blob: BlobReference) -> Result<(), Refusal> {
        let (mut account, bytes) = (self.account(), blob.size_bytes.max(MIN_BLOB_BYTES));
        if !account.blobs.contains(&(blob.digest, blob.size_bytes)) {
            account.check_room(bytes)?;
            account.spent_bytes += bytes;
            account.remember((blob.digest, blob.size_bytes));
        }
        Ok(())
    }

    /// Begins to count a blob as it arrives.
    pub(crate) fn begin(self, digest: Digest) -> Transfer {
        let mut account = self.account();
        let known = account.blobs.range((digest, 0)..=(digest, u64::MAX)).next_back().copied();
        // Only 1 retry at a time is free.
        let paid_bytes = known.and_then(|known| account.blobs.take(&known)).map_or(0, |(_, bytes)| bytes);
        drop(account);
        Transfer { allowance: self, digest, paid_bytes, reserved_bytes: 0 }
    }
}

/// An upload that has begun. It counts no more if it is dropped unfinished, because nothing is stored then.
pub(crate) struct Transfer {
    allowance: Allowance,
    pub(crate) digest: Digest,
    paid_bytes: u64,
    reserved_bytes: u64,
}

impl Transfer {
    pub(crate) fn grow_to(&mut self, size_bytes: u64) -> Result<(), Refusal> {
        let more_bytes = size_bytes.max(MIN_BLOB_BYTES).saturating_sub(self.paid_bytes + self.reserved_bytes);
        let mut account = self.allowance.account();
        account.check_room(more_bytes)?;
        account.in_flight_bytes += more_bytes;
        self.reserved_bytes += more_bytes;
        Ok(())
    }

    pub(crate) fn finish(mut self) {
        let (mut account, bytes) = (self.allowance.account(), core::mem::take(&mut self.reserved_bytes));
        account.in_flight_bytes -= bytes;
        account.spent_bytes += bytes;
        self.paid_bytes += bytes;
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let mut account = self.allowance.account();
        account.in_flight_bytes -= self.reserved_bytes;
        if self.paid_bytes > 0 {
            account.remember((self.digest, self.paid_bytes));
        }
    }
}

#[derive(Default)]
struct Accounts {
    /// By worker, and by task for uploads to the bucket.
    all: BTreeMap<(Digest, Option<TaskId>), Allowance>,
    /// Their number after the last removal of those without attempts.
    kept: usize,
}

#[derive(Default)]
pub(super) struct Allowances(Mutex<Accounts>);

impl Allowances {
    pub(super) fn of(&self, view: &View, worker: Digest, task: Option<TaskId>) -> Result<Allowance, Refusal> {
        let holds = |worker: Digest, task: Option<TaskId>| match task {
            Some(task) => view.find(worker, task).is_some(),
            None => !view.groups(worker).is_empty(),
        };
        if !holds(worker, task) {
            return Err(task.map_or(Refusal::HoldsNothing, Refusal::NotHeld));
        }
        let mut accounts = self.0.lock();
        if accounts.all.len() > 2 * accounts.kept {
            accounts
                .all
                .retain(|(worker, task), kept| holds(*worker, *task) || kept.account().index > view.index);
            accounts.kept = accounts.all.len();
        }
        let allowance = accounts.all.entry((worker, task)).or_default().clone();
        let mut account = allowance.account();
        if account.index < view.index {
            account.index = view.index;
            let groups = view.groups(worker).iter();
            account.follow(match task {
                Some(task) => {
                    view.find(worker, task).map(|(spec, held)| share(spec, held)).into_iter().collect()
                }
                None => groups
                    .flat_map(|group| group.attempts.iter().map(|held| share(&group.spec, held)))
                    .collect(),
            });
        }
        drop(account);
        Ok(allowance)
    }
}

#[cfg(test)]
mod tests {
    use grey_core::Epoch;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Lets the worker hold these tasks, each with its limit in MiB.
    fn hold(allowance: &Allowance, tasks: &[(u64, u64)]) {
        let share = |(task, mib): &(u64, u64)| {
            ((AttemptId { task: TaskId(*task), epoch: Epoch(1) }, None), mib * MIB)
        };
        allowance.account().follow(tasks.iter().map(share).collect());
    }

    fn upload(allowance: &Allowance, name: u64, mib: u64) -> bool {
        let mut transfer = allowance.clone().begin(Digest::of(&name.to_le_bytes()));
        transfer.grow_to(mib * MIB).map(|()| transfer.finish()).is_ok()
    }

    #[test]
    fn long_attempt_keeps_its_room_and_gains_none_while_short_ones_come_and_go() {
        let allowance = Allowance::default();
        for short in 2..100 {
            hold(&allowance, &[(1, 10), (short, 1)]);
            assert!(short % 2 == 0 || upload(&allowance, short, 1));
        }
        hold(&allowance, &[(1, 10)]);
        assert!(!upload(&allowance, 1, 11) && upload(&allowance, 1, 10) && !upload(&allowance, 0, 0));
    }

    #[test]
    fn retries_and_broken_uploads_are_free_and_concurrent_ones_are_not() {
        let allowance = Allowance::default();
        hold(&allowance, &[(1, 10)]);
        let mut broken = allowance.clone().begin(Digest::ZERO);
        broken.grow_to(6 * MIB).unwrap();
        assert!(!upload(&allowance, 1, 6));
        drop(broken);
        assert!(upload(&allowance, 1, 6) && upload(&allowance, 1, 6) && !upload(&allowance, 2, 6));
        let _retry = allowance.clone().begin(Digest::of(&1_u64.to_le_bytes()));
        assert!(!upload(&allowance, 1, 6));
    }
}
