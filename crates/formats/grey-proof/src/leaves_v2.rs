//! The leaves of a report whose statements have version 2, hashed many at once.

use crate::digest::Digest;
use crate::error::ProofError;
use crate::salts::{LeafSalts, SEAL_BYTES, SEED_BYTES, Salt, seal_exec_key, sealed, seed};
use crate::statement_v2::{AttemptStatement, LEAF_BYTES, seal_leaf};
use grey_sha256::Batch;
use grey_sha256::MAX_LANES;

/// The leaves of a report. The worker that signs and the leader that checks compute them from the same values.
pub struct AttemptLeaves {
    report_salt: [u8; 32],
    /// The number of attempts whose leaves are not hashed yet.
    waiting: usize,
    leaves: Vec<Digest>,
    // The messages of the waiting attempts, in the order in which they are hashed.
    seeds: Batch<SEED_BYTES, 1>,
    seals: Batch<SEAL_BYTES, 1>,
    messages: Batch<LEAF_BYTES, 3>,
}

impl AttemptLeaves {
    /// The leaves of a report with this secret salt.
    pub fn new(report_salt: &[u8; 32]) -> AttemptLeaves {
        AttemptLeaves {
            report_salt: *report_salt,
            waiting: 0,
            leaves: Vec::new(),
            seeds: Batch::new(&seed(report_salt, 0)),
            seals: Batch::new(&sealed(&Salt([0; 16]), &Digest::ZERO)),
            messages: Batch::new(&[0; LEAF_BYTES]),
        }
    }

    /// Adds the leaf of the next attempt. `context` is the digest of its [`crate::ExecutionContext`].
    ///
    /// # Errors
    /// When a number or the time is above its limit, because no proof could have it.
    pub fn push(
        &mut self,
        attempt: &AttemptStatement,
        exec_key: &Digest,
        context: &Digest,
    ) -> Result<(), ProofError> {
        attempt.check()?;
        // `hash` completes both messages with the salts.
        if let Some((seal, message)) = self.seals.messages().zip(self.messages.messages()).nth(self.waiting) {
            seal[16..].copy_from_slice(&exec_key.0);
            *message = attempt.leaf_bytes(context);
        }
        self.waiting += 1;
        if self.waiting == MAX_LANES {
            self.hash();
        }
        Ok(())
    }

    /// Like [`AttemptLeaves::push`], for a statement of version 3. `salt` gets the index of the leaf.
    ///
    /// # Errors
    /// As [`AttemptLeaves::push`].
    pub fn push_with_salt(
        &mut self,
        attempt: &AttemptStatement,
        exec_key: &Digest,
        context: &Digest,
        salt: impl FnOnce(u32) -> Salt,
    ) -> Result<(), ProofError> {
        attempt.check()?;
        if self.waiting > 0 {
            self.hash();
        }
        let index = u32::try_from(self.leaves.len()).unwrap_or(u32::MAX);
        let sealed = seal_exec_key(&LeafSalts::of(&self.report_salt, index).exec_key, exec_key);
        let mut bytes = attempt.leaf_bytes(context);
        seal_leaf(&mut bytes, &salt(index), &sealed);
        self.leaves.push(Digest::of(&bytes));
        Ok(())
    }

    /// Adds a leaf of an attempt that has no statement, because nobody knows its task. No proof can have it.
    pub fn push_unknown(&mut self) {
        self.hash();
        let index = self.leaves.len();
        let salts = LeafSalts::of(&self.report_salt, u32::try_from(index).unwrap_or(u32::MAX));
        self.leaves.push(crate::merkle::leaf_hash(&salts.statement.0));
    }

    fn hash(&mut self) {
        let waiting = core::mem::take(&mut self.waiting);
        let index = u32::try_from(self.leaves.len()).unwrap_or(u32::MAX);
        for (lane, message) in (0..).zip(self.seeds.messages()) {
            message[SEED_BYTES - 4..].copy_from_slice(&index.saturating_add(lane).to_le_bytes());
        }
        let salts = self.seeds.digests(waiting).map(|digest| LeafSalts::from_digest(&digest));
        for (seal, salts) in self.seals.messages().zip(&salts) {
            seal[..16].copy_from_slice(&salts.exec_key.0);
        }
        let sealed = self.seals.digests(waiting);
        for ((message, salts), sealed) in self.messages.messages().zip(&salts).zip(sealed) {
            seal_leaf(message, &salts.statement, &Digest(sealed));
        }
        self.leaves.extend(self.messages.digests(waiting).into_iter().take(waiting).map(Digest));
    }

    /// The leaves in order.
    pub fn finish(mut self) -> Vec<Digest> {
        self.hash();
        self.leaves
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{ExecutionContext, ExecutionStatementV2, MAX_INTEGER, seal_exec_key};

    const REPORT_SALT: [u8; 32] = [7; 32];

    fn attempts() -> impl Strategy<Value = Vec<(AttemptStatement, u8)>> {
        let numbers = prop::array::uniform7(prop_oneof![0..3u64, Just(MAX_INTEGER), Just(MAX_INTEGER + 1)]);
        let one = (numbers, any::<u32>(), prop_oneof![0..3u64, Just(1_795_512_600_123)], 0..3u8);
        let one = one.prop_map(|(numbers, attempt_epoch, started_at_ms, content)| {
            let attempt = AttemptStatement {
                job_id: numbers[0],
                task_id: numbers[1],
                attempt_epoch,
                started_at_ms,
                duration_us: numbers[2],
                cpu_time_us: numbers[3],
                peak_memory_bytes: numbers[4],
                assignment_term: numbers[5],
                assignment_index: numbers[6],
                result_hash: Digest::of(&[content]),
            };
            (attempt, content)
        });
        prop::collection::vec(one, 0..40)
    }

    fn context(tenant: u8) -> ExecutionContext {
        ExecutionContext {
            certificate: Digest::of(b"certificate"),
            cluster: Digest::of(b"cluster"),
            executor: "process".to_owned(),
            sandbox_level: "limits".to_owned(),
            tenant: format!("tenant {tenant}"),
            tier: "software".to_owned(),
            usage_source: "cgroup".to_owned(),
            worker_id: Digest::of(b"worker"),
        }
    }

    proptest! {
        #[test]
        fn attempt_leaves_match_leaves_of_single_statements(attempts in attempts()) {
            let mut leaves = AttemptLeaves::new(&REPORT_SALT);
            let mut alone = Vec::new();
            for (attempt, content) in attempts {
                let salts = LeafSalts::of(&REPORT_SALT, u32::try_from(alone.len()).unwrap());
                let (exec_key, context) = (Digest::of(&[content, 1]), context(content));
                let sealed_exec_key = seal_exec_key(&salts.exec_key, &exec_key);
                let pushed = leaves.push(&attempt, &exec_key, &context.digest().unwrap());
                match (ExecutionStatementV2 { attempt, sealed_exec_key, context }).leaf(&salts.statement) {
                    Ok(leaf) => alone.push(leaf),
                    Err(error) => prop_assert_eq!(pushed, Err(error)),
                }
            }
            prop_assert_eq!(leaves.finish(), alone);
        }
    }

    #[test]
    fn equal_attempts_have_different_leaves() {
        let attempt = AttemptStatement {
            job_id: 1,
            task_id: 2,
            attempt_epoch: 1,
            started_at_ms: 3,
            duration_us: 4,
            cpu_time_us: 5,
            peak_memory_bytes: 6,
            assignment_term: 7,
            assignment_index: 8,
            result_hash: Digest::of(b"result"),
        };
        let (exec_key, context) = (Digest::of(b"exec"), context(1).digest().unwrap());
        let mut leaves = AttemptLeaves::new(&REPORT_SALT);
        for _ in 0..20 {
            leaves.push(&attempt, &exec_key, &context).unwrap();
        }
        leaves.push_unknown();
        let mut leaves = leaves.finish();
        assert_eq!(leaves.len(), 21);
        leaves.sort_unstable();
        leaves.dedup();
        assert_eq!(leaves.len(), 21);
    }
}
