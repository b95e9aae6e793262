//! Version 2 of a worker's statement about one attempt.
//!
//! Neighbouring tasks of a report have most members in common. These form the *context*. The leaf of an attempt has a
//! fixed length and names the context by its digest, so that a leaf takes 3 blocks of SHA-256.

use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::canonical::{CanonicalWriter, check_number, check_time, parse_rfc3339, rfc3339};
use crate::digest::Digest;
use crate::error::ProofError;
use crate::salts::Salt;
use crate::statement::StatementJson;

/// The type of the predicate of statements of version 2.
pub const PREDICATE_TYPE_V2: &str = "urn:grey:predicate:execution:v2";

/// Length of a leaf in bytes, with its salt and the prefix of leaves.
pub(crate) const LEAF_BYTES: usize = SEALED_KEY_AT + 3 * 32;
/// The place of the salt in a leaf, after the prefix.
const SALT_AT: usize = 1;
/// The place of the sealed execution key, after the salt and the numbers.
const SEALED_KEY_AT: usize = SALT_AT + 16 + 8 * 8 + 4;

/// The members that the statements of one tenant's tasks on a worker have in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExecutionContext {
    /// Digest of the worker's certificate.
    pub certificate: Digest,
    /// The cluster.
    pub cluster: Digest,
    /// Name of the executor.
    pub executor: String,
    /// The sandbox that the worker enforced.
    pub sandbox_level: String,
    /// The tenant's name.
    pub tenant: String,
    /// The worker's trust tier.
    pub tier: String,
    /// Source of the CPU time and the peak memory.
    pub usage_source: String,
    /// The worker's node: digest of its public key.
    pub worker_id: Digest,
}

impl ExecutionContext {
    /// The digest of the canonical bytes, which leaves name.
    ///
    /// # Errors
    /// None for any content: the canonical form limits only numbers.
    pub fn digest(&self) -> Result<Digest, ProofError> {
        let mut out = Vec::with_capacity(512);
        CanonicalWriter::object(&mut out, |context| {
            context.digest("certificate", &self.certificate);
            context.digest("cluster", &self.cluster);
            context.string("executor", &self.executor);
            context.string("sandbox_level", &self.sandbox_level);
            context.string("tenant", &self.tenant);
            context.string("tier", &self.tier);
            context.string("usage_source", &self.usage_source);
            context.digest("worker_id", &self.worker_id);
            Ok(())
        })?;
        Ok(Digest::of(&out))
    }
}

/// The members of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttemptStatement {
    /// The job's number.
    pub job_id: u64,
    /// The task's number.
    pub task_id: u64,
    /// Epoch of the attempt.
    pub attempt_epoch: u32,
    /// Start by the worker's wall clock, milliseconds since 1970, before the year 10000.
    pub started_at_ms: u64,
    /// Run time by the monotonic clock, in microseconds.
    pub duration_us: u64,
    /// CPU time in microseconds.
    pub cpu_time_us: u64,
    /// Highest resident memory in bytes.
    pub peak_memory_bytes: u64,
    /// Term of the entry that assigned the attempt.
    pub assignment_term: u64,
    /// Index of the entry that assigned the attempt.
    pub assignment_index: u64,
    /// Digest of the result, which covers outcome and exit code.
    pub result_hash: Digest,
}

impl AttemptStatement {
    /// Checks that every member can stand in a proof.
    pub(crate) fn check(&self) -> Result<(), ProofError> {
        check_time("started_at", self.started_at_ms)?;
        for (field, number) in [
            ("job_id", self.job_id),
            ("task_id", self.task_id),
            ("duration_us", self.duration_us),
            ("cpu_time_us", self.cpu_time_us),
            ("peak_memory_bytes", self.peak_memory_bytes),
            ("assignment_term", self.assignment_term),
            ("assignment_index", self.assignment_index),
        ] {
            check_number(field, number)?;
        }
        Ok(())
    }

    /// The bytes that are hashed for the leaf, once [`seal_leaf`] has completed them. They are signed, so they never
    /// change.
    pub(crate) fn leaf_bytes(&self, context: &Digest) -> [u8; LEAF_BYTES] {
        let mut bytes = [0; LEAF_BYTES];
        let mut end = SALT_AT + 16;
        let mut put = |part: &[u8]| {
            bytes[end..end + part.len()].copy_from_slice(part);
            end += part.len();
        };
        put(&self.job_id.to_le_bytes());
        put(&self.task_id.to_le_bytes());
        put(&self.attempt_epoch.to_le_bytes());
        put(&self.started_at_ms.to_le_bytes());
        put(&self.duration_us.to_le_bytes());
        put(&self.cpu_time_us.to_le_bytes());
        put(&self.peak_memory_bytes.to_le_bytes());
        put(&self.assignment_term.to_le_bytes());
        put(&self.assignment_index.to_le_bytes());
        put(&Digest::ZERO.0);
        put(&self.result_hash.0);
        put(&context.0);
        bytes
    }
}

/// Writes the salt and the sealed execution key into the bytes of a leaf.
pub(crate) fn seal_leaf(bytes: &mut [u8; LEAF_BYTES], salt: &Salt, sealed_exec_key: &Digest) {
    bytes[SALT_AT..SALT_AT + 16].copy_from_slice(&salt.0);
    bytes[SEALED_KEY_AT..SEALED_KEY_AT + 32].copy_from_slice(&sealed_exec_key.0);
}

/// A statement of version 2 in a proof.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutionStatementV2 {
    /// The members of the attempt.
    pub attempt: AttemptStatement,
    /// The execution key under a secret salt, from [`crate::seal_exec_key`].
    pub sealed_exec_key: Digest,
    /// The members that neighbouring tasks share.
    pub context: ExecutionContext,
}

impl ExecutionStatementV2 {
    /// The statement's leaf in its report.
    ///
    /// # Errors
    /// When a number or the time is above its limit.
    pub fn leaf(&self, salt: &Salt) -> Result<Digest, ProofError> {
        self.attempt.check()?;
        let mut bytes = self.attempt.leaf_bytes(&self.context.digest()?);
        seal_leaf(&mut bytes, salt, &self.sealed_exec_key);
        Ok(Digest::of(&bytes))
    }

    /// End of the attempt: the start plus the run time in whole milliseconds.
    pub fn completed_at_ms(&self) -> u64 {
        self.attempt.started_at_ms.saturating_add(self.attempt.duration_us / 1_000)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AttemptJson {
    assignment_index: u64,
    assignment_term: u64,
    attempt_epoch: u32,
    cpu_time_us: u64,
    duration_us: u64,
    job_id: u64,
    peak_memory_bytes: u64,
    sealed_exec_key: Digest,
    started_at: String,
    task_id: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(bound(deserialize = "M: Deserialize<'de>"))]
struct PredicateJson<M> {
    attempt: AttemptJson,
    context: ExecutionContext,
    /// Only version 3 has it.
    #[serde(
        default = "Option::default",
        deserialize_with = "not_null",
        skip_serializing_if = "Option::is_none"
    )]
    manifest: Option<M>,
}

fn not_null<'de, D: Deserializer<'de>, M: Deserialize<'de>>(deserializer: D) -> Result<Option<M>, D::Error> {
    M::deserialize(deserializer).map(Some)
}

impl Serialize for ExecutionStatementV2 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.serialize_as(PREDICATE_TYPE_V2, None::<()>, serializer)
    }
}

impl<'de> Deserialize<'de> for ExecutionStatementV2 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ExecutionStatementV2, D::Error> {
        match ExecutionStatementV2::deserialize_as::<D, IgnoredAny>(PREDICATE_TYPE_V2, deserializer)? {
            (statement, None) => Ok(statement),
            (_, Some(_)) => Err(D::Error::unknown_field("manifest", &["attempt", "context"])),
        }
    }
}

impl ExecutionStatementV2 {
    pub(crate) fn serialize_as<S: Serializer>(
        &self,
        predicate_type: &str,
        manifest: Option<impl Serialize>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let AttemptStatement { job_id, task_id, attempt_epoch, .. } = self.attempt;
        let started_at = rfc3339("started_at", self.attempt.started_at_ms);
        let attempt = AttemptJson {
            assignment_index: self.attempt.assignment_index,
            assignment_term: self.attempt.assignment_term,
            attempt_epoch,
            cpu_time_us: self.attempt.cpu_time_us,
            duration_us: self.attempt.duration_us,
            job_id,
            peak_memory_bytes: self.attempt.peak_memory_bytes,
            sealed_exec_key: self.sealed_exec_key,
            started_at: started_at.map_err(serde::ser::Error::custom)?,
            task_id,
        };
        let predicate = PredicateJson { attempt, context: self.context.clone(), manifest };
        StatementJson::new(predicate_type, predicate, task_id, self.attempt.result_hash).serialize(serializer)
    }

    pub(crate) fn deserialize_as<'de, D: Deserializer<'de>, M: Deserialize<'de>>(
        predicate_type: &str,
        deserializer: D,
    ) -> Result<(ExecutionStatementV2, Option<M>), D::Error> {
        let statement = StatementJson::<PredicateJson<M>>::deserialize(deserializer)?;
        let (PredicateJson { attempt, context, manifest }, result_hash) =
            statement.open::<D::Error>(predicate_type, |predicate| predicate.attempt.task_id)?;
        let started_at_ms = parse_rfc3339(&attempt.started_at)
            .ok_or_else(|| D::Error::custom(format_args!("`{}` is not a time", attempt.started_at)))?;
        let statement = ExecutionStatementV2 {
            attempt: AttemptStatement {
                job_id: attempt.job_id,
                task_id: attempt.task_id,
                attempt_epoch: attempt.attempt_epoch,
                started_at_ms,
                duration_us: attempt.duration_us,
                cpu_time_us: attempt.cpu_time_us,
                peak_memory_bytes: attempt.peak_memory_bytes,
                assignment_term: attempt.assignment_term,
                assignment_index: attempt.assignment_index,
                result_hash,
            },
            sealed_exec_key: attempt.sealed_exec_key,
            context,
        };
        Ok((statement, manifest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::canonical::MAX_INTEGER;

    #[test]
    fn statement_matches_published_leaf_and_reads_back() {
        let statement = ExecutionStatementV2 {
            attempt: AttemptStatement {
                job_id: 1,
                task_id: 2,
                attempt_epoch: 3,
                started_at_ms: 1_795_512_600_123,
                duration_us: 876_999,
                cpu_time_us: 1_234,
                peak_memory_bytes: 4_096,
                assignment_term: 1,
                assignment_index: 9,
                result_hash: Digest::of(b"result"),
            },
            sealed_exec_key: Digest::of(b"sealed"),
            context: ExecutionContext {
                certificate: Digest::of(b"certificate"),
                cluster: Digest::of(b"cluster"),
                executor: "process".to_owned(),
                sandbox_level: "pid-namespace".to_owned(),
                tenant: "a \"tenant\"".to_owned(),
                tier: "software".to_owned(),
                usage_source: "rusage".to_owned(),
                worker_id: Digest::of(b"worker"),
            },
        };
        let salt = Salt([9; 16]);
        let shown =
            [statement.context.digest(), statement.leaf(&salt)].map(|digest| digest.unwrap().to_string());
        let expected = [
            "20be83e37f415d034e339e90c5f37839047e8a50977cb83a1984c0f926a6c334",
            "6b3dbe980f3a1529c5effc928df250fe696e90025d232d41d291482ae20d2434",
        ];
        assert_eq!(shown, expected);
        assert_eq!(statement.completed_at_ms(), 1_795_512_600_999);
        let json = serde_json::to_vec(&statement).unwrap();
        assert_eq!(serde_json::from_slice::<ExecutionStatementV2>(&json).unwrap(), statement);
        // The context in a proof has the canonical members.
        let context = serde_json::to_value(&statement.context).unwrap();
        assert_eq!(Digest::of(&serde_json::to_vec(&context).unwrap()), statement.context.digest().unwrap());

        let mut too_large = statement;
        too_large.attempt.cpu_time_us = MAX_INTEGER + 1;
        let refused = too_large.leaf(&salt);
        assert!(matches!(refused, Err(ProofError::NumberOutOfRange { field: "cpu_time_us", .. })));
    }
}
