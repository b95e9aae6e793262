//! Removes the objects that nothing needs. Only the leader does this, after a scan has marked the blobs in use.

use std::time::{Duration, Instant, SystemTime};

use futures_util::TryStreamExt;
use grey_blob::Swept;
use grey_core::TaskId;
use grey_proof::Digest;

use super::layout::{COPIES, PARTS};
use super::{ADDRESS_LIFETIME, BlobCopy, Bucket, BucketError, PROMISE, SUBMISSION_GRACE, Sender};

/// Copies of ended tasks that stay of a blob in use. Tasks can write the same output for ever. Their workers may have
/// spoiled them, so the others go only if the servers have a copy, too.
const KEPT_COPIES: usize = 2;
/// A sweep begins no further copy for the servers after it has spent this time on them.
const COPY_TIME: Duration = Duration::from_secs(30);

/// The facts of a scan that decide on removals.
pub trait Garbage {
    /// Notes a blob that the bucket has.
    fn found(&self, _: &Digest) {}

    /// Whether a job, a schedule or a kept record names a blob.
    fn is_named(&self, digest: &Digest) -> bool;
    /// Whether a task's job had not ended at the begin of the scan, so that its report may still come.
    fn is_live(&self, task: TaskId) -> bool;
    /// The time before which a client or a server must have written a copy that may go.
    fn written_before(&self, digest: &Digest, sender: Sender) -> SystemTime;
    /// The time since the begin of the scan, if the blob was deleted by then, and no tenant had it.
    fn discarded_for(&self, digest: &Digest) -> Option<Duration>;
    /// Whether this server has led since the begin of the scan. Another leader may have named more blobs.
    fn still_leads(&self) -> impl Future<Output = bool>;
}

/// The time after its last use for which a copy of a discarded blob stays. A client could write its copy again while
/// its URLs are valid.
fn grace(garbage: &impl Garbage, copy: &BlobCopy) -> Option<Duration> {
    let is_of_client = matches!(copy.sender, Sender::Tenant(_) | Sender::Operator);
    let writable = if is_of_client { ADDRESS_LIFETIME } else { Duration::ZERO };
    garbage.discarded_for(&copy.digest).map(|scanned| scanned + SUBMISSION_GRACE + writable)
}

fn is_unused(garbage: &impl Garbage, copy: &BlobCopy, written: SystemTime) -> bool {
    !garbage.is_named(&copy.digest)
        && match copy.sender {
            Sender::Task(task, _) => !garbage.is_live(task),
            Sender::Tenant(_) | Sender::Operator if let Some(grace) = grace(garbage, copy) => {
                written + grace < SystemTime::now()
            }
            _ => written < garbage.written_before(&copy.digest, copy.sender),
        }
}

fn has_ended(garbage: &impl Garbage, copy: &BlobCopy) -> bool {
    matches!(copy.sender, Sender::Task(task, _) if !garbage.is_live(task))
}

fn has_server_copy(copies: &[(SystemTime, BlobCopy)]) -> bool {
    copies.iter().any(|(_, copy)| copy.sender == Sender::Server)
}

/// The copy from which to make that of the servers, if surplus copies wait for it.
fn source_of_server_copy(garbage: &impl Garbage, copies: &[(SystemTime, BlobCopy)]) -> Option<BlobCopy> {
    let (_, oldest) = copies.iter().min()?;
    let ended = copies.iter().filter(|(_, copy)| has_ended(garbage, copy)).count();
    (ended > KEPT_COPIES && garbage.is_named(&oldest.digest) && !has_server_copy(copies)).then_some(*oldest)
}

/// The copies of one blob that may go.
fn unneeded(garbage: &impl Garbage, copies: &mut [(SystemTime, BlobCopy)]) -> Vec<BlobCopy> {
    copies.sort_unstable_by(|left, right| right.cmp(left));
    let (mut ended, is_safe) = (0, has_server_copy(copies));
    let goes = |(written, copy): &&(SystemTime, BlobCopy)| {
        let has_ended = has_ended(garbage, copy);
        ended += usize::from(has_ended);
        (is_safe && has_ended && ended > KEPT_COPIES) || is_unused(garbage, copy, *written)
    };
    copies.iter().filter(goes).map(|(_, copy)| *copy).collect()
}

impl Bucket {
    fn is_promised(&self, garbage: &impl Garbage, copy: &BlobCopy) -> bool {
        // A server's copy may be the output of a new attempt, or a file of a list that the leader is writing.
        let grace = grace(garbage, copy).filter(|_| copy.sender != Sender::Server);
        let (promises, time) = (self.promises(), grace.unwrap_or(PROMISE));
        promises.dropped_at.is_some_and(|at| at.elapsed() < ADDRESS_LIFETIME)
            || promises.blobs.get(&copy.digest).is_some_and(|(at, _)| at.elapsed() < time)
    }

    /// Adds the servers' copy to those of a blob that needs it. A failure must not end the sweep of a full bucket.
    async fn add_server_copy(
        &self,
        garbage: &impl Garbage,
        copies: &mut Vec<(SystemTime, BlobCopy)>,
        spent: &mut Duration,
    ) {
        while *spent < COPY_TIME
            && let Some(source) = source_of_server_copy(garbage, copies)
        {
            let begun = Instant::now();
            let made = self.make_server_copy(&source).await;
            *spent += begun.elapsed();
            match made {
                Ok(Some(copy)) => copies.push((SystemTime::now(), copy)),
                Ok(None) => copies.retain(|(_, copy)| *copy != source),
                Err(error) => {
                    tracing::warn!(blob = %source.digest, %error, "copying a blob failed; its surplus copies stay");
                    return;
                }
            }
        }
    }

    /// Removes the copies that are not needed, and counts the others.
    pub async fn sweep(&self, garbage: &impl Garbage) -> Result<Swept, BucketError> {
        self.promises().blobs.retain(|_, (at, _)| at.elapsed() < PROMISE);
        let mut marks = self.store.list(Some(&self.root.clone().join(COPIES)));
        let (mut swept, mut copies) = (Swept::default(), Vec::<(SystemTime, BlobCopy)>::new());
        let mut copy_time = Duration::ZERO;
        loop {
            let mark = marks.try_next().await?;
            let next = mark
                .as_ref()
                .and_then(|mark| Some((mark.last_modified.into(), BlobCopy::of_object(&mark.location)?)));
            // The copies of a blob follow one another.
            let digest = copies.first().map(|(_, copy)| copy.digest);
            if let Some(digest) = digest.filter(|digest| next.is_none_or(|(_, copy)| copy.digest != *digest))
            {
                garbage.found(&digest);
                self.add_server_copy(garbage, &mut copies, &mut copy_time).await;
                let (before, mut bytes) = (
                    swept.removed,
                    copies.iter().map(|(_, copy)| copy.size_bytes).fold(0, u64::saturating_add),
                );
                for copy in unneeded(garbage, &mut copies) {
                    let _turn = self.turn(&digest).await;
                    if !self.is_promised(garbage, &copy) && garbage.still_leads().await {
                        self.remove(&copy).await?;
                        swept.removed += 1;
                        swept.removed_bytes = swept.removed_bytes.saturating_add(copy.size_bytes);
                        bytes = bytes.saturating_sub(copy.size_bytes);
                    }
                }
                swept.blobs += u64::from(swept.removed - before < copies.len() as u64);
                swept.bytes = swept.bytes.saturating_add(bytes);
                copies.clear();
            }
            if mark.is_none() {
                return Ok(swept);
            }
            copies.extend(next);
        }
    }

    /// Removes the parts that broken uploads have left before `age`.
    pub(crate) async fn sweep_parts(&self, garbage: &impl Garbage, age: Duration) -> Result<(), BucketError> {
        let mut parts = self.store.list(Some(&self.root.clone().join(PARTS)));
        while let Some(part) = parts.try_next().await? {
            let written = SystemTime::from(part.last_modified);
            let is_left =
                |copy: &BlobCopy| written + age < SystemTime::now() && is_unused(garbage, copy, written);
            let Some(copy) = BlobCopy::of_object(&part.location).filter(is_left) else { continue };
            let _turn = self.turn(&copy.digest).await;
            if !self.is_promised(garbage, &copy)
                && !self.is_whole(&copy).await?
                && garbage.still_leads().await
            {
                self.delete(vec![part.location]).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tasks from 10 on are live, and copies from second 100 on are young.
    struct Scan {
        is_named: bool,
        is_discarded: bool,
    }

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    impl Garbage for Scan {
        fn is_named(&self, _: &Digest) -> bool {
            self.is_named
        }
        fn is_live(&self, task: TaskId) -> bool {
            task.0 >= 10
        }
        fn written_before(&self, _: &Digest, _: Sender) -> SystemTime {
            at(100)
        }
        fn discarded_for(&self, _: &Digest) -> Option<Duration> {
            self.is_discarded.then_some(Duration::ZERO)
        }
        async fn still_leads(&self) -> bool {
            true
        }
    }

    #[test]
    fn discarded_upload_goes_once_its_urls_have_expired_unless_a_job_names_it() {
        let copy = BlobCopy { digest: Digest::ZERO, sender: Sender::Operator, size_bytes: 1 };
        let goes = |is_named, is_discarded, age| {
            is_unused(&Scan { is_named, is_discarded }, &copy, SystemTime::now() - age)
        };
        assert!(goes(false, true, 2 * ADDRESS_LIFETIME) && !goes(false, true, ADDRESS_LIFETIME));
        assert!(!goes(true, true, 2 * ADDRESS_LIFETIME) && !goes(false, false, 2 * ADDRESS_LIFETIME));
    }

    #[test]
    fn copies_of_workers_displace_no_other_copy() {
        let copy = |sender| BlobCopy { digest: Digest::ZERO, sender, size_bytes: 1 };
        let mut copies = Vec::from([1, 2, 3].map(|task| (at(task), copy(Sender::Task(TaskId(task), 0)))));
        let (scan, oldest) = (Scan { is_named: true, is_discarded: false }, copies[0].1);
        assert_eq!(source_of_server_copy(&scan, &copies[..KEPT_COPIES]), None);
        assert_eq!(source_of_server_copy(&Scan { is_named: false, ..scan }, &copies), None);
        assert_eq!(
            (unneeded(&scan, &mut copies), source_of_server_copy(&scan, &copies)),
            (vec![], Some(oldest))
        );
        copies.push((at(4), copy(Sender::Server)));
        assert_eq!(
            (unneeded(&scan, &mut copies), source_of_server_copy(&scan, &copies)),
            (vec![oldest], None)
        );
    }

    #[test]
    fn named_blob_loses_only_surplus_copies_and_another_one_all_but_young_and_unreported_ones() {
        let task = |number| Sender::Task(TaskId(number), 0);
        let copies = [
            (1, task(1)),
            (2, task(2)),
            (3, task(3)),
            (4, task(10)),
            (5, Sender::Server),
            (100, Sender::Operator),
        ];
        let copies = copies
            .map(|(second, sender)| (at(second), BlobCopy { digest: Digest::ZERO, sender, size_bytes: 1 }));
        let gone = |is_named| {
            unneeded(&Scan { is_named, is_discarded: false }, &mut copies.clone())
                .iter()
                .map(|copy| copy.sender)
                .collect::<Vec<_>>()
        };
        assert_eq!(gone(true), [task(1)]);
        assert_eq!(gone(false), [Sender::Server, task(3), task(2), task(1)]);
    }
}
